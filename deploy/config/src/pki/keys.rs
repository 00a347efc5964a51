//! The keys that have no certificate: the service account key, and the keys that encrypt Secrets.

use super::{Pki, read_key};
use anyhow::{Context as _, ensure};
use support::Random;
use trireme_formats::key_files::{ENCRYPTION_KEY, ENCRYPTION_KEY_BYTES, parse_encryption_keys};
use trireme_host::files;

impl Pki {
    /// Reads the private key that signs service account tokens.
    pub fn account_key(&self) -> anyhow::Result<String> {
        files::read(&self.path("sa.key"))
    }

    /// Reads the public keys that verify service account tokens, including that of the signing key. Returns
    /// an empty string if the file is missing.
    pub fn account_public_keys(&self) -> anyhow::Result<String> {
        let path = self.path("sa.pub");
        if path.exists() {
            files::read(&path)
        } else {
            Ok(String::new())
        }
    }

    /// Reads the keys that encrypt Secrets in the store. There is at least one, and two during a rotation.
    /// API servers encrypt with the first and decrypt with any.
    ///
    /// # Errors
    /// Fails if the file is missing or corrupt.
    pub fn encryption_keys(&self) -> anyhow::Result<Vec<[u8; ENCRYPTION_KEY_BYTES]>> {
        let path = self.path(ENCRYPTION_KEY);
        let keys = parse_encryption_keys(&files::read(&path)?);
        let keys = keys.with_context(|| format!("{} is damaged", path.display()))?;
        ensure!(!keys.is_empty(), "{} is empty", path.display());
        Ok(keys)
    }

    pub(super) fn ensure_account_key(&self) -> anyhow::Result<()> {
        if self.path("sa.pub").exists() {
            return Ok(());
        }
        let file = self.path("sa.key");
        // Never replace an existing signing key, because that would invalidate all service account tokens.
        if !file.exists() && !file.is_symlink() {
            let key = trireme_tls::generate_key()?;
            files::write(&file, key.serialize_pem().as_bytes(), files::SECRET)?;
        }
        let key = read_key(&file).context("failed to derive the missing sa.pub")?;
        files::write(
            &self.path("sa.pub"),
            key.public_key_pem().as_bytes(),
            files::PUBLIC,
        )
    }

    pub(super) fn ensure_encryption_key(&self, random: &Random) -> anyhow::Result<()> {
        let path = self.path(ENCRYPTION_KEY);
        if disk::read(&path)
            .with_context(|| format!("failed to read {}", path.display()))?
            .is_some()
        {
            return Ok(());
        }
        files::write(&path, new_encryption_key(random).as_bytes(), files::SECRET)
    }
}

/// Generates a random key in the format of the [`ENCRYPTION_KEY`] file.
pub fn new_encryption_key(random: &Random) -> String {
    let mut key = [0; ENCRYPTION_KEY_BYTES];
    random.fill(&mut key);
    hex::encode(key)
}
