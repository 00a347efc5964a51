//! Brings the nodes to the cluster's record of loaded images.
//!
//! A server asks each new or changed node which archives it has. It sends the missing ones, from
//! its own machine or from another node, and has the outdated ones deleted. Several servers may
//! do this at the same time. They leave an archive alone while `trireme image load` is still sending it.
//!
//! Other archives in an agent's directory `images` stay on that node, unless they are named after their own digest.

use super::agent::{Agent, is_foreign, is_rejection};
use super::catalog::Catalog;
use super::{keep, kept};
use crate::access::Access;
use anyhow::{Context as _, bail};
use digest_io::IoWrapper;
use k8s_openapi::api::core::v1::Node;
use kube::ResourceExt as _;
use kube::api::Api;
use sha2::{Digest as _, Sha256};
use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::time::{Duration, UNIX_EPOCH};
use support::Env;
use tokio::time::{Instant, sleep};
use trireme_config::api::bounded;
use trireme_config::flags::Server;
use trireme_config::machine::{Part, admin_conf, config};
use trireme_config::saved::read_agent;
use trireme_config::simulated_nodes::real_nodes;
use trireme_host::files;
use trireme_host::output::explain;

const POLL_INTERVAL: Duration = Duration::from_secs(10);
/// Jitter staggers the servers' checks, so that usually only one server sends an archive.
const JITTER: f64 = 0.5;
/// A load that runs for this long without a change of the record has probably been interrupted, so servers take it over.
const LOAD_TIMEOUT: Duration = Duration::from_mins(5);
/// How long after a start the spreading waits for the repair. Then it goes on with this machine's archives.
const REPAIR_TIMEOUT: Duration = Duration::from_secs(60);
const REPAIR_RETRY_DELAY: Duration = Duration::from_secs(1);

/// A record, and the nodes for which there is nothing more to do.
#[derive(Default)]
struct Settled {
    catalog: Catalog,
    /// When this server first saw the record. The time of a load wouldn't do, because it is from another clock.
    seen_at: Option<Instant>,
    /// The version of each Node when it was asked. Its UID wouldn't do, because a machine that leaves and
    /// joins again keeps its Node and loses its images.
    nodes: BTreeMap<String, Option<String>>,
}

/// Checks the nodes periodically, until dropped. No archive is fetched from a node until `check` has vouched
/// for the record.
pub async fn run<F>(env: &Env, server: &Server, check: impl Fn() -> F)
where
    F: Future<Output = anyhow::Result<()>>,
{
    let start = Instant::now();
    let mut is_checked = true;
    while let Err(error) = check().await {
        if start.elapsed() >= REPAIR_TIMEOUT {
            tracing::warn!(
                error = explain(&error),
                "failed to check the record of loaded images"
            );
            is_checked = false;
            break;
        }
        sleep(REPAIR_RETRY_DELAY).await;
    }
    let mut settled = Settled::default();
    let mut foreign = BTreeSet::new();
    loop {
        sleep(env.random.jitter(POLL_INTERVAL, JITTER)).await;
        is_checked = is_checked || check().await.is_ok();
        if let Err(error) = reconcile(server, is_checked, &mut settled, &mut foreign).await {
            tracing::debug!(error = explain(&error), "failed to send images to new nodes");
        }
    }
}

async fn reconcile(
    server: &Server,
    is_checked: bool,
    settled: &mut Settled,
    foreign: &mut BTreeSet<PathBuf>,
) -> anyhow::Result<()> {
    let kubeconfig = admin_conf(&server.keys.pki);
    if !kubeconfig.exists() {
        return Ok(());
    }
    let access = Access::by_kubeconfig(&kubeconfig)?;
    // As on a node, the files are listed before the record is read.
    let own = archives_in(&kept(&server.data));
    let mut catalog = adopt(&access, server, foreign).await?;
    if catalog == settled.catalog
        && catalog.running().next().is_some()
        && settled.seen_at.is_some_and(|at| at.elapsed() >= LOAD_TIMEOUT)
    {
        let ending =
            |catalog: &mut Catalog| settled.catalog.running().for_each(|archive| catalog.end(archive));
        catalog = Catalog::change(&access.client, ending).await?;
    }
    if catalog != settled.catalog {
        *settled = Settled {
            catalog: catalog.clone(),
            seen_at: Some(Instant::now()),
            ..Settled::default()
        };
    }
    if catalog.is_empty() {
        return Ok(());
    }
    for file in catalog.outdated().filter_map(|archive| own.get(archive)) {
        files::remove(file)?;
    }
    let nodes: Api<Node> = Api::all(access.client.clone());
    // List only metadata: Node objects are large, and most nodes already have all archives.
    for node in bounded(nodes.list_metadata(&real_nodes())).await?.items {
        let name = node.name_any();
        if settled.nodes.get(&name) == Some(&node.metadata.resource_version) {
            continue;
        }
        let whole = bounded(nodes.get(&name)).await?;
        let mut has_uploaded = false;
        let outcome = settle(
            &access,
            server,
            is_checked,
            &whole,
            &mut catalog,
            &mut has_uploaded,
        )
        .await;
        if let Err(error) = &outcome {
            tracing::debug!(
                node = name,
                error = explain(error),
                "failed to send images to this node"
            );
        }
        // Uploads are costly, and some failures last, such as that of a runtime which rejects an
        // archive. So the next attempt waits until the Node changes, which it does every few minutes.
        if outcome.is_ok() || has_uploaded {
            settled.nodes.insert(name, node.metadata.resource_version);
        }
    }
    Ok(())
}

/// Returns the record, with the archives on this machine that it doesn't know. It lacks them after a restore,
/// which takes the record back in time but not the machine's files. `foreign` collects the user's files that only
/// look like an archive, such as those that are named after an image's ID.
async fn adopt(access: &Access, server: &Server, foreign: &mut BTreeSet<PathBuf>) -> anyhow::Result<Catalog> {
    // The files are listed first, so that the record has every load that has written one.
    let mut found = archives(server)?;
    let catalog = Catalog::read(&access.client).await?;
    found.retain(|archive, file| !catalog.knows(archive) && !foreign.contains(file));
    if found.is_empty() {
        return Ok(catalog);
    }
    let mut times = Vec::new();
    for (archive, file) in found {
        let age = file.metadata()?.modified()?.duration_since(UNIX_EPOCH)?;
        let read = file.clone();
        if tokio::task::spawn_blocking(move || is_named_by_content(&read)).await?? {
            times.push((age, archive));
        } else {
            foreign.insert(file);
        }
    }
    if times.is_empty() {
        return Ok(catalog);
    }
    times.sort();
    let adopting = |catalog: &mut Catalog| {
        for (at, archive) in &times {
            catalog.adopt(archive, at.as_secs().cast_signed());
        }
    };
    Catalog::change(&access.client, adopting).await
}

/// An archive that the node rejects, such as one for another architecture, holds up no other.
/// Nothing is dropped then, because an outdated image may be the only one that this node can run.
async fn settle(
    access: &Access,
    server: &Server,
    is_checked: bool,
    node: &Node,
    catalog: &mut Catalog,
    has_uploaded: &mut bool,
) -> anyhow::Result<()> {
    let agent = Agent::new(access, node)?;
    let mut failure = None;
    let planned = catalog.clone();
    let own = planned.for_architecture(&agent.architecture);
    for archive in own.to_send(&agent.archives().await?) {
        let sent = match content(access, server, is_checked, archive).await {
            Ok(content) => agent.send(&content).await,
            Err(error) => {
                failure = Some(error);
                continue;
            }
        };
        *has_uploaded |= sent.as_ref().err().is_none_or(is_rejection);
        match sent {
            Ok(names) => {
                tracing::info!(node = node.name_any(), ?names, "sent loaded images to the node");
                if catalog.lacks_names(archive) {
                    *catalog =
                        Catalog::change(&access.client, |catalog| catalog.name(archive, &names)).await?;
                }
            }
            // The next round follows the changed record, which may have an older build for this node.
            Err(error) if is_foreign(&error) => {
                Catalog::change(&access.client, |catalog| {
                    catalog.exclude(archive, &agent.architecture)
                })
                .await?;
                failure = Some(error);
            }
            Err(error) if is_rejection(&error) => failure = Some(error),
            Err(error) => return Err(error),
        }
    }
    failure.map_or(Ok(()), Err)?;
    // A load during the uploads may have made an outdated archive the newest. A load records an archive before it
    // sends it, so the record is read after the list.
    let present = agent.archives().await?;
    if Catalog::read(&access.client).await? != planned {
        bail!("the loaded images have changed meanwhile");
    }
    agent.prune_among(&present, &planned).await
}

/// Returns an archive from this machine, or else from a node. The server then keeps it for the next one.
async fn content(
    access: &Access,
    server: &Server,
    is_checked: bool,
    archive: &str,
) -> anyhow::Result<Vec<u8>> {
    if let Some(file) = archives(server)?.get(archive) {
        return std::fs::read(file).with_context(|| format!("failed to read {}", file.display()));
    }
    anyhow::ensure!(is_checked, "the record of {archive} isn't checked yet");
    for node in access.real_nodes().await? {
        let fetching = async {
            let agent = Agent::new(access, &node)?;
            // This request has a short timeout, unlike the download.
            anyhow::ensure!(agent.archives().await?.iter().any(|held| held == archive));
            agent.download(archive).await
        };
        if let Ok(content) = fetching.await {
            return keep(&server.data, &content).map(|_| content);
        }
    }
    bail!("no machine has the archive {archive}")
}

/// Lists the loaded archives of this server and of its node.
pub fn archives(server: &Server) -> anyhow::Result<BTreeMap<String, PathBuf>> {
    let mut found = archives_in(&kept(&server.data));
    let pki = &server.keys.pki;
    if config(pki, Part::Agent).exists() {
        found.extend(archives_in(&read_agent(pki)?.directories.data.join("images")));
    }
    Ok(found)
}

/// Skips archives that aren't named by their digest: they were placed there for one node only.
fn archives_in(directory: &Path) -> BTreeMap<String, PathBuf> {
    let entries = std::fs::read_dir(directory).into_iter().flatten().flatten();
    let named = entries.map(|entry| (entry.file_name().to_string_lossy().into_owned(), entry.path()));
    let is_loaded = |name: &str| {
        name.strip_suffix(".tar")
            .is_some_and(|digest| digest.len() == 64 && digest.bytes().all(|byte| byte.is_ascii_hexdigit()))
    };
    named.filter(|(name, _)| is_loaded(name)).collect()
}

fn is_named_by_content(file: &Path) -> std::io::Result<bool> {
    let mut digest = IoWrapper(Sha256::new());
    std::io::copy(&mut std::fs::File::open(file)?, &mut digest)?;
    Ok(file
        .file_stem()
        .is_some_and(|stem| stem == hex::encode(digest.0.finalize()).as_str()))
}

#[cfg(test)]
mod tests {
    #[test]
    fn a_file_with_the_name_of_a_loaded_archive_but_other_content_is_the_users() {
        let directory = tempfile::tempdir().expect("a directory");
        let file = super::keep(directory.path(), b"loaded").expect("kept");
        assert!(super::is_named_by_content(&file).expect("read"));
        std::fs::write(&file, "mine").expect("written");
        assert!(!super::is_named_by_content(&file).expect("read"));
    }
}
