//! Sends loaded images to nodes that join later, or were down.
//!
//! A server has image archives if `trireme image load` was run on it, or if it is also a node. The server asks each new
//! or changed node which archives it has, and sends the missing ones. Several servers may do this at the same time: an agent
//! stores an archive only once.

use crate::access::Access;
use crate::images::{agent_of, kept, send};
use anyhow::Context as _;
use k8s_openapi::api::core::v1::Node;
use kube::api::{Api, ObjectMeta};
use std::collections::BTreeMap;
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

/// A set of archives, and the nodes that have all of them.
#[derive(Default)]
struct Complete {
    archives: BTreeMap<String, PathBuf>,
    /// The version of each Node when it was asked. Its UID wouldn't do, because a machine that leaves and joins again
    /// keeps its Node and loses its images.
    nodes: BTreeMap<Option<String>, Option<String>>,
}

impl Complete {
    fn contains(&self, node: &ObjectMeta) -> bool {
        self.nodes.get(&node.name) == Some(&node.resource_version)
    }

    fn insert(&mut self, node: ObjectMeta) {
        self.nodes.insert(node.name, node.resource_version);
    }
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
        if complete.contains(&node.metadata) {
            continue;
        }
        let name = node.metadata.name.clone().unwrap_or_default();
        match complete_node(&access, &bounded(nodes.get(&name)).await?, &archives).await {
            Ok(sent) => {
                if sent > 0 {
                    tracing::info!(node = name, archives = sent, "sent the loaded images to the node");
                }
                complete.insert(node.metadata);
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
    let agent = &agent;
    let upload = |archive: Vec<u8>| async move { send(agent, &archive).await.map(drop) };
    send_in_order(archives, &present, upload).await
}

/// A name ends up with the image that a node imports last. So the oldest archive goes first, and all newer ones follow
/// it, even if the node has them. One that the node rejects, such as for another architecture, holds up no other.
async fn send_in_order<F: Future<Output = anyhow::Result<()>>>(
    archives: &BTreeMap<String, PathBuf>,
    present: &[String],
    mut upload: impl FnMut(Vec<u8>) -> F,
) -> anyhow::Result<usize> {
    let mut by_age = Vec::from_iter(archives);
    by_age.sort_by_cached_key(|(_, path)| path.metadata().and_then(|file| file.modified()).ok());
    let (mut sent, mut rejection) = (0, None);
    for (name, path) in by_age {
        if sent == 0 && present.contains(name) {
            continue;
        }
        let archive = std::fs::read(path).with_context(|| format!("failed to read {}", path.display()))?;
        match upload(archive).await.with_context(|| name.clone()) {
            Ok(()) => sent += 1,
            Err(error) if matches!(error.downcast_ref(), Some(kube::Error::Api(_))) => {
                rejection = Some(error)
            }
            Err(error) => return Err(error),
        }
    }
    rejection.map_or(Ok(sent), Err)
}

#[cfg(test)]
mod tests {
    use super::{BTreeMap, Complete, Duration, ObjectMeta, send_in_order};

    #[test]
    fn a_node_that_has_changed_is_asked_again() {
        let node = |version: &str| ObjectMeta {
            resource_version: Some(version.to_owned()),
            ..ObjectMeta::default()
        };
        let mut complete = Complete::default();
        complete.insert(node("1"));
        assert!(complete.contains(&node("1")) && !complete.contains(&node("2")));
    }

    #[tokio::test]
    async fn archives_go_oldest_first_and_past_a_rejected_one() {
        let directory = tempfile::tempdir().expect("a directory");
        let mut archives = BTreeMap::new();
        for (name, seconds) in ["e", "d", "c", "b", "a"].into_iter().zip(1..) {
            let path = directory.path().join(name);
            std::fs::write(&path, name).expect("a file");
            let file = std::fs::File::open(&path).expect("a file");
            file.set_modified(std::time::UNIX_EPOCH + Duration::from_secs(seconds))
                .expect("a time");
            archives.insert(name.to_owned(), path);
        }
        let mut sent: Vec<u8> = Vec::new();
        let upload = |archive: Vec<u8>| {
            sent.extend(&archive);
            let rejection = anyhow::Error::from(kube::Error::Api(Box::default()));
            std::future::ready(if archive == b"d" { Err(rejection) } else { Ok(()) })
        };
        let result = send_in_order(&archives, &["e", "c", "a"].map(str::to_owned), upload).await;
        assert!(result.is_err());
        assert_eq!(sent, b"dba");
    }
}
