//! `trireme image load` for any cluster: each node's agent imports the archive and keeps it. The server on which the command is run
//! also keeps it, for nodes that are down or join later (`maintenance/images.rs`).

use crate::access::Access;
use anyhow::{Context as _, bail};
use k8s_openapi::api::core::v1::Node;
use kube::api::Api;
use sha2::{Digest as _, Sha256};
use std::path::{Path, PathBuf};
use std::time::Duration;
use tokio::time::timeout;
use trireme_config::api;
use trireme_config::machine::{Part, config};
use trireme_config::saved::server_of;
use trireme_config::simulated_nodes::real_nodes;
use trireme_host::files;
use trireme_host::output::explain;

/// Timeout for one upload. It allows for several gigabytes over a slow network.
const PATIENCE: Duration = Duration::from_secs(1800);

/// Sends an image archive to every reachable node. Returns the image names.
///
/// # Errors
/// Fails if a runtime rejects the archive, or a node is unreachable and no server keeps the archive for it. All nodes
/// are tried first.
pub async fn load(access: &Access, archive: &[u8]) -> anyhow::Result<Vec<String>> {
    let nodes: Api<Node> = Api::all(access.client.clone());
    let nodes = api::patiently(|| async { nodes.list(&real_nodes()).await })
        .await?
        .items;
    let kept = access
        .keys
        .as_deref()
        .map(|keys| keep(keys, archive))
        .transpose()?;
    let (mut names, mut rejections, mut missed) = (None, Vec::new(), Vec::new());
    for node in nodes {
        let name = node.metadata.name.clone().unwrap_or_default();
        match async { send(&agent_of(access, &node)?, archive).await }.await {
            Ok(loaded) => {
                println!("{name}: loaded");
                names = Some(loaded);
            }
            Err(error) if matches!(error.downcast_ref(), Some(kube::Error::Api(_))) => {
                rejections.push(format!("node {name}: {}", explain(&error)));
            }
            Err(error) => {
                println!("{name}: not reached: {}", explain(&error));
                missed.push(name);
            }
        }
    }
    if !rejections.is_empty() {
        // If no node accepted the archive, delete it. Otherwise the server would keep sending a corrupt archive.
        if let (Some(file), None) = (&kept, &names) {
            files::remove(file)?;
        }
        bail!("{}", rejections.join("; "));
    }
    match (missed.join(", "), kept) {
        (missed, _) if missed.is_empty() => {}
        (missed, Some(_)) => {
            println!("this server sends the archive to these nodes when they are back: {missed}")
        }
        (missed, None) => bail!(
            "these nodes lack the archive: {missed}; run the command on a server, which keeps the archive and sends it to them later"
        ),
    }
    Ok(names.unwrap_or_default())
}

/// Returns a client for the node's agent.
pub fn agent_of(access: &Access, node: &Node) -> anyhow::Result<kube::Client> {
    let address = api::internal_address(node).context("the node has no internal IP address")?;
    access.client_of(&format!("{address}:10250"))
}

/// Uploads an archive for an agent to import. Returns the image names.
pub async fn send(agent: &kube::Client, archive: &[u8]) -> anyhow::Result<Vec<String>> {
    let request = http::Request::post("/images/import").body(archive.to_vec())?;
    match timeout(PATIENCE, agent.request_text(request)).await {
        Ok(response) => Ok(serde_json::from_str(&response?)?),
        Err(_) => bail!("the upload takes longer than {} minutes", PATIENCE.as_secs() / 60),
    }
}

/// Returns the directory in which a server keeps image archives.
pub fn kept(server_data: &Path) -> PathBuf {
    server_data.join("images")
}

fn keep(keys: &Path, archive: &[u8]) -> anyhow::Result<PathBuf> {
    let server = server_of(&files::read(&config(keys, Part::Server))?)?;
    let directory = kept(&server.data);
    files::chosen_directory(&directory)?;
    let file = directory.join(format!("{}.tar", hex::encode(Sha256::digest(archive))));
    files::write(&file, archive, files::SECRET)?;
    Ok(file)
}
