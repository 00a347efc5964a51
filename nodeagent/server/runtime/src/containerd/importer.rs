//! Imports image archives into a runtime. The CRI has no call for that, so each runtime has its own way.

use crate::runtime::CONTAINERD;
use nodeagent_containerd::{Archive, Client};
use nodeagent_server_host::host::command;
use nodeagent_server_host::tasks::blocking;
use std::io;
use std::path::{Path, PathBuf};
use tokio::process::Command;

/// CRI-O's name in the CRI.
const CRI_O: &str = "cri-o";

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Importer {
    /// Imports into the containerd at this socket.
    Containerd(PathBuf),
    /// Imports with `podman`, which shares its image store with CRI-O.
    Podman,
}

impl Importer {
    /// Returns the importer for the runtime that calls itself `name`, if there is one.
    pub fn for_runtime(name: &str, socket: PathBuf) -> Option<Self> {
        match name {
            CONTAINERD => Some(Self::Containerd(socket)),
            CRI_O => Some(Self::Podman),
            _ => None,
        }
    }

    /// Imports an uncompressed OCI or Docker archive. Returns the names of its images.
    pub(crate) async fn import_file(&self, archive: &Path) -> io::Result<Vec<String>> {
        match self {
            Self::Containerd(socket) => {
                let path = archive.to_owned();
                let archive = blocking(move || Ok(Archive::open(&path)?)).await?;
                Ok(Client::new(socket).import(&archive).await?)
            }
            Self::Podman => podman_load(Some(archive), &[]).await,
        }
    }

    /// Removes one of an image's names. The CRI can only remove an image with all its names.
    pub async fn untag(&self, name: &str) -> io::Result<()> {
        match self {
            Self::Containerd(socket) => Ok(Client::new(socket).remove(name).await?),
            Self::Podman => podman(Command::new("podman").args(["untag", "--", name, name]), &[])
                .await
                .map(drop),
        }
    }

    /// Imports the built-in images.
    pub(crate) async fn import_builtin(&self) -> io::Result<()> {
        match self {
            Self::Containerd(socket) => {
                let bytes = nodeagent_images::builtin().map_err(io::Error::other)?;
                let archive = Archive::from_bytes(bytes.into())?;
                Client::new(socket).import(&archive).await?;
            }
            // podman rejects an OCI archive with several images.
            Self::Podman => {
                for archive in nodeagent_images::builtin_separately().map_err(io::Error::other)? {
                    podman_load(None, &archive).await?;
                }
            }
        }
        Ok(())
    }
}

/// Imports the archive in `file`, or else that in `input`.
/// There is no timeout, because archives can be large.
async fn podman_load(file: Option<&Path>, input: &[u8]) -> io::Result<Vec<String>> {
    let mut load = Command::new("podman");
    load.args(["load", "--quiet"]);
    if let Some(file) = file {
        load.arg("--input").arg(file);
    }
    Ok(names_from_podman(&podman(&mut load, input).await?))
}

async fn podman(command: &mut Command, input: &[u8]) -> io::Result<String> {
    let outcome = command::run(command, input).await?;
    if !outcome.success {
        return Err(io::Error::other(format!("podman: {}", outcome.errors.trim())));
    }
    Ok(outcome.output)
}

/// Each line ends in the names of images, whatever words a version of podman puts before them.
fn names_from_podman(output: &str) -> Vec<String> {
    let names = output
        .lines()
        .filter_map(|line| line.split_whitespace().next_back())
        .flat_map(|names| names.split(','));
    names.map(str::to_owned).collect()
}

#[cfg(test)]
mod tests {
    use super::names_from_podman;

    #[test]
    fn imported_images_are_known_by_their_names() {
        let names = ["docker.io/a/b:1", "localhost:5000/c:2"];
        let output = "Loaded image: docker.io/a/b:1\nLoaded image: localhost:5000/c:2\n";
        assert_eq!(names_from_podman(output), names);
        let podman_3_output = "Loaded image(s): docker.io/a/b:1,localhost:5000/c:2\n";
        assert_eq!(names_from_podman(podman_3_output), names);
    }
}
