//! The endpoints that differ on a simulated node.

use super::response::{self, Response};
use http::StatusCode;
use nodeagent_server_host::config::NodeAgentConfig;
use std::sync::atomic::Ordering;
use support::metrics::{Exposition, Labels};

const RECEIVED: &str = "trireme_simulated_node_received_bytes_total";

/// Returns the response for `path`, or `None` if the usual handler applies.
pub(super) fn handle(config: &NodeAgentConfig, path: &[&str]) -> Option<Response> {
    let node = config.simulated.as_ref()?;
    match path {
        // The agent's usual metrics are those of the process, which has many nodes.
        ["metrics"] => {
            let bytes = node.received.load(Ordering::Relaxed);
            let help = "Bytes that the node has received from API servers, including TLS and HTTP/2 framing.";
            let mut all = Exposition::default();
            all.describe(RECEIVED, help);
            all.counter(RECEIVED, &Labels::default(), bytes);
            Some(response::metrics(all))
        }
        [
            "containerLogs" | "exec" | "attach" | "portForward" | "logs" | "images",
            ..,
        ] => {
            let text = format!("node {} is simulated and runs no containers", config.node_name);
            Some(response::text(StatusCode::BAD_REQUEST, text))
        }
        _ => None,
    }
}
