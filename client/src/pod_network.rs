//! Tells what a new node's probes of the pod network have found.

use crate::diagnosis;
use diagnosis_core::POD_NETWORK;
use k8s_openapi::api::core::v1::Node;
use kube::{Api, Client};
use kuberules::network_conditions::{POD_NETWORK_FAILS, PROBING};
use std::time::Duration;
use trireme_host::output::{explain, printable};
use trireme_host::requests::{bounded, wait_for};

const TIMEOUT: Duration = Duration::from_secs(30);

/// Waits for the result of the probes, and prints a warning if they fail.
pub async fn warn_of_faults(client: &Client, node: &str) {
    if let Err(error) = check(client, node).await {
        println!("  failed to check the pod network: {}", explain(&error));
    }
}

async fn check(client: &Client, node: &str) -> anyhow::Result<()> {
    let nodes: Api<Node> = Api::all(client.clone());
    let state = wait_for(TIMEOUT, || async {
        let status = bounded(nodes.get(node)).await?.status.unwrap_or_default();
        let state = status
            .conditions
            .into_iter()
            .flatten()
            .find(|one| one.type_ == POD_NETWORK_FAILS);
        Ok(match state {
            Some(state) if state.reason.as_deref() == Some(PROBING) => Err("the probes have no result"),
            state => Ok(state),
        })
    });
    if state.await?.is_none_or(|state| state.status == "False") {
        return Ok(());
    }
    // The diagnosis leaves out the peers that are down.
    let report = diagnosis::fetch(client, &format!("group=&resource=nodes&name={node}")).await?;
    for problem in report
        .problems
        .iter()
        .filter(|problem| problem.rule == POD_NETWORK)
    {
        println!(
            "warning: node {node}: {}\n  repair: {}",
            printable(&problem.cause),
            printable(&problem.remedy)
        );
    }
    Ok(())
}
