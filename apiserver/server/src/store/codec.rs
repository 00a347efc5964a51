//! Encryption at rest.
//!
//! Secrets and the server's own keys are always encrypted with AES-256-GCM and the cluster's key. An
//! `EncryptionConfiguration` can name other keys and further resources. All other values are plain JSON.
//! Plain values stay readable, so encryption can be enabled later.
//!
//! For key rotation the cluster may have several keys: the first one encrypts, and all of them decrypt.

use super::cipher::{Algorithm, ENCRYPTED, Key};
use super::{EncryptionProviders, Stored, layout};
use apiserver_core::GroupResource;
use bytes::Bytes;
use proto::mvccpb::KeyValue;
use support::Random;

/// The start of the values that the cluster's key encrypts.
pub(super) const PREFIX: &[u8] = b"k8s:enc:aesgcm:v1:key1:";
const KEY_NAME: &str = "key1";
/// The prefixes of the store keys whose values are always encrypted.
pub const SEALED_PREFIXES: &[&str] = &["/registry/secrets/", "/registry/trireme/keys/"];
/// The Secret through which servers get their `EncryptionConfiguration`.
/// A server that lacks a key must be able to read it.
const SETTINGS_FILES: &str = "/registry/secrets/kube-system/trireme-settings-files";

/// A value is encrypted with an unknown key, or is corrupt.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("no configured encryption key decrypts it")]
pub struct Undecryptable;

/// Encrypts and decrypts the values of the store.
#[derive(Clone)]
pub struct Codec {
    cluster_keys: Vec<Key>,
    providers: EncryptionProviders,
    random: Random,
}

impl Codec {
    /// Creates a codec with the cluster's keys. Without keys and providers, nothing is encrypted.
    pub fn new(keys: &[[u8; 32]], random: Random) -> Self {
        let key = |secret: &[u8; 32]| Key::new(Algorithm::AesGcm, KEY_NAME, secret);
        Self {
            cluster_keys: keys.iter().filter_map(key).collect(),
            providers: EncryptionProviders::default(),
            random,
        }
    }

    /// Adds the rules of an `EncryptionConfiguration`.
    #[must_use]
    pub fn with_providers(self, providers: EncryptionProviders) -> Self {
        Self { providers, ..self }
    }

    /// Returns what to store at `key`: the value, encrypted if its resource is.
    pub fn seal(&self, key: &str, value: &[u8]) -> Bytes {
        self.encrypt(self.writing(key), key, value)
    }

    /// Returns what kube-apiserver would store at `key` with the same `EncryptionConfiguration`.
    pub(crate) fn seal_as_upstream(&self, resource: &GroupResource, key: &str, value: &[u8]) -> Bytes {
        self.encrypt(self.providers.writing(resource), key, value)
    }

    /// Decrypts the value that is stored at `key`. A plain value is returned as it is.
    ///
    /// # Errors
    /// When no key decrypts it.
    pub fn open(&self, key: &[u8], value: &Bytes) -> Result<Bytes, Undecryptable> {
        if !value.starts_with(ENCRYPTED) {
            return Ok(value.clone());
        }
        let mut keys = self.cluster_keys.iter().chain(self.providers.reading());
        let opened = keys.find_map(|candidate| candidate.decrypt(key, value));
        opened.map(Bytes::from).ok_or(Undecryptable)
    }

    /// Encrypts a stored value again, so that it needs none but the first of the cluster's keys.
    /// Returns `None` if that is true already.
    ///
    /// # Errors
    /// When no key decrypts it.
    pub fn reseal(&self, key: &str, value: &Bytes) -> Result<Option<Bytes>, Undecryptable> {
        let mut staying = self.cluster_keys.iter().take(1).chain(self.providers.reading());
        if !is_always_sealed(key) || staying.any(|stays| stays.decrypt(key.as_bytes(), value).is_some()) {
            return Ok(None);
        }
        Ok(Some(self.seal(key, &self.open(key.as_bytes(), value)?)))
    }

    /// Decrypts a value if possible, and otherwise returns it still encrypted.
    /// Such a value counts as one unreadable object, and doesn't fail the read of the whole range.
    pub(crate) fn read(&self, kv: KeyValue) -> Stored {
        let current = (!self.providers.is_empty()).then(|| self.open_current(&kv));
        let is_stale = matches!(current, Some(None));
        let opened = current.flatten().or_else(|| self.open(&kv.key, &kv.value).ok());
        Stored {
            value: opened.unwrap_or(kv.value),
            is_stale,
            key: kv.key,
            mod_revision: kv.mod_revision,
            lease: kv.lease,
        }
    }

    /// Decrypts a value if it is stored as it would be written now.
    fn open_current(&self, kv: &KeyValue) -> Option<Bytes> {
        match self.writing(&String::from_utf8_lossy(&kv.key)) {
            Some(key) => key.decrypt(&kv.key, &kv.value).map(Bytes::from),
            None => (!kv.value.starts_with(ENCRYPTED)).then(|| kv.value.clone()),
        }
    }

    fn writing(&self, key: &str) -> Option<&Key> {
        let cluster_key = || self.cluster_keys.first().filter(|_| is_always_sealed(key));
        let settings_key = cluster_key().filter(|_| key == SETTINGS_FILES);
        settings_key
            .or_else(|| self.configured_key(key))
            .or_else(cluster_key)
    }

    pub(crate) fn is_encrypted(value: &[u8]) -> bool {
        value.starts_with(ENCRYPTED)
    }

    /// Whether the values at or below `key` are Secrets, or are encrypted like them.
    pub(crate) fn is_confidential(&self, key: &str) -> bool {
        is_always_sealed(key) || self.configured_key(key).is_some()
    }

    /// Returns a text that changes whenever the results of [`Self::is_confidential`] may.
    pub(crate) fn confidential(&self) -> String {
        self.providers.choice()
    }

    fn configured_key(&self, key: &str) -> Option<&Key> {
        if self.providers.is_empty() {
            return None;
        }
        // Without a key of the cluster, the server's own keys are encrypted like Secrets.
        if self.cluster_keys.is_empty() && is_always_sealed(key) {
            return self.providers.writing(&GroupResource::new("", "secrets"));
        }
        // Leases stay plain, because the store compares their values to fence a leader's writes.
        let resource = layout::resource_of(key).filter(|of| of.group != "coordination.k8s.io")?;
        self.providers.writing(&resource)
    }

    fn encrypt(&self, with: Option<&Key>, key: &str, value: &[u8]) -> Bytes {
        match with {
            Some(with) => with.encrypt(key.as_bytes(), value, &self.random).into(),
            None => Bytes::copy_from_slice(value),
        }
    }
}

fn is_always_sealed(key: &str) -> bool {
    SEALED_PREFIXES.iter().any(|prefix| key.starts_with(prefix))
}

#[cfg(test)]
mod tests {
    use super::{Codec, EncryptionProviders, PREFIX, SETTINGS_FILES};
    use bytes::Bytes;
    use support::Random;

    const SECRET: &str = "/registry/secrets/a/b";
    const VALUE: &[u8] = br#"{"a":"hello"}"#;

    fn codec(keys: &[[u8; 32]]) -> Codec {
        Codec::new(keys, Random::seeded(1))
    }

    fn opens(codec: &Codec, key: &str, value: &Bytes) -> bool {
        codec
            .open(key.as_bytes(), value)
            .is_ok_and(|opened| opened == VALUE)
    }

    fn providers(resource: &str, first: &str) -> EncryptionProviders {
        let keys = "{keys: [{name: key1, secret: MDEyMzQ1Njc4OWFiY2RlZjAxMjM0NTY3ODlhYmNkZWY=}]}";
        let text = format!(
            "{{apiVersion: apiserver.config.k8s.io/v1, kind: EncryptionConfiguration, \
             resources: [{{resources: ['{resource}'], providers: [{{{first}: {keys}}}]}}]}}"
        );
        EncryptionProviders::parse(&text).expect("valid")
    }

    #[test]
    fn secrets_are_sealed_and_open_only_under_their_own_key() {
        let codec = codec(&[[7; 32]]);
        let sealed = codec.seal(SECRET, VALUE);
        assert!(sealed.starts_with(PREFIX) && !sealed.windows(5).any(|window| window == b"hello"));
        assert!(opens(&codec, SECRET, &sealed));
        assert!(codec.open(b"/registry/secrets/a/c", &sealed).is_err());
        assert_eq!(codec.seal("/registry/configmaps/a/b", VALUE), VALUE);
    }

    #[test]
    fn a_key_is_replaced_in_steps_that_all_can_read() {
        let old = [1; 32];
        let new = [2; 32];
        let opens = |keys: &[[u8; 32]], value: &Bytes| opens(&codec(keys), SECRET, value);
        let sealed = codec(&[old, new]).seal(SECRET, VALUE);
        assert!(opens(&[old], &sealed) && opens(&[new, old], &sealed) && !opens(&[new], &sealed));
        let reseal = |key: &str, value: &Bytes| codec(&[new, old]).reseal(key, value);
        for value in [sealed, Bytes::from_static(VALUE)] {
            let anew = reseal(SECRET, &value).expect("opened").expect("another key's");
            assert!(opens(&[new], &anew) && !opens(&[old], &anew));
            assert_eq!(reseal(SECRET, &anew), Ok(None));
        }
        assert_eq!(reseal("/registry/configmaps/a/b", &"x".into()), Ok(None));
        assert!(reseal(SECRET, &codec(&[[3; 32]]).seal(SECRET, VALUE)).is_err());
    }

    #[test]
    fn a_value_is_stale_unless_it_has_the_key_that_writes_now() {
        let own = codec(&[[7; 32]]);
        // This key has the algorithm and the name of the cluster's own.
        let configured = own.clone().with_providers(providers("*.*", "aesgcm"));
        for key in [SECRET, "/registry/configmaps/a/b"] {
            for (writer, is_stale) in [(&own, true), (&configured, false)] {
                let stored = configured.read(super::KeyValue {
                    key: key.into(),
                    value: writer.seal(key, VALUE),
                    ..Default::default()
                });
                assert_eq!((&stored.value[..], stored.is_stale), (VALUE, is_stale));
            }
        }
    }

    #[test]
    fn providers_encrypt_all_objects_but_leases() {
        for provider in ["aescbc", "aesgcm", "secretbox"] {
            let own = codec(&[[7; 32]]);
            let all = providers("*.*", provider);
            let codec = own.clone().with_providers(all);
            for key in [
                SECRET,
                "/registry/apps/deployments/a/b",
                "/registry/example.com/toys/a",
            ] {
                let sealed = codec.seal(key, VALUE);
                assert!(sealed.starts_with(format!("k8s:enc:{provider}:v1:key1:").as_bytes()));
                assert!(opens(&codec, key, &sealed) && !opens(&own, key, &sealed));
                assert_eq!(codec.reseal(key, &sealed), Ok(None));
            }
            for key in [
                "/registry/coordination.k8s.io/leases/a/b",
                "/registry/trireme/store",
            ] {
                assert_eq!(codec.seal(key, VALUE), VALUE);
            }
            assert!(opens(&codec, SECRET, &own.seal(SECRET, VALUE)));
            assert!(opens(&own, SETTINGS_FILES, &codec.seal(SETTINGS_FILES, VALUE)));
        }
    }

    #[test]
    fn without_a_key_of_the_cluster_its_ca_is_encrypted_like_secrets() {
        let codec = codec(&[]).with_providers(providers("secrets", "aesgcm"));
        let key = "/registry/trireme/keys/front-proxy-ca";
        let sealed = codec.seal(key, VALUE);
        assert!(sealed != VALUE && opens(&codec, key, &sealed));
    }

    #[test]
    fn the_identity_provider_leaves_secrets_to_the_clusters_key() {
        let own = codec(&[[7; 32]]);
        let codec = own.clone().with_providers(providers("secrets", "identity"));
        let sealed = codec.seal(SECRET, VALUE);
        assert!(sealed.starts_with(PREFIX) && opens(&own, SECRET, &sealed));
    }
}
