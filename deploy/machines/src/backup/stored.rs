//! Reads and writes the settings of backups in the store.
//!
//! They aren't an API object. Whoever reads the passphrase or chooses the bucket gets the cluster's keys,
//! which no permission in the API should give. They are encrypted like a Secret, and `trireme keys rotate`
//! encrypts them anew.

use super::server_files::seen_from_here;
use crate::access::Access;
use anyhow::{Context as _, bail};
use apiserver_server::Codec;
use std::path::{Path, PathBuf};
use support::{Env, Random};
use trireme_backup::settings::{Damaged, KEY, Settings};
use trireme_config::encryption;
use trireme_config::flags::{Keys, Server};
use trireme_config::identity::Identity;
use trireme_config::store::StoreClient;

const ATTEMPTS: usize = 10;

/// What [`Stored::update`] does about [`Damaged`] settings.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum IfDamaged {
    Fail,
    Replace,
}

/// A server's access to the settings.
pub struct Stored {
    store: StoreClient,
    keys: PathBuf,
    providers: Option<PathBuf>,
    random: Random,
}

impl Stored {
    pub fn new(env: &Env, server: &Server) -> anyhow::Result<Self> {
        Self::with_keys(env, server, &server.keys.pki)
    }

    pub fn open(access: &Access) -> anyhow::Result<Self> {
        let server = access.own_server()?;
        let keys = access.keys.as_deref();
        let (server, keys) = server.zip(keys).context("run the command on a server")?;
        Self::with_keys(&access.env, &server, keys)
    }

    /// The host of a local cluster sees the server's `keys` at another path than the server does.
    fn with_keys(env: &Env, server: &Server, keys: &Path) -> anyhow::Result<Self> {
        let providers = server.protection.encryption_provider_config.as_deref();
        let from_here = Server {
            keys: Keys { pki: keys.to_owned() },
            ..server.clone()
        };
        Ok(Self {
            store: StoreClient::new(env, &from_here)?,
            keys: keys.to_owned(),
            providers: providers.map(|file| seen_from_here(file, keys, &server.keys.pki)),
            random: env.random.fork(),
        })
    }

    /// The keys are read each time, because a rotation changes them.
    fn codec(&self) -> anyhow::Result<Codec> {
        encryption::codec(&self.keys, self.providers.as_deref(), &self.random)
    }

    /// Returns the settings, and the revision of their key.
    async fn fetch(&self) -> anyhow::Result<(Result<Option<Settings>, Damaged>, i64)> {
        let note = self.store.bytes(KEY).await;
        let Some(note) = note.context("failed to read the schedule of backups")? else {
            return Ok((Ok(None), 0));
        };
        Ok((
            Settings::open(&self.codec()?, &note.content).map(Some),
            note.revision,
        ))
    }

    pub async fn identity(&self) -> anyhow::Result<Identity> {
        self.store.identity(&self.codec()?).await
    }

    pub async fn read(&self) -> anyhow::Result<Option<Settings>> {
        Ok(self.fetch().await?.0?)
    }

    /// Stores what `change` makes of the present settings.
    /// Returns the settings after that, and whether they differ.
    pub async fn update(
        &self,
        if_damaged: IfDamaged,
        change: impl Fn(Option<&Settings>) -> Option<Settings>,
    ) -> anyhow::Result<(Option<Settings>, bool)> {
        for _ in 0..ATTEMPTS {
            let (present, revision) = match self.fetch().await? {
                (Err(Damaged), revision) if if_damaged == IfDamaged::Replace => (None, revision),
                (present, revision) => (present?, revision),
            };
            let Some(next) = change(present.as_ref()).filter(|next| Some(next) != present.as_ref()) else {
                return Ok((present, false));
            };
            let sealed = next.seal(&self.codec()?)?;
            let written = self.store.replace_bytes(KEY, revision, &sealed).await;
            if written.context("failed to write the schedule of backups")? {
                return Ok((Some(next), true));
            }
        }
        bail!("the schedule of backups keeps changing")
    }
}

#[cfg(test)]
mod tests {
    #[test]
    fn the_settings_are_among_the_values_that_are_encrypted_and_rotated() {
        let mut prefixes = apiserver_server::SEALED_PREFIXES.iter();
        assert!(prefixes.any(|prefix| super::KEY.starts_with(prefix)));
    }
}
