//! Asks a server to connect to the node that has just joined.
//! A node that only reaches the servers still runs pods, so a failure is a warning.

use crate::setup::as_node_at;
use anyhow::Context as _;
use apiserver_server::REACHABILITY_PATH;
use apiserver_server::store_health::host;
use nodeagent_server::{OVERLAY_PORT, WIREGUARD_PORT};
use serde::Deserialize;
use std::net::IpAddr;
use std::time::Duration;
use support::Env;
use trireme_config::api;
use trireme_config::configuration::{AGENT_PORT, api_servers};
use trireme_config::flags::Agent;
use trireme_host::output::{explain, printable};

/// The agent may not have switched to its new certificate at the first attempt.
const RETRY_DELAY: Duration = Duration::from_millis(500);

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct CallBack {
    error: Option<String>,
    seen_from: IpAddr,
}

/// Prints what is wrong. Returns true if a server has failed to connect.
pub(super) async fn is_unreachable(env: &Env, agent: &Agent) -> bool {
    let mut servers = api_servers(agent);
    let is_here = |address: IpAddr| address == agent.address || address.is_loopback();
    let is_remote = |server: &String| !host(server).parse().is_ok_and(is_here);
    if servers.iter().any(is_remote) {
        servers.retain(is_remote);
    }
    let ask = async || {
        let client = as_node_at(env, agent, &servers)?.context("the node has no certificate")?;
        anyhow::Ok(serde_json::from_str::<CallBack>(
            &api::get(&client, REACHABILITY_PATH).await?,
        )?)
    };
    let mut result = ask().await;
    if result.as_ref().is_ok_and(|result| result.error.is_some()) {
        tokio::time::sleep(RETRY_DELAY).await;
        result = ask().await;
    }
    match result {
        Ok(CallBack {
            error: Some(error),
            seen_from,
        }) => {
            println!("{}", warning(&printable(&error), agent.address, seen_from));
            return true;
        }
        Ok(_) => {}
        Err(error) if api::is_status(&error, 403) || api::is_status(&error, 404) => {
            println!("  the server is too old to check that it can connect to this node");
        }
        Err(error) => println!(
            "  failed to check that the servers can connect to this node: {}",
            explain(&error)
        ),
    }
    false
}

fn warning(error: &str, address: IpAddr, seen_from: IpAddr) -> String {
    let mut text = format!(
        "warning: this node reaches the servers, but a server can't connect to it: {error}\n  \
         Its pods run, but logs, exec, port-forward and top fail, and other machines may not reach the pods.\n  \
         repair: let the servers reach {AGENT_PORT}/tcp at {address}, and all machines {OVERLAY_PORT}/udp \
         ({WIREGUARD_PORT}/udp with WireGuard)."
    );
    if seen_from != address {
        text += &format!(
            "\n  The server sees this node as {seen_from}. Unless that is a load balancer, the node is behind NAT or has \
             several addresses: run this command again with an --address that the servers reach, such as one in a VPN."
        );
    }
    text
}
