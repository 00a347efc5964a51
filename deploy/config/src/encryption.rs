//! Loads what encrypts the values in the store: the cluster's keys, and an optional
//! `EncryptionConfiguration`.

use crate::flags::{Server, encryption_providers};
use crate::pki::Pki;
use apiserver_server::Codec;
use std::path::Path;
use support::Random;

/// Returns the codec of the API servers that have the keys in `pki` and the
/// `EncryptionConfiguration` in `file`.
pub fn codec(pki: &Path, file: Option<&Path>, random: &Random) -> anyhow::Result<Codec> {
    let codec = Codec::new(&Pki::new(pki).encryption_keys()?, random.clone());
    Ok(codec.with_providers(encryption_providers(file)?))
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
