//! Sends loaded images to nodes that join later, or were down.
//!
//! A server has image archives if `trireme image load` was run on it, or if it is also a node. The server asks each new
//! node which archives the node has, and sends the missing ones. Several servers may do this at the same time: an agent
//! stores an archive only once.

use crate::access::Access;
use crate::images::{agent_of, kept, send};
use anyhow::Context as _;
use k8s_openapi::api::core::v1::Node;
use kube::api::Api;
use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::time::Duration;
use support::Env;
use tokio::time::sleep;
use trireme_config::api::{bounded, get};
use trireme_config::flags::Server;
use trireme_config::machine::{Part, admin_conf, config};
use trireme_config::saved::agent_of as agent_options;
use trireme_config::simulated_nodes::real_nodes;
use trireme_host::files;

const LOOK: Duration = Duration::from_secs(10);
/// Jitter staggers the servers' checks, so that usually only one server sends an archive.
const JITTER: f64 = 0.5;

/// A set of archives, and the UIDs of the nodes that have all of them.
#[derive(Default)]
struct Complete {
    archives: BTreeMap<String, PathBuf>,
    nodes: BTreeSet<String>,
}

/// Sends missing archives to nodes periodically, until dropped.
pub async fn spread(env: &Env, server: &Server) {
    let mut complete = Complete::default();
    loop {
        sleep(env.random.jitter(LOOK, JITTER)).await;
        if let Err(error) = look(server, &mut complete).await {
            tracing::debug!(error = format!("{error:#}"), "failed to send images to new nodes");
        }
    }
}

async fn look(server: &Server, complete: &mut Complete) -> anyhow::Result<()> {
    let archives = archives(server)?;
    if !archives.keys().eq(complete.archives.keys()) {
        complete.archives.clone_from(&archives);
        complete.nodes.clear();
    }
    let keys = &server.keys.pki;
    if archives.is_empty() || !admin_conf(keys).exists() {
        return Ok(());
    }
    let access = Access::by_kubeconfig(&admin_conf(keys))?;
    let nodes: Api<Node> = Api::all(access.client.clone());
    // List only metadata: Node objects are large, and most nodes already have all archives.
    for node in bounded(nodes.list_metadata(&real_nodes())).await?.items {
        let uid = node.metadata.uid.unwrap_or_default();
        if complete.nodes.contains(&uid) {
            continue;
        }
        let name = node.metadata.name.unwrap_or_default();
        match complete_node(&access, &bounded(nodes.get(&name)).await?, &archives).await {
            Ok(sent) => {
                if sent > 0 {
                    tracing::info!(node = name, archives = sent, "sent the loaded images to the node");
                }
                complete.nodes.insert(uid);
            }
            Err(error) => {
                tracing::debug!(
                    node = name,
                    error = format!("{error:#}"),
                    "failed to send images to this node"
                );
            }
        }
    }
    Ok(())
}

/// Lists the loaded archives on this machine by file name, which is the archive's digest.
fn archives(server: &Server) -> anyhow::Result<BTreeMap<String, PathBuf>> {
    let mut directories = vec![kept(&server.data)];
    let agent = config(&server.keys.pki, Part::Agent);
    if agent.exists() {
        directories.push(
            agent_options(&files::read(&agent)?)?
                .directories
                .data
                .join("images"),
        );
    }
    let entries = directories
        .iter()
        .flat_map(|directory| std::fs::read_dir(directory).into_iter().flatten().flatten());
    let named = entries.map(|entry| (entry.file_name().to_string_lossy().into_owned(), entry.path()));
    // Skip archives that aren't named by digest: they were placed there for this node only.
    let is_loaded = |name: &str| {
        name.strip_suffix(".tar")
            .is_some_and(|digest| digest.len() == 64 && digest.bytes().all(|byte| byte.is_ascii_hexdigit()))
    };
    Ok(named.filter(|(name, _)| is_loaded(name)).collect())
}

/// Sends the archives that the node lacks; returns their number.
async fn complete_node(
    access: &Access,
    node: &Node,
    archives: &BTreeMap<String, PathBuf>,
) -> anyhow::Result<usize> {
    let agent = agent_of(access, node)?;
    let present: Vec<String> = serde_json::from_str(&get(&agent, "/images/archives").await?)?;
    let mut sent = 0;
    for (name, path) in archives.iter().filter(|(name, _)| !present.contains(name)) {
        let archive = std::fs::read(path).with_context(|| format!("failed to read {}", path.display()))?;
        send(&agent, &archive).await.with_context(|| name.clone())?;
        sent += 1;
    }
    Ok(sent)
}
