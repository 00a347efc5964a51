//! `trireme node stop` and `node start`.
//!
//! A stopped node keeps its namespaces, like one that a fault has killed.
//! So whatever starts killed machines starts it too.

use super::outage::Outage;
use super::{Cluster, fault};
use crate::profile::Role;
use trireme_host::steps::Steps;

/// Shuts one node or server down.
///
/// # Errors
/// When there is no such node, the cluster is stopped or paused, or a process can't be stopped.
pub async fn stop_node(profile_name: &str, name: &str) -> anyhow::Result<()> {
    let (_guard, cluster) = Cluster::lock(profile_name)?;
    let node = cluster.profile.node(name)?;
    cluster.ensure_serving()?;
    let steps = Steps::begin_quietly(&format!("stopping node {}", node.name));
    let _notice = cluster.announce_shutdown(node)?;
    cluster.end_processes(node).await?;
    // The node must not go on forwarding its node ports.
    fault::kill(&cluster.profile, &node.name).await?;
    steps.finish(&format!("node {} is stopped", node.name));
    Ok(())
}

/// Starts one node or server, and waits until it is ready.
///
/// # Errors
/// When there is no such node, the cluster is stopped or paused, or the node doesn't become ready.
pub async fn start_node(profile_name: &str, name: &str) -> anyhow::Result<()> {
    let (_guard, cluster) = Cluster::lock(profile_name)?;
    let node = cluster.profile.node(name)?;
    let client = cluster.client()?;
    let steps = Steps::begin_quietly(&format!("starting node {}", node.name));
    let outage = Outage::observe(&cluster);
    cluster.make_machines().await?;
    fault::revive(&cluster, &node.name)?;
    if node.role == Role::Server {
        cluster.wait_for_server(node).await?;
    }
    cluster.wait_for_node(&steps, &client, node, &outage).await?;
    steps.finish(&format!("node {} is ready", node.name));
    Ok(())
}
