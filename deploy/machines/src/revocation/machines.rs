//! Keeps removed machines out: `trireme remove`, and a step of `trireme server remove`.

use super::{NODE_PREFIX, is_server, open, stored};
use crate::cli::revocation::Remove;
use anyhow::{Context as _, ensure};
use apiserver_server::{Revocation, Revoked};
use jiff::Timestamp;
use k8s_openapi::api::core::v1::Node;
use kuberules::status::node_readiness;
use support::Env;
use trireme_config::api;
use trireme_config::store::StoreClient;

/// Revokes a worker's certificates, and deletes its Node.
pub async fn remove(options: &Remove) -> anyhow::Result<()> {
    let name = &options.name;
    let (server, store) = open(&options.pki)?;
    ensure!(
        !is_server(&store, name).await?,
        "{name} is a server; `trireme server remove {name}` removes it"
    );
    let client = api::of_server(&Env::production(), &server)?;
    let node = api::bounded(kube::Api::<Node>::all(client.clone()).get_opt(name)).await?;
    let node = node.with_context(|| {
        format!("there is no node `{name}`; `trireme keys revoke --node {name}` keeps a deleted one from registering again")
    })?;
    ensure!(
        options.force || !is_running(&node),
        "{name} is still running, and so may its pods; run `trireme leave` on it first, or add --force"
    );
    // Revoke first, because an agent with a valid certificate would register the Node again.
    revoke_node(&store, name).await?;
    let deleted = api::delete_node(&client, name).await;
    deleted.context("failed to remove the Node object")?;
    println!("node {name} is removed");
    println!("a join token that it may still have works until it expires: see `trireme token list`");
    Ok(())
}

/// Whether a node reports, even if it reports a problem. Only a silent one has the status Unknown.
pub fn is_running(node: &Node) -> bool {
    node_readiness(node).is_some_and(|ready| ready.status != "Unknown")
}

/// Revokes a node's certificates that were issued until now.
pub async fn revoke_node(store: &StoreClient, name: &str) -> anyhow::Result<()> {
    let revocation = Revocation {
        time: Timestamp::now(),
        reason: "the machine was removed".to_owned(),
    };
    stored::add(store, &Revoked::User(format!("{NODE_PREFIX}{name}")), revocation).await?;
    println!("the certificates of node {name} are revoked");
    Ok(())
}
