//! Finds the `EncryptionConfiguration` that reads a backup, and gives it to the restored server.

use crate::named_files::make_parent;
use apiserver_server::Codec;
use rustix::fs::Access;
use std::fs::File;
use std::path::PathBuf;
use trireme_backup::archive::Contents;
use trireme_backup::inspect::{self, Inventory};
use trireme_config::flags::Server;
use trireme_config::identity::Relation;
use trireme_host::files;

/// The file's name in the PKI directory, if the machine's own one must stay.
const SUBSTITUTE: &str = "restored-encryption.yaml";

/// A backup's store with the keys that read most of it.
pub struct Decrypted {
    pub inventory: Inventory,
    pub codec: Codec,
    providers: Option<(PathBuf, Vec<u8>)>,
}

impl Decrypted {
    /// Tries the backup's file, and then this machine's. A backup of format 1 has none.
    pub fn new(contents: &Contents, snapshot: &File) -> anyhow::Result<Self> {
        let with = |providers: Option<(PathBuf, Vec<u8>)>| {
            let codec = inspect::codec(contents, providers.as_ref().map(|(_, content)| &content[..]))?;
            anyhow::Ok(Self {
                inventory: Inventory::take(snapshot, &codec)?,
                codec,
                providers,
            })
        };
        let Some(path) = inspect::providers_path(contents)? else {
            return with(None);
        };
        let losses = |result: &anyhow::Result<Self>| match result {
            Ok(found) => found
                .inventory
                .unreadable
                .as_ref()
                .map_or(0, |values| values.count),
            Err(_) => usize::MAX,
        };
        let saved = contents.named.contents().find(|(other, _)| *other == path);
        let saved = with(saved.map(|(_, content)| (path.clone(), content)));
        match std::fs::read(&path) {
            Ok(content) if losses(&saved) > 0 => {
                std::cmp::min_by_key(saved, with(Some((path, content))), losses)
            }
            _ => saved,
        }
    }

    /// Chooses the file's place if this machine has other keys there, and returns a notice of that.
    /// A copy leaves that file alone, because a local cluster shares it with its host.
    pub fn place(&mut self, server: &mut Server, relation: Relation) -> anyhow::Result<Option<String>> {
        let Some((path, content)) = &mut self.providers else {
            return Ok(None);
        };
        if files::read_if_present(path)?.is_none_or(|present| present == *content) {
            return Ok(None);
        }
        let directory = path.parent().unwrap_or(path);
        let is_fixed =
            rustix::fs::access(directory, Access::WRITE_OK).is_err() || disk::is_mount_point(path)?;
        if relation == Relation::Copy || is_fixed {
            *path = server.keys.pki.join(SUBSTITUTE);
            server.protection.encryption_provider_config = Some(path.clone());
        }
        Ok(Some(format!(
            "{} gets the keys that read the backup",
            path.display()
        )))
    }

    /// Writes the file. Other content is kept beside it, because it reads the former store.
    pub fn install(&self) -> anyhow::Result<()> {
        let Some((path, content)) = &self.providers else {
            return Ok(());
        };
        match files::read_if_present(path)? {
            Some(present) if present == *content => return Ok(()),
            Some(_) => files::set_aside(path)?,
            None => make_parent(path)?,
        }
        files::write(path, content, files::SECRET)
    }
}
