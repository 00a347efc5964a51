//! Serves the tests' images. Loading them into the nodes isn't enough, because some tests always pull.

use anyhow::Context as _;
use serde::Deserialize;
use serde_json::json;
use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use test_harness::Daemons;
use test_harness::isolation::ADDRESS;
use test_harness::nonblocking::output;
use tokio::process::Command;

const PORT: u16 = 5000;

/// Dropping it ends the registry and removes its data.
pub struct Registry {
    /// The digest of each image, by its name.
    pub digests: BTreeMap<String, String>,
    server: Daemons,
}

/// An entry in the `manifest.json` of an archive.
#[derive(Deserialize)]
struct Image {
    #[serde(rename = "RepoTags")]
    names: Vec<String>,
}

impl Registry {
    pub async fn start(parent: &Path, archives: &[PathBuf]) -> anyhow::Result<Self> {
        let mut server = Daemons::temporary(parent)?;
        let config = json!({
            "version": "0.1",
            "storage": {"filesystem": {"rootdirectory": server.directory()}},
            "http": {"addr": format!("{ADDRESS}:{PORT}")},
        });
        std::fs::write(server.directory().join("config.yml"), config.to_string())?;
        server.spawn("registry", "docker-registry", ["serve", "config.yml"])?;
        server
            .ready(async || Ok(tokio::net::TcpStream::connect((ADDRESS, PORT)).await?))
            .await?;
        let mut registry = Self {
            digests: BTreeMap::new(),
            server,
        };
        for archive in archives {
            let pushed = registry.push(archive).await;
            pushed.with_context(|| format!("failed to push the images of {}", archive.display()))?;
        }
        Ok(registry)
    }

    /// Returns the values for `--registry-mirror`.
    pub fn mirrors(&self) -> Vec<String> {
        let hosts: BTreeSet<&str> = self.digests.keys().map(|name| split(name).0).collect();
        hosts
            .iter()
            .map(|host| format!("{host}=http://{ADDRESS}:{PORT}"))
            .collect()
    }

    async fn push(&mut self, archive: &Path) -> anyhow::Result<()> {
        let manifest = output(Command::new("tar").arg("-xOf").arg(archive).arg("manifest.json")).await?;
        let images: Vec<Image> = serde_json::from_str(&manifest).context("an image has no name")?;
        let digest = self.server.directory().join("digest");
        for name in images.into_iter().flat_map(|image| image.names) {
            let (_, repository) = split(&name);
            let mut copy = Command::new("skopeo");
            copy.args(["copy", "--dest-tls-verify=false", "--digestfile"])
                .arg(&digest)
                .arg(format!("docker-archive:{}:{name}", archive.display()))
                .arg(format!("docker://{ADDRESS}:{PORT}/{repository}"));
            output(&mut copy).await?;
            self.digests.insert(name, std::fs::read_to_string(&digest)?);
        }
        Ok(())
    }
}

/// Returns the registry of an image, and its name there. `docker save` shortens the names of Docker Hub.
fn split(name: &str) -> (&str, String) {
    match name.split_once('/') {
        Some((host, rest)) if host.contains(['.', ':']) || host == "localhost" => (host, rest.to_owned()),
        Some(_) => ("docker.io", name.to_owned()),
        None => ("docker.io", format!("library/{name}")),
    }
}
