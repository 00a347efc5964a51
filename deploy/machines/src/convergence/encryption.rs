//! Refuses settings with which the servers could no longer decrypt what is stored.
//!
//! A server's trial can't find this out: it is ready with unreadable values, and its way back is in a Secret.

use crate::desired::files::Contents;
use crate::desired::record::Record;
use crate::desired::settings::Settings;
use anyhow::{Context as _, ensure};
use apiserver_server::{Codec, EncryptionProviders};
use std::path::Path;
use support::Random;
use trireme_config::pki::Pki;

const SETTING: &str = "encryption-provider-config";
/// Stands for the Secrets that are yet to be written.
const ANY_SECRET: &str = "/registry/secrets/default/new";
/// With AES-CBC, only the start of an object shows that the key was right.
const OBJECT: &[u8] = br#"{"kind":"Secret"}"#;

/// Returns the digest of the `EncryptionConfiguration` that the settings name.
fn digest(settings: &Settings) -> Option<&String> {
    settings
        .files
        .get(Path::new(settings.values.get(SETTING)?.as_str()?))
}

fn codec(pki: &Path, content: Option<&[u8]>) -> anyhow::Result<Codec> {
    let providers = match content {
        Some(content) => EncryptionProviders::parse(&yaml::decode(content)?).context(SETTING)?,
        None => EncryptionProviders::default(),
    };
    Ok(Codec::new(&Pki::new(pki).encryption_keys()?, Random::from_os()).with_providers(providers))
}

/// Checks `wanted`, whose files have `contents`, against the store. Reads it only if the encryption changes on some server.
pub(super) async fn check(
    record: &Record,
    pki: &Path,
    present: &Settings,
    wanted: &Settings,
    contents: &Contents,
) -> anyhow::Result<()> {
    let servers = record.servers().await?;
    let running = servers
        .iter()
        .filter_map(|server| server.report.as_ref()?.running.as_ref());
    if running
        .chain([present])
        .all(|settings| digest(settings) == digest(wanted))
    {
        return Ok(());
    }
    let new = codec(pki, digest(wanted).and_then(|digest| contents.get(digest)))?;
    let former = Contents::fetch(&record.admin).await?;
    // A present file that no server could start with has written nothing.
    let old = codec(pki, digest(present).and_then(|digest| former.get(digest))).ok();
    // Until its turn, a server goes on writing with its present key.
    let is_written_readably =
        |key: &str| (old.as_ref()).is_none_or(|old| new.open(key.as_bytes(), &old.seal(key, OBJECT)).is_ok());
    let (mut unreadable, mut example, mut keeps_writing_key) = (0, None, is_written_readably(ANY_SECRET));
    let mut visit = |key: &str, value: &bytes::Bytes| {
        if new.open(key.as_bytes(), value).is_err() {
            unreadable += 1;
            example.get_or_insert_with(|| key.to_owned());
        }
        keeps_writing_key = keeps_writing_key && is_written_readably(key);
    };
    record.notes.visit("/registry/", &mut visit).await?;
    let remedy = "Keep the former keys in the file, behind the new one or `identity`, until all objects have been written again";
    ensure!(
        example.is_none(),
        "servers: {SETTING}: no key would decrypt {unreadable} of the stored values, such as {}; nothing was changed. {remedy}",
        example.unwrap_or_default()
    );
    ensure!(
        keeps_writing_key,
        "servers: {SETTING}: the key with which the servers write now would be gone; nothing was changed. {remedy}"
    );
    Ok(())
}
