//! `trireme image load`, `list` and `rm` for any cluster.
//!
//! Each node's agent imports a loaded archive and keeps it. The cluster records the loads ([`catalog`]), and
//! servers bring nodes that were down or join later to that record ([`spread`]).

pub(crate) mod agent;
pub(crate) mod catalog;
pub(crate) mod spread;

use crate::access::Access;
use agent::{Agent, is_foreign, is_rejection};
use anyhow::{bail, ensure};
use catalog::Catalog;
use k8s_openapi::api::core::v1::Node;
use kube::ResourceExt as _;
use sha2::{Digest as _, Sha256};
use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use trireme_host::files;
use trireme_host::output::explain;

/// Sends an image archive to those of `nodes` that are reachable, and calls `on_loaded` with the name of each
/// that takes it. Returns the image names.
///
/// # Errors
/// Fails if a runtime rejects the archive, or neither a node nor this machine keeps it.
/// All nodes are tried first. Those of another architecture are skipped, if any node takes it.
pub async fn load(
    access: &Access,
    nodes: &[Node],
    archive: &[u8],
    on_loaded: impl Fn(&str),
) -> anyhow::Result<Vec<String>> {
    let file = file_name(archive);
    let now = access.env.clock.now().as_second();
    // The record comes first. Otherwise a server would delete the archive if an earlier load of
    // it is outdated.
    Catalog::change(&access.client, |catalog| catalog.load(&file, now)).await?;
    let kept = own_server_data(access)?
        .map(|data| keep_as(&data, &file, archive))
        .transpose()?;
    let mut names = None;
    let mut reached = Vec::new();
    let mut rejections = Vec::new();
    let mut missed = Vec::new();
    let mut unsuited = BTreeSet::new();
    for node in nodes {
        let name = node.name_any();
        let sending = async {
            let agent = Agent::new(access, node)?;
            anyhow::Ok((agent.send(archive).await?, agent))
        };
        match sending.await {
            Ok((loaded, agent)) => {
                on_loaded(&name);
                names = Some(loaded);
                reached.push(agent);
            }
            Err(error) if is_foreign(&error) => {
                let architecture = Agent::new(access, node)?.architecture;
                println!("{name}: skipped: the archive has no image for {architecture}");
                unsuited.insert(architecture);
            }
            Err(error) if is_rejection(&error) => {
                rejections.push(format!("node {name}: {}", explain(&error)))
            }
            Err(error) => {
                println!("{name}: not reached: {}", why(&error));
                missed.push(name);
            }
        }
    }
    if names.is_none() && !unsuited.is_empty() {
        rejections.push("the archive has no image for the platform of any node that was reached".to_owned());
    }
    if let Some(names) = &names {
        let catalog = Catalog::change(&access.client, |catalog| {
            // A server of 0.4.0 drops the entry's own list of these when it changes the record.
            names.iter().for_each(|name| catalog.revive(name));
            // A repair may have dropped the entry during the uploads.
            catalog.adopt(&file, now);
            unsuited.iter().for_each(|other| catalog.exclude(&file, other));
            catalog.name(&file, names);
            catalog.end(&file);
        });
        let catalog = catalog.await?;
        for agent in reached {
            // The servers try again.
            let _left = agent.prune(&catalog).await;
        }
    } else if !rejections.is_empty() || kept.is_none() {
        // Otherwise servers would keep sending a corrupt archive, or look for one that nobody has.
        kept.as_deref().map(files::remove).transpose()?;
        Catalog::change(&access.client, |catalog| catalog.forget(&file)).await?;
        ensure!(
            !rejections.is_empty() || missed.is_empty(),
            "no node was reached; run the command on a server, which keeps the archive and sends it to them later"
        );
    } else {
        Catalog::change(&access.client, |catalog| catalog.end(&file)).await?;
    }
    ensure!(rejections.is_empty(), "{}", rejections.join("; "));
    if !missed.is_empty() {
        println!(
            "the servers send the archive to these nodes when they are back: {}",
            missed.join(", ")
        );
    }
    Ok(names.unwrap_or_default())
}

/// The images of the nodes that were reached.
pub struct Inventory {
    /// The nodes that have an image, by its name and ID.
    pub images: BTreeMap<(String, String), Vec<String>>,
    agents: Vec<Agent>,
}

/// Asks `nodes` for their images, and warns of those that don't tell.
pub async fn list(access: &Access, nodes: &[Node]) -> Inventory {
    let mut images = BTreeMap::<_, Vec<String>>::new();
    let mut agents = Vec::new();
    for node in nodes {
        let asking = async {
            let agent = Agent::new(access, node)?;
            anyhow::Ok((agent.names().await?, agent))
        };
        match asking.await {
            Ok((names, agent)) => {
                names
                    .into_iter()
                    .for_each(|image| images.entry(image).or_default().push(node.name_any()));
                agents.push(agent);
            }
            Err(error) => eprintln!(
                "warning: failed to list the images of {}: {}",
                node.name_any(),
                why(&error)
            ),
        }
    }
    Inventory { images, agents }
}

/// Removes images from all nodes, and returns their names. `choose` picks them from the names that the
/// cluster has. A node that is down loses those that were loaded when it returns.
pub async fn remove(
    access: &Access,
    nodes: &[Node],
    choose: impl FnOnce(&BTreeSet<&str>) -> anyhow::Result<BTreeSet<String>>,
) -> anyhow::Result<BTreeSet<String>> {
    let inventory = list(access, nodes).await;
    let catalog = Catalog::read(&access.client).await?;
    let mut known = catalog.names();
    known.extend(inventory.images.keys().map(|(name, _)| name.as_str()));
    let names = choose(&known)?;
    let catalog = Catalog::change(&access.client, |catalog| {
        names.iter().for_each(|name| catalog.remove(name))
    })
    .await?;
    let mut failures = Vec::new();
    for agent in &inventory.agents {
        let removing = async {
            for name in &names {
                agent.remove(name).await?;
            }
            agent.prune(&catalog).await
        };
        failures.extend(removing.await.err().map(|error| explain(&error)));
    }
    if !failures.is_empty() {
        bail!(
            "failed to remove the images from some nodes: {}",
            failures.join("; ")
        );
    }
    Ok(names)
}

/// Brings `node` to the record now, and not at a server's next round. The archives come from this machine's
/// server or from other `nodes`. One that none of them has is left to the servers.
///
/// # Errors
/// Fails if the record can't be read, or the node doesn't answer or rejects an archive.
pub async fn catch_up(access: &Access, node: &Node, nodes: &[Node]) -> anyhow::Result<()> {
    let catalog = Catalog::read(&access.client).await?;
    if catalog.is_empty() {
        return Ok(());
    }
    let agent = Agent::new(access, node)?;
    let wanted = catalog.for_architecture(&agent.architecture);
    let mut is_complete = true;
    for archive in wanted.to_send(&agent.archives().await?) {
        match find(access, nodes, archive).await? {
            Some(content) => drop(agent.send(&content).await?),
            None => is_complete = false,
        }
    }
    // Until its successor is there, an outdated image is better than none.
    if is_complete {
        agent.prune(&catalog).await?;
    }
    Ok(())
}

async fn find(access: &Access, nodes: &[Node], archive: &str) -> anyhow::Result<Option<Vec<u8>>> {
    // The name comes from the record, so only a file with that digest is taken for the archive.
    if let Some(data) = own_server_data(access)?
        && let Some(file) = files::entries(&kept(&data))?
            .iter()
            .find(|file| file.ends_with(archive))
        && let Ok(content) = std::fs::read(file)
        && file_name(&content) == archive
    {
        return Ok(Some(content));
    }
    for node in nodes {
        let fetching = async {
            let agent = Agent::new(access, node)?;
            // This request has a short timeout, unlike the download.
            ensure!(agent.archives().await?.iter().any(|held| held == archive));
            agent.download(archive).await
        };
        if let Ok(content) = fetching.await {
            return Ok(Some(content));
        }
    }
    Ok(None)
}

/// Returns the data directory of the server whose keys are used, if its paths hold for this process.
/// They don't for the host of a local cluster whose servers have their own mounts.
fn own_server_data(access: &Access) -> anyhow::Result<Option<PathBuf>> {
    let found = access.own_server()?.zip(access.keys.as_deref());
    let here = found.filter(|(server, keys)| files::is_same_file(&server.keys.pki, keys));
    Ok(here.map(|(server, _)| server.data))
}

/// Explains a failed request to an agent. The client's own message would blame an API server.
fn why(error: &anyhow::Error) -> String {
    if is_rejection(error) {
        explain(error)
    } else {
        error.root_cause().to_string()
    }
}

/// Returns the directory in which a server keeps image archives.
pub fn kept(server_data: &Path) -> PathBuf {
    server_data.join("images")
}

fn file_name(archive: &[u8]) -> String {
    format!("{}.tar", hex::encode(Sha256::digest(archive)))
}

fn keep(server_data: &Path, archive: &[u8]) -> anyhow::Result<PathBuf> {
    keep_as(server_data, &file_name(archive), archive)
}

/// Like [`keep`], for a caller that has hashed the archive already.
fn keep_as(server_data: &Path, name: &str, archive: &[u8]) -> anyhow::Result<PathBuf> {
    let directory = kept(server_data);
    files::chosen_directory(&directory)?;
    let file = directory.join(name);
    files::write(&file, archive, files::SECRET)?;
    Ok(file)
}
