//! Checks a server's files before it writes anything, so that it refuses to start instead of
//! replacing what is lost.
//!
//! The store checks its own files when it opens.

use crate::ownership::CLAIMS;
use crate::{maintenance, rotation};
use anyhow::{bail, ensure};
use disk::Checkpoint;
use jiff::Timestamp;
pub use kvstore_server::holds_store;
use serde::{Deserialize, Serialize};
use sha2::{Digest as _, Sha256};
use std::path::Path;
use trireme_config::flags::{Server, StoreState};
use trireme_config::machine::Directories;
use trireme_config::members;
use trireme_config::pki::{ENCRYPTION_KEY, Holder, MEMBERS, Pki};
use trireme_host::files;

/// Hashes of the keys with which a server has last started.
/// An encryption key has no structure that would show damage.
#[derive(Debug, PartialEq, Eq, Serialize, Deserialize)]
struct Fingerprints {
    ca: String,
    /// The first key encrypts.
    encryption: Vec<String>,
}

/// Checks a server that is about to be started, and renews its outdated certificates before any
/// client reads them.
pub fn prepare(server: &Server) -> anyhow::Result<()> {
    // The server finishes a rotation itself, and checks its files afterwards.
    if !rotation::machine::is_unfinished(&server.keys.pki) {
        check(server)?;
        maintenance::renew_due(server, Timestamp::now());
    }
    Ok(())
}

/// Checks the keys and the store of a server. Returns whether it may still found a store.
/// If all else is intact, a certificate that has lost its key is reissued.
///
/// # Errors
/// Names the file that is missing or damaged, and the remedy.
pub(crate) fn check(server: &Server) -> anyhow::Result<StoreState> {
    let pki = &server.keys.pki;
    let external = &server.external;
    let mut holders = server.holders().to_vec();
    holders.retain(|holder| match holder {
        Holder::StoreMember => external.urls.is_empty(),
        Holder::StoreClient => external.is_ours() && external.store_cert.is_none(),
        _ => true,
    });
    let keyless = Pki::new(pki).verify(&holders)?;
    let file = fingerprints(server);
    if !server.store_only
        && let Some(last) = file.load()?
    {
        ensure!(
            Fingerprints::from_directory(pki)?.may_follow(&last),
            "{} is damaged or outdated: it lacks a key that has encrypted Secrets. Copy it from another server, or restore a \
             backup with `trireme backup restore --replace`. If you have replaced the key on purpose, remove {}",
            pki.join(ENCRYPTION_KEY).display(),
            file.path().display()
        );
    }
    let state = check_store(server)?;
    if !keyless.is_empty() {
        let pki = Pki::new(pki).with_validity(server.certificate_validity);
        let issued = pki.issue_anew(&keyless, &server.names()?, Timestamp::now())?;
        tracing::warn!(
            ?issued,
            "reissued certificates whose keys were missing or damaged"
        );
    }
    Ok(state)
}

fn check_store(server: &Server) -> anyhow::Result<StoreState> {
    let pki = &server.keys.pki;
    let known = members::known(pki)?;
    if !server.external.urls.is_empty() || holds_store(&server.data) {
        return Ok(server.store_state);
    }
    let own = server.peer_url();
    let has_run = known
        .iter()
        .any(|member| member.peer_urls.contains(&own) && member.endpoint().is_some());
    if server.store_state == StoreState::New && !has_run {
        return Ok(StoreState::New);
    }
    ensure!(
        known.iter().any(|member| !member.peer_urls.contains(&own)),
        "{} holds no store, and no other member is known that would have the data. This server does not begin an \
         empty one: mount its disk, restore a backup, or move {} away and create a new cluster",
        server.data.display(),
        pki.display()
    );
    Ok(StoreState::Existing)
}

/// Checks that a command that creates missing keys and a missing store would replace nothing that was lost.
pub fn check_before_bootstrap(pki: &Path, data: &Path) -> anyhow::Result<()> {
    if holds_store(data) {
        if let Err(error) = Pki::new(pki).require_shared() {
            bail!(
                "{} has files of a store, but {error:#}. A new cluster needs another directory",
                data.display()
            );
        }
    } else if !members::known(pki)?.is_empty() {
        bail!(
            "{} holds no store, but this cluster has run before. Mount its disk or restore a backup. To begin an empty \
             cluster with the same keys, remove {}",
            data.display(),
            pki.join(MEMBERS).display()
        );
    }
    Ok(())
}

/// Whether a server has run here with settings that `init` must not choose again.
/// A single server that has run from flags doesn't count, because `init` may take it over.
pub(crate) fn has_been_set_up(directories: &Directories) -> anyhow::Result<bool> {
    Ok(match members::known(&directories.pki)?.len() {
        0 => false,
        1 => directories.pki.join(CLAIMS).exists() || !directories.parts().is_empty(),
        _ => true,
    })
}

/// Records the keys of a server whose store has opened.
/// A failure is only logged, because the disk may be full.
pub(crate) fn record(server: &Server) {
    let attempt = || {
        let file = fingerprints(server);
        let current = Fingerprints::from_directory(&server.keys.pki)?;
        if file.load()?.as_ref() != Some(&current) {
            if !server.data.exists() {
                files::private_directory(&server.data)?;
            }
            file.save(&current)?;
        }
        anyhow::Ok(())
    };
    if !server.store_only
        && let Err(error) = attempt()
    {
        tracing::warn!(
            error = format!("{error:#}"),
            "failed to record the fingerprints of the keys"
        );
    }
}

fn fingerprints(server: &Server) -> Checkpoint<Fingerprints> {
    Checkpoint::new(
        server.data.join("trireme-keys.json"),
        "remove it; the server writes it again",
    )
}

impl Fingerprints {
    fn from_directory(directory: &Path) -> anyhow::Result<Self> {
        let pki = Pki::new(directory);
        let hash = |key: &[u8]| hex::encode(Sha256::digest(key));
        Ok(Self {
            ca: hash(pki.ca_key()?.as_bytes()),
            encryption: pki.encryption_keys()?.iter().map(|key| hash(key)).collect(),
        })
    }

    /// A step of a rotation adds a key, reorders them, or drops one that no longer encrypts. With another CA
    /// nothing can be said, because all keys may have been replaced since the record was written.
    fn may_follow(&self, last: &Self) -> bool {
        let has = |key: &String| self.encryption.contains(key);
        let only_drops = self.encryption.iter().all(|key| last.encryption.contains(key));
        self.ca != last.ca
            || last.encryption.iter().all(has)
            || only_drops && last.encryption.first().is_some_and(has)
    }
}

#[cfg(test)]
mod tests {
    use super::Fingerprints;

    #[test]
    fn keys_change_only_as_in_a_rotation() {
        let of = |keys: &str| Fingerprints {
            ca: String::new(),
            encryption: keys.chars().map(String::from).collect(),
        };
        for (last, next) in [("a", "a"), ("a", "ab"), ("ab", "ba"), ("ba", "b")] {
            assert!(of(next).may_follow(&of(last)), "{last} {next}");
        }
        for (last, next) in [("a", "x"), ("ba", "a"), ("ba", "bx")] {
            assert!(!of(next).may_follow(&of(last)), "{last} {next}");
        }
    }
}
