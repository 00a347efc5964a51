//! Keeps removed machines out: `trireme remove` revokes their certificates.

use super::{NODE_PREFIX, dating, open, stored};
use crate::cli::revocation::Remove;
use crate::setup::CONTROL_PLANE;
use anyhow::{Context as _, ensure};
use apiserver_server::Revoked;
use controllers::NODE_RESTORED;
use k8s_openapi::api::core::v1::Node;
use kube::ResourceExt as _;
use kuberules::status::node_readiness;
use std::time::Duration;
use support::Env;
use tokio::time::{Instant, sleep};
use trireme_config::api;
use trireme_config::store::StoreClient;
use trireme_roles::server_label::SERVER_LABEL;

/// Covers the election of a controller manager, and a node's default grace period.
const REPORT_TIMEOUT: Duration = Duration::from_secs(180);
const POLL_INTERVAL: Duration = Duration::from_millis(500);

/// Revokes a worker's certificates, and deletes its Node.
pub async fn remove(options: &Remove) -> anyhow::Result<()> {
    let name = &options.name;
    let (server, store) = open(&options.pki)?;
    let client = api::for_server(&Env::production(), &server)?;
    let nodes = kube::Api::<Node>::all(client.clone());
    let get = async || api::bounded(nodes.get_opt(name)).await;
    let node = if options.force {
        get().await?
    } else {
        wait_for_readiness(get).await?
    };
    let node = node.with_context(|| {
        format!("there is no node `{name}`; `trireme keys revoke --node {name}` keeps a deleted one from registering again")
    })?;
    ensure!(
        options.force || !is_running(&node),
        "{name} is still running, and so may its pods; run `trireme leave` on it first, or add --force"
    );
    // Revoke first, because an agent with a valid certificate would register the Node again.
    revoke_node(&store, &client, name).await?;
    crate::cluster_record::refresh(&options.pki).await;
    let deleted = api::delete_node(&client, name).await;
    deleted.context("failed to remove the Node object")?;
    println!("node {name} is removed");
    crate::stranded_claims::report(&client, name).await;
    // After a restore, the Node is all that is left of a former server.
    if [SERVER_LABEL, CONTROL_PLANE]
        .iter()
        .any(|label| node.labels().contains_key(*label))
    {
        println!("{name} was a server: unless you erase its disk, run `trireme keys rotate`");
    }
    println!("a join token that it may still have works until it expires: see `trireme token list`");
    Ok(())
}

/// Reads a Node until it is known whether the node runs. A restore marks all nodes as Unknown, until they
/// report or their grace period ends.
pub async fn wait_for_readiness(
    mut get: impl AsyncFnMut() -> anyhow::Result<Option<Node>>,
) -> anyhow::Result<Option<Node>> {
    let is_restored = |node: &Node| {
        node_readiness(node).is_some_and(|ready| ready.reason.as_deref() == Some(NODE_RESTORED))
    };
    let mut node = get().await?;
    if node.as_ref().is_some_and(is_restored) {
        eprintln!("the cluster was just restored; waiting for the node to report");
    }
    let deadline = Instant::now() + REPORT_TIMEOUT;
    while node.as_ref().is_some_and(is_restored) {
        ensure!(
            Instant::now() < deadline,
            "it is still unknown whether the node runs; `trireme status` shows whether the controllers work, \
             and `trireme remove --force NAME` doesn't wait for them"
        );
        sleep(POLL_INTERVAL).await;
        node = get().await?;
    }
    Ok(node)
}

/// Whether a node reports, even if it reports a problem. Only a silent one has the status Unknown.
pub fn is_running(node: &Node) -> bool {
    node_readiness(node).is_some_and(|ready| ready.status != "Unknown")
}

/// Revokes a node's certificates that were issued until now.
pub async fn revoke_node(store: &StoreClient, client: &kube::Client, name: &str) -> anyhow::Result<()> {
    let user = format!("{NODE_PREFIX}{name}");
    let issued = dating::issued_in_cluster(client, &user).await;
    stored::add(store, &Revoked::User(user), "the machine was removed", &issued).await?;
    println!("the certificates of node {name} are revoked");
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::{NODE_RESTORED, is_running, wait_for_readiness};
    use serde_json::json;

    #[tokio::test]
    async fn a_node_is_not_taken_for_gone_right_after_a_restore() {
        for (later, expected) in [
            (["True", "KubeletReady"], true),
            (["Unknown", "NodeStatusUnknown"], false),
        ] {
            let mut states = [["Unknown", NODE_RESTORED], later].into_iter();
            let get = async || {
                let [status, reason] = states.next().unwrap();
                let ready = json!({"type": "Ready", "status": status, "reason": reason});
                Ok(serde_json::from_value(
                    json!({"status": {"conditions": [ready]}}),
                )?)
            };
            let node = wait_for_readiness(get).await.unwrap().unwrap();
            assert_eq!(is_running(&node), expected);
        }
    }
}
