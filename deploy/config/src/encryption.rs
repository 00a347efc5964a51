//! Loads what encrypts the values in the store: the cluster's keys, and an optional `EncryptionConfiguration`.

use crate::flags::Server;
use crate::pki::Pki;
use anyhow::Context as _;
use apiserver_server::{Codec, EncryptionProviders};
use std::path::Path;
use support::Random;
use trireme_host::files;

/// Reads the file that `--encryption-provider-config` names. Without a file, there are no providers.
pub fn providers(file: Option<&Path>) -> anyhow::Result<EncryptionProviders> {
    let Some(file) = file else {
        return Ok(EncryptionProviders::default());
    };
    let providers = EncryptionProviders::parse(&files::read(file)?);
    providers.with_context(|| format!("failed to use the encryption configuration {}", file.display()))
}

/// Returns the codec of the API servers that have the keys in `pki` and the `EncryptionConfiguration` in `file`.
pub fn codec(pki: &Path, file: Option<&Path>, random: &Random) -> anyhow::Result<Codec> {
    let codec = Codec::new(&Pki::new(pki).encryption_keys()?, random.clone());
    Ok(codec.with_providers(providers(file)?))
}

impl Server {
    /// Returns the codec of this server's API server, for commands that change objects in the store directly.
    pub fn codec(&self, random: &Random) -> anyhow::Result<Codec> {
        codec(
            &self.keys.pki,
            self.protection.encryption_provider_config.as_deref(),
            random,
        )
    }
}
