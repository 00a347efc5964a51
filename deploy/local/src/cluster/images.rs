//! Loads images into every node of a cluster, including nodes that are added later.
//!
//! Loaded archives are kept in the profile's directory. Each node's data directory has a hard link to them.

use super::Cluster;
use crate::image;
use crate::profile::Machine;
use anyhow::Context as _;
use sha2::{Digest as _, Sha256};
use std::io::ErrorKind;
use std::path::PathBuf;
use trireme_host::files;

impl Cluster {
    /// Imports an image archive into every node, and keeps it for future nodes. Returns the names of its images.
    pub fn load_image(&self, archive: &[u8]) -> anyhow::Result<Vec<String>> {
        let mut names = Vec::new();
        let file = format!("{}.tar", hex::encode(Sha256::digest(archive)));
        // Import first, so that an archive that a runtime rejects isn't kept.
        for machine in self.profile.with_runtime() {
            names = image::import(&self.runtime_socket(machine), archive)
                .with_context(|| format!("failed to import the archive on node {}", machine.name))?;
        }
        files::private_directory(&self.kept())?;
        files::write(&self.kept().join(&file), archive, files::PUBLIC)?;
        for machine in self.profile.with_runtime() {
            self.note_image(machine, &file)?;
        }
        Ok(names)
    }

    /// Links all loaded archives into a node's data directory. Its agent imports them at startup.
    pub(super) fn give_images(&self, machine: &Machine) -> anyhow::Result<()> {
        for file in self.kept_files()? {
            self.note_image(machine, &file)?;
        }
        Ok(())
    }

    fn kept(&self) -> PathBuf {
        self.profile.directory().join("images")
    }

    fn own_images(&self, machine: &Machine) -> PathBuf {
        self.profile.agent_data(machine).join("images")
    }

    fn kept_files(&self) -> anyhow::Result<Vec<String>> {
        let entries = match std::fs::read_dir(self.kept()) {
            Ok(entries) => entries,
            Err(error) if error.kind() == ErrorKind::NotFound => return Ok(Vec::new()),
            Err(error) => return Err(error.into()),
        };
        let names = entries.map(|entry| Ok(entry?.file_name().to_string_lossy().into_owned()));
        let mut names = names.collect::<std::io::Result<Vec<String>>>()?;
        // Skip partial files that a crash left behind.
        names.retain(|name| name.ends_with(".tar"));
        names.sort();
        Ok(names)
    }

    fn note_image(&self, machine: &Machine, file: &str) -> anyhow::Result<()> {
        let directory = self.own_images(machine);
        files::private_directory(&directory)?;
        let (kept, own) = (self.kept().join(file), directory.join(file));
        let noted = match std::fs::hard_link(&kept, &own) {
            Err(error) if error.kind() == ErrorKind::AlreadyExists => Ok(()),
            // The node's directory is on another file system, so copy the archive instead.
            Err(error) if error.kind() == ErrorKind::CrossesDevices => {
                let partial = own.with_extension("partial");
                std::fs::copy(&kept, &partial)
                    .and_then(|_| std::fs::File::open(&partial)?.sync_all())
                    .and_then(|()| std::fs::rename(&partial, &own))
            }
            result => result,
        };
        noted.with_context(|| format!("failed to put {file} into {}", directory.display()))
    }
}
