//! Encryption at rest: Secrets and keys are sealed with AES-256-GCM, and all other values are plain JSON.
//!
//! A sealed value is `k8s:enc:aesgcm:v1:key1:`, a 12-byte nonce, and the ciphertext with its tag. The store key is the
//! additional data, so a value that is copied to another key can't be decrypted (upstream:
//! apiserver/pkg/storage/value/encrypt/aes). Plain values stay readable, so encryption can be enabled later.
//!
//! For key rotation there may be several keys: the first one encrypts, and all of them decrypt.

use super::{StoreError, Stored};
use aes_gcm::aead::{Aead, Payload};
use aes_gcm::{Aes256Gcm, KeyInit, Nonce};
use bytes::Bytes;
use proto::mvccpb::KeyValue;
use support::Random;

pub(super) const PREFIX: &[u8] = b"k8s:enc:aesgcm:v1:key1:";
const NONCE_BYTES: usize = 12;
/// The prefixes of the store keys whose values are encrypted.
pub const SEALED_PREFIXES: &[&str] = &["/registry/secrets/", "/registry/trireme/keys/"];

/// Re-encrypts a stored value with the first of `keys`. Returns `None` if it already uses that key, or if its store key
/// isn't an encrypted one.
///
/// # Errors
/// When no key decrypts it.
pub fn reseal(keys: &[[u8; 32]], random: &Random, key: &str, value: &Bytes) -> anyhow::Result<Option<Bytes>> {
    let Some((first, _)) = keys.split_first() else {
        return Ok(None);
    };
    let stored = |value: &Bytes| KeyValue {
        key: Bytes::copy_from_slice(key.as_bytes()),
        value: value.clone(),
        ..KeyValue::default()
    };
    let newest = Codec::new(std::slice::from_ref(first), random.clone());
    if !is_sealed(key) || (value.starts_with(PREFIX) && newest.open(stored(value)).is_ok()) {
        return Ok(None);
    }
    let opened = Codec::new(keys, random.clone()).open(stored(value))?;
    Ok(Some(newest.seal(key, &opened.value)))
}

fn is_sealed(key: &str) -> bool {
    SEALED_PREFIXES.iter().any(|prefix| key.starts_with(prefix))
}

pub(crate) struct Codec {
    ciphers: Vec<Aes256Gcm>,
    random: Random,
}

impl Codec {
    /// Creates a codec. Without keys, nothing is encrypted.
    pub(crate) fn new(keys: &[[u8; 32]], random: Random) -> Self {
        Self {
            ciphers: keys.iter().map(|key| Aes256Gcm::new(key.into())).collect(),
            random,
        }
    }

    pub(crate) fn seal(&self, key: &str, value: &[u8]) -> Bytes {
        let Some(cipher) = self.ciphers.first().filter(|_| is_sealed(key)) else {
            return Bytes::copy_from_slice(value);
        };
        let mut nonce = [0_u8; NONCE_BYTES];
        self.random.fill(&mut nonce);
        let payload = Payload {
            msg: value,
            aad: key.as_bytes(),
        };
        let sealed = cipher
            .encrypt(Nonce::from_slice(&nonce), payload)
            .expect("AES-GCM fails only beyond 64 GiB");
        [PREFIX, &nonce, &sealed].concat().into()
    }

    /// Decrypts a value if possible, and otherwise returns it still encrypted. Such a value counts as one unreadable
    /// object, and doesn't fail the read of the whole range.
    pub(crate) fn read(&self, kv: KeyValue) -> Stored {
        let sealed = kv.value.strip_prefix(PREFIX);
        let opened = sealed.and_then(|sealed| self.unseal(&kv.key, sealed).ok());
        Stored {
            value: opened.unwrap_or(kv.value),
            key: kv.key,
            mod_revision: kv.mod_revision,
            lease: kv.lease,
        }
    }

    pub(crate) fn open(&self, kv: KeyValue) -> Result<Stored, StoreError> {
        let value = match kv.value.strip_prefix(PREFIX) {
            None => kv.value,
            Some(sealed) => self.unseal(&kv.key, sealed)?,
        };
        Ok(Stored {
            key: kv.key,
            value,
            mod_revision: kv.mod_revision,
            lease: kv.lease,
        })
    }

    fn unseal(&self, key: &[u8], sealed: &[u8]) -> Result<Bytes, StoreError> {
        let corrupt = |reason: &str| StoreError::Corrupt {
            key: String::from_utf8_lossy(key).into_owned(),
            reason: reason.to_owned(),
        };
        if self.ciphers.is_empty() {
            return Err(corrupt("it is encrypted, but no encryption key is configured"));
        }
        let (nonce, sealed) = sealed
            .split_at_checked(NONCE_BYTES)
            .ok_or_else(|| corrupt("the encrypted value is truncated"))?;
        let open = |cipher: &Aes256Gcm| {
            let payload = Payload {
                msg: sealed,
                aad: key,
            };
            cipher.decrypt(Nonce::from_slice(nonce), payload).ok()
        };
        let opened = self.ciphers.iter().find_map(open);
        opened
            .map(Bytes::from)
            .ok_or_else(|| corrupt("no configured encryption key decrypts it"))
    }
}

#[cfg(test)]
mod tests {
    use super::{Codec, reseal};
    use proto::mvccpb::KeyValue;
    use support::Random;

    fn kv(key: &str, value: bytes::Bytes) -> KeyValue {
        KeyValue {
            key: bytes::Bytes::copy_from_slice(key.as_bytes()),
            value,
            ..Default::default()
        }
    }

    #[test]
    fn secrets_are_sealed_and_open_only_under_their_own_key() {
        let codec = Codec::new(&[[7; 32]], Random::seeded(1));
        let sealed = codec.seal("/registry/secrets/a/b", b"hello");
        assert!(!sealed.windows(5).any(|window| window == b"hello"));
        let opened = codec
            .open(kv("/registry/secrets/a/b", sealed.clone()))
            .expect("opens");
        assert_eq!(opened.value.as_ref(), b"hello");
        assert!(codec.open(kv("/registry/secrets/a/c", sealed)).is_err());
        assert_eq!(
            codec.seal("/registry/configmaps/a/b", b"hello").as_ref(),
            b"hello"
        );
    }

    #[test]
    fn a_key_is_replaced_in_steps_that_all_can_read() {
        const SECRET: &str = "/registry/secrets/a/b";
        let (old, new, random) = ([1; 32], [2; 32], Random::seeded(1));
        let opens = |keys: &[[u8; 32]], value: &bytes::Bytes| {
            let opened = Codec::new(keys, random.clone()).open(kv(SECRET, value.clone()));
            opened.is_ok_and(|opened| opened.value == "hello")
        };
        let sealed = Codec::new(&[old, new], random.clone()).seal(SECRET, b"hello");
        assert!(opens(&[old], &sealed) && opens(&[new, old], &sealed) && !opens(&[new], &sealed));
        let reseal = |key: &str, value: &bytes::Bytes| reseal(&[new, old], &random, key, value);
        for value in [sealed, bytes::Bytes::from_static(b"hello")] {
            let anew = reseal(SECRET, &value).expect("opened").expect("another key's");
            assert!(opens(&[new], &anew) && !opens(&[old], &anew));
            assert!(reseal(SECRET, &anew).expect("opened").is_none());
        }
        assert!(
            reseal("/registry/configmaps/a/b", &"x".into())
                .expect("plain")
                .is_none()
        );
        let strange = Codec::new(&[[3; 32]], random.clone()).seal(SECRET, b"hello");
        assert!(reseal(SECRET, &strange).is_err());
    }
}
