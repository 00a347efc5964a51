//! Transfers the files that all servers share to a joining server, encrypted with a key that is
//! part of the token.

use crate::named_files::NamedFiles;
use aes_gcm::Aes256Gcm;
use aes_gcm::aead::{Aead as _, KeyInit as _, Payload};
use anyhow::{Context as _, bail};
use hmac::{Hmac, Mac as _};
use serde::{Deserialize, Serialize};
use sha2::Sha256;
use std::collections::BTreeMap;
use support::Random;

/// Format version, which is the first byte of an encrypted bundle.
const VERSION: u8 = 1;
const NONCE: usize = 12;
/// Domain separator for deriving the cipher key from the token's key.
const PURPOSE: &[u8] = b"trireme: what servers share, 1";

/// The keys and the configuration that a joining server or store member receives.
#[derive(Clone, Serialize, Deserialize)]
pub struct Bundle {
    /// Contents of the key files, by file name.
    pub files: BTreeMap<String, String>,
    /// The configuration file of the server that created the bundle.
    pub server: String,
    /// The files that the server's configuration refers to, such as an audit policy.
    #[serde(default)]
    pub named: NamedFiles,
}

impl Bundle {
    /// Encrypts and authenticates the bundle, binding it to the token with this id.
    pub fn seal(&self, key: &str, token_id: &str, random: &Random) -> anyhow::Result<Vec<u8>> {
        seal(&serde_json::to_vec(self)?, key, token_id, random)
    }

    /// Decrypts a bundle.
    ///
    /// # Errors
    /// Fails if the bundle is corrupt or has another release's format, or the key is wrong.
    pub fn open(sealed: &[u8], key: &str, token_id: &str) -> anyhow::Result<Self> {
        let text = open(sealed, key, token_id)?
            .context("failed to decrypt the shared keys: the last part of the token is wrong")?;
        serde_json::from_slice(&text).context("the servers' shared keys are damaged")
    }
}

/// Encrypts `text` with `about` as associated data, so that the result can't be used in another context.
pub fn seal(text: &[u8], key: &str, about: &str, random: &Random) -> anyhow::Result<Vec<u8>> {
    let mut nonce = [0; NONCE];
    random.fill(&mut nonce);
    let payload = Payload {
        msg: text,
        aad: about.as_bytes(),
    };
    let sealed = cipher(key)?
        .encrypt(&nonce.into(), payload)
        .map_err(|_| anyhow::anyhow!("failed to encrypt the servers' shared keys"))?;
    Ok([&[VERSION][..], &nonce, &sealed].concat())
}

/// Decrypts the output of `seal`. Returns `None` if the key is wrong.
///
/// # Errors
/// Fails if the input is truncated, or has another release's format.
pub fn open(sealed: &[u8], key: &str, about: &str) -> anyhow::Result<Option<Vec<u8>>> {
    let Some((&[VERSION], rest)) = sealed.split_at_checked(1) else {
        bail!(
            "the servers' shared keys were encrypted by another release: join with that release, then upgrade"
        );
    };
    let (nonce, text) = rest
        .split_first_chunk::<NONCE>()
        .context("the servers' shared keys are damaged")?;
    let payload = Payload {
        msg: text,
        aad: about.as_bytes(),
    };
    Ok(cipher(key)?.decrypt(nonce.into(), payload).ok())
}

impl std::fmt::Debug for Bundle {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Bundle")
    }
}

fn cipher(key: &str) -> anyhow::Result<Aes256Gcm> {
    let mut mac = Hmac::<Sha256>::new_from_slice(key.as_bytes())?;
    mac.update(PURPOSE);
    Ok(Aes256Gcm::new(&mac.finalize().into_bytes()))
}

#[cfg(test)]
mod tests {
    use super::Bundle;
    use std::collections::BTreeMap;
    use support::Random;

    #[test]
    fn only_the_token_that_it_was_made_for_opens_it() {
        let bundle = Bundle {
            files: BTreeMap::from([("ca.key".to_owned(), "very secret".to_owned())]),
            server: "name: a".to_owned(),
            named: super::NamedFiles::default(),
        };
        let sealed = bundle.seal("key", "abcdef", &Random::seeded(1)).expect("sealed");
        assert!(!sealed.windows(6).any(|window| window == b"secret"));
        let opened = Bundle::open(&sealed, "key", "abcdef").expect("opened");
        assert_eq!(opened.files, bundle.files);
        assert!(Bundle::open(&sealed, "other", "abcdef").is_err());
        assert!(Bundle::open(&sealed, "key", "ghijkl").is_err());
    }
}
