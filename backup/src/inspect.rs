//! Reads a backup's store as a restored API server would, and changes nothing.

use crate::archive::Contents;
use crate::settings::{self, Settings};
use anyhow::Context as _;
use apiserver_server::{Codec, EncryptionProviders, RevocationList};
use bytes::Bytes;
use std::collections::BTreeMap;
use std::fs::File;
use std::path::PathBuf;
use support::Random;
use trireme_formats::identity::{self, Identity};
use trireme_formats::key_files::{ENCRYPTION_KEY, SHARED, parse_encryption_keys};

/// The API servers' record of their store: a format, and then the store's id.
pub const STORE: &str = "/registry/trireme/store";
const SUMMARY: [&str; 5] = ["nodes", "namespaces", "pods", "secrets", "persistentvolumes"];

/// What a backup's store holds.
#[derive(Debug)]
pub struct Inventory {
    pub identity: Identity,
    /// The id of the store that was saved.
    pub store: Option<u64>,
    /// The number of readable values, by the part of their key after `/registry/`.
    pub counts: BTreeMap<String, usize>,
    pub unreadable: Option<Unreadable>,
}

/// Values that a restored cluster couldn't read.
#[derive(Debug, Clone, thiserror::Error)]
#[error("{count} of the backup's values are damaged, or no key decrypts them, such as {example}")]
pub struct Unreadable {
    pub count: usize,
    example: String,
}

/// Decrypts every value of `snapshot` with the keys in `contents`.
///
/// # Errors
/// Fails if the snapshot is damaged, a key is missing, or a value is [`Unreadable`].
pub fn inspect(contents: &Contents, snapshot: &File) -> anyhow::Result<Inventory> {
    let path = providers_path(contents)?;
    let mut files = contents.named.contents();
    let providers = files.find_map(|(other, content)| (Some(other) == path.as_deref()).then_some(content));
    let inventory = Inventory::take(snapshot, &codec(contents, providers.as_deref())?)?;
    match inventory.unreadable {
        Some(unreadable) => Err(unreadable.into()),
        None => Ok(inventory),
    }
}

/// Returns the path of the `EncryptionConfiguration` of the server that saved the backup.
pub fn providers_path(contents: &Contents) -> anyhow::Result<Option<PathBuf>> {
    let Some(text) = &contents.server else {
        return Ok(None);
    };
    let server: serde_json::Value = yaml::from_slice(text.as_bytes())?;
    Ok(server["encryption-provider-config"].as_str().map(PathBuf::from))
}

/// Returns the codec of a server with the backup's keys and this `EncryptionConfiguration`.
pub fn codec(contents: &Contents, providers: Option<&[u8]>) -> anyhow::Result<Codec> {
    let key = |name: &str| (contents.keys.get(name)).with_context(|| format!("the backup lacks {name}"));
    SHARED.into_iter().try_for_each(|name| key(name).map(drop))?;
    let providers = match providers {
        Some(content) => EncryptionProviders::parse(&yaml::decode(content)?)?,
        None => EncryptionProviders::default(),
    };
    let keys = parse_encryption_keys(key(ENCRYPTION_KEY)?)?;
    Ok(Codec::new(&keys, Random::from_os()).with_providers(providers))
}

/// Passes each current key of a snapshot to `visit`, with its stored value.
pub fn scan(snapshot: &File, visit: &mut dyn FnMut(&str, &Bytes)) -> anyhow::Result<()> {
    let empty = rustix::fs::memfd_create("snapshot", rustix::fs::MemfdFlags::CLOEXEC)?;
    let scanned = kvstore_backup_cli::rewrite(snapshot.try_clone()?, &empty.into(), 0, |key, value| {
        visit(&String::from_utf8_lossy(&key), &value);
        None
    });
    scanned.context("failed to read the backup's store")
}

impl Inventory {
    pub fn take(snapshot: &File, codec: &Codec) -> anyhow::Result<Self> {
        let mut counts = BTreeMap::<String, usize>::new();
        let mut unreadable: Option<Unreadable> = None;
        let (mut record, mut namespace, mut store) = (None, None, None);
        scan(snapshot, &mut |key, value| {
            let Some((resource, _)) = key
                .strip_prefix("/registry/")
                .and_then(|rest| rest.split_once('/'))
            else {
                return;
            };
            let Some(plain) = read(codec, key, value) else {
                let example = key.to_owned();
                unreadable.get_or_insert(Unreadable { count: 0, example }).count += 1;
                return;
            };
            *counts.entry(resource.to_owned()).or_default() += 1;
            match key {
                identity::KEY => record = Some(plain),
                identity::NAMESPACE_KEY => namespace = Some(plain),
                STORE => store = store_id(&plain),
                _ => {}
            }
        })?;
        match (
            Identity::from_stored(record.as_deref(), namespace.as_deref()),
            unreadable,
        ) {
            (Err(_), Some(unreadable)) => Err(unreadable.into()),
            (identity, unreadable) => Ok(Self {
                identity: identity?,
                store,
                counts,
                unreadable,
            }),
        }
    }

    /// Describes the numbers of the most telling objects.
    pub fn summary(&self) -> String {
        let count = |resource| format!("{resource}: {}", self.counts.get(resource).unwrap_or(&0));
        SUMMARY.map(count).join(", ")
    }
}

/// Decrypts a value. The records that a restore carries over must also be valid.
fn read(codec: &Codec, key: &str, value: &Bytes) -> Option<Bytes> {
    let is_valid = match key {
        RevocationList::KEY => serde_json::from_slice::<RevocationList>(value).is_ok(),
        settings::KEY => Settings::open(codec, value).is_ok(),
        _ => true,
    };
    codec.open(key.as_bytes(), value).ok().filter(|_| is_valid)
}

/// Parses the value at [`STORE`].
pub fn store_id(record: &[u8]) -> Option<u64> {
    u64::from_str_radix(str::from_utf8(record).ok()?.split_whitespace().nth(1)?, 16).ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_record_that_decrypts_but_does_not_parse_is_unreadable() {
        let codec = Codec::new(&[[7; 32]], Random::from_os());
        let schedule = Settings::by_default(None, jiff::Timestamp::UNIX_EPOCH);
        for (key, valid) in [
            (
                RevocationList::KEY,
                serde_json::to_vec(&RevocationList::default()),
            ),
            (settings::KEY, serde_json::to_vec(&schedule)),
        ] {
            let is_readable = |plain: &[u8]| read(&codec, key, &codec.seal(key, plain)).is_some();
            assert!(is_readable(&valid.unwrap()), "{key}");
            assert!(!is_readable(b"{}") && !is_readable(b""), "{key}");
        }
    }
}
