//! Refuses settings with which the servers could no longer decrypt what is stored.
//!
//! A server's trial can't find this out: it is ready with unreadable values, and its way back is in a Secret.

use crate::desired::files::Contents;
use crate::desired::record::Record;
use crate::desired::settings::Settings;
use anyhow::Context as _;
use apiserver_server::{Codec, EncryptionProviders};
use std::collections::BTreeSet;
use std::path::Path;
use support::Random;
use trireme_config::pki::Pki;
use trireme_host::files;

const SETTING: &str = "encryption-provider-config";
/// Stands for the Secrets that are yet to be written.
const ANY_SECRET: &str = "/registry/secrets/default/new";
/// With AES-CBC, only the start of an object shows that the key was right.
const OBJECT: &[u8] = br#"{"kind":"Secret"}"#;
const KEEP: &str = "Keep the former keys in the file, behind the new one or `identity`, until all objects have been written \
                    again, as by `kubectl get secrets -A -o json | kubectl replace -f -`";
const PREMATURE: &str = "not all servers can read the new key yet. First apply it behind the present one or `identity`, and \
                         then move it to the front";

/// A change that isn't safe.
#[derive(Debug, thiserror::Error)]
#[error("servers: {SETTING} is refused, and the cluster is unchanged: {0}")]
pub(super) struct Refused(String);

fn file(settings: &Settings) -> Option<&Path> {
    settings.values.get(SETTING)?.as_str().map(Path::new)
}

/// Returns the digest of the `EncryptionConfiguration` that the settings name.
fn digest(settings: &Settings) -> Option<&String> {
    settings.files.get(file(settings)?)
}

fn codec(pki: &Path, content: Option<&[u8]>) -> anyhow::Result<Codec> {
    let providers = match content {
        Some(content) => EncryptionProviders::parse(&yaml::decode(content)?).context(SETTING)?,
        None => EncryptionProviders::default(),
    };
    Ok(Codec::new(&Pki::new(pki).encryption_keys()?, Random::from_os()).with_providers(providers))
}

/// Puts the cluster's version of a refused file back, because this server would start with the edited one.
/// That is kept.
pub(super) async fn take_back(record: &Record, present: &Settings) -> anyhow::Result<()> {
    let Some((path, digest)) = file(present).zip(digest(present)) else {
        return Ok(());
    };
    let former = Contents::fetch(&record.admin).await?;
    let former = former.require(path, digest)?;
    if let Some(edited) = files::read_if_present(path)?.filter(|edited| edited != former) {
        let kept = files::with_suffix(path, "rejected");
        files::write(&kept, &edited, files::SECRET)?;
        files::write_theirs(path, former)?;
        eprintln!(
            "{} has the cluster's keys again; your version is {}",
            path.display(),
            kept.display()
        );
    }
    Ok(())
}

/// Checks `wanted`, whose files have `contents`, against the store.
/// Reads it only if the encryption changes on some server.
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
    let mut others: BTreeSet<_> = running.chain([present]).map(digest).collect();
    others.remove(&digest(wanted));
    if others.is_empty() {
        return Ok(());
    }
    let new = codec(pki, digest(wanted).and_then(|digest| contents.get(digest)))?;
    let former = Contents::fetch(&record.admin).await?;
    // The cluster lacks a file that was edited on one server.
    // One that no server could start with has written nothing.
    let old: Vec<_> = others
        .into_iter()
        .filter_map(|digest| match digest {
            Some(digest) => codec(pki, Some(former.get(digest)?)).ok(),
            None => codec(pki, None).ok(),
        })
        .collect();
    // Until its turn, a server goes on with its present keys. After a failed trial, it returns to them.
    let mut loses_key = false;
    let mut is_premature = false;
    let mut compare = |key: &str| {
        let follows =
            |reader: &Codec, writer: &Codec| reader.open(key.as_bytes(), &writer.seal(key, OBJECT)).is_ok();
        loses_key |= !old.iter().all(|old| follows(&new, old));
        is_premature |= !old.iter().all(|old| follows(old, &new));
    };
    compare(ANY_SECRET);
    let mut unreadable = 0;
    let mut example = None;
    let mut visit = |key: &str, value: &bytes::Bytes| {
        if new.open(key.as_bytes(), value).is_err() {
            unreadable += 1;
            example.get_or_insert_with(|| key.to_owned());
        }
        compare(key);
    };
    record.store.visit("/registry/", &mut visit).await?;
    let reason = match example {
        Some(key) => format!("no key would decrypt {unreadable} of the stored values, such as {key}. {KEEP}"),
        None if loses_key => format!("the key with which the servers write now would be gone. {KEEP}"),
        None if is_premature => PREMATURE.to_owned(),
        None => return Ok(()),
    };
    Err(Refused(reason).into())
}
