//! The limits and names of simulated nodes, and how commands tell them from real ones.

use kube::api::{ListParams, ObjectMeta};

pub use nodeagent_server::SIMULATED_LABEL;

/// The most nodes of one process. With the default first port, their ports stay below those that
/// the kernel assigns.
pub const MAX_SIMULATED_NODES: u16 = 10_000;
/// The default port of the first node's HTTPS endpoints.
pub const FIRST_PORT: u16 = 20_001;
/// The environment variable with the path of a file that holds the number of a process's nodes.
/// It isn't a flag, because a failed upgrade starts 0.4.0 again, which has no such flag.
pub const COUNT_FILE: &str = "TRIREME_SIMULATOR_COUNT_FILE";
/// The extension of a file beside that one, which asks for a higher number.
/// The process accepts by renaming it.
pub const REQUEST_EXTENSION: &str = "next";

/// Returns the name of a simulated node. Numbers start at 1.
pub fn node_name(prefix: &str, number: u16) -> String {
    format!("{prefix}-{number}")
}

pub fn is_simulated(node: &ObjectMeta) -> bool {
    node.labels
        .iter()
        .any(|labels| labels.contains_key(SIMULATED_LABEL))
}

/// Selects the Nodes that run containers.
pub fn real_nodes() -> ListParams {
    ListParams::default().labels(&format!("!{SIMULATED_LABEL}"))
}
