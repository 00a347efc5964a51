//! `trireme backup save`: writes a cluster's state and keys to one encrypted file.
//!
//! - The file gets its name only when it is complete and synced.
//! - It contains a tar archive: a description (`backup.json`), the store in etcd's snapshot format, the keys that servers
//!   share, and a server's configuration. It contains no certificates, because a restored server issues its own.
//! - Time and place of the last backup are recorded in the cluster.

mod passphrase;
pub mod schedule;
mod sealed;

use super::access::Access;
use super::cli::Save;
use crate::api;
use crate::files;
use crate::pki::{EXTERNAL, SHARED};
use crate::steps::Steps;
use anyhow::{Context as _, bail};
use flate2::Compression;
use flate2::read::GzDecoder;
use flate2::write::GzEncoder;
use jiff::Timestamp;
use k8s_openapi::api::core::v1::ConfigMap;
use kube::api::{Api, Patch, PatchParams};
use kvstore_backup_cli::{ConnectOptions, SaveOptions};
use sealed::{Opener, Sealer};
use serde::{Deserialize, Serialize};
use serde_json::json;
use std::fs::File;
use std::io::{BufReader, BufWriter, Read as _, Write as _};
use std::path::{Path, PathBuf};

pub use passphrase::Passphrase;

const FORMAT: u32 = 1;
const ABOUT: &str = "backup.json";
const STORE: &str = "store.snapshot";
const SERVER: &str = "server.yaml";
const KEYS: &str = "keys/";
/// ConfigMap that records the last backup.
const RECORD: &str = "trireme-last-backup";
const NAMESPACE: &str = "kube-system";

/// The description in a backup.
#[derive(Debug, Serialize, Deserialize)]
pub struct About {
    format: u32,
    /// The release that saved it.
    release: String,
    pub time: String,
}

/// Time and place of the last backup.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct Record {
    pub time: String,
    pub file: String,
}

/// Saves a backup.
///
/// # Errors
/// When no member gives its state, keys are missing, or the file can't be written; an older file stays.
pub async fn save(options: &Save) -> anyhow::Result<()> {
    let passphrase = options.passphrase.read(true)?;
    let access = Access::open(&options.target)?;
    let steps = Steps::begin("saving the cluster:");
    let saved = steps.step(
        "saving its store and keys",
        write(&access, &options.file, &passphrase),
    );
    let bytes = saved.await?;
    let noted = steps.step(
        "recording it in the cluster",
        remember(&access.client, &options.file),
    );
    if let Err(error) = noted.await {
        eprintln!("the backup is complete, but `trireme status` won't show it: {error:#}");
    }
    steps.finish(&format!(
        "the backup is in {} ({} KB)",
        options.file.display(),
        bytes >> 10
    ));
    Ok(())
}

/// Saves a backup to `file`; gives its size in bytes.
///
/// # Errors
/// As [`save`].
pub async fn write(access: &Access, file: &Path, passphrase: &[u8]) -> anyhow::Result<u64> {
    let Some(keys) = &access.keys else {
        bail!(
            "a backup contains the keys of the servers: run this on a server, or name the folder with its keys with --pki"
        );
    };
    if access.stores.is_empty() {
        bail!(
            "the cluster's store is external: back it up with its own tools, and keep a copy of {}",
            keys.display()
        );
    }
    let snapshot = beside(file, "store");
    let result = async {
        fetch(access, keys, &snapshot).await?;
        pack(access, keys, &snapshot, file, passphrase)
    };
    let result = result.await;
    // It isn't sealed.
    match std::fs::remove_file(&snapshot) {
        Err(error) if error.kind() != std::io::ErrorKind::NotFound => {
            return Err(error).with_context(|| format!("removing {}", snapshot.display()));
        }
        _ => {}
    }
    result
}

fn beside(file: &Path, ending: &str) -> PathBuf {
    let mut name = file.as_os_str().to_owned();
    name.push(format!(".{ending}.part"));
    name.into()
}

/// The state of the first member that gives it.
async fn fetch(access: &Access, keys: &Path, to: &Path) -> anyhow::Result<()> {
    let mut last = None;
    for endpoint in &access.stores {
        let options = ConnectOptions {
            endpoint: endpoint.clone(),
            cacert: Some(keys.join("store-ca.crt")),
            identity: Some((
                keys.join("apiserver-store-client.crt"),
                keys.join("apiserver-store-client.key"),
            )),
            ..ConnectOptions::default()
        };
        let client = options.client(&access.env).await?;
        match kvstore_backup_cli::save(client, &SaveOptions { file: to.to_owned() }).await {
            Ok(_) => return Ok(()),
            Err(error) => last = Some(anyhow::Error::new(error).context(format!("store member {endpoint}"))),
        }
    }
    Err(last.unwrap_or_else(|| anyhow::anyhow!("no member of the store is known")))
}

fn pack(
    access: &Access,
    keys: &Path,
    snapshot: &Path,
    file: &Path,
    passphrase: &[u8],
) -> anyhow::Result<u64> {
    let fresh = beside(file, "new");
    let out = files::create_secret(&fresh)?;
    let packed = || -> anyhow::Result<u64> {
        let sealer = Sealer::new(BufWriter::new(out), passphrase, &access.env.random)?;
        let mut archive = tar::Builder::new(GzEncoder::new(sealer, Compression::fast()));
        let about = About {
            format: FORMAT,
            release: env!("CARGO_PKG_VERSION").to_owned(),
            time: Timestamp::now().strftime("%Y-%m-%dT%H:%M:%SZ").to_string(),
        };
        append(&mut archive, ABOUT, &serde_json::to_vec(&about)?)?;
        for name in SHARED.iter().chain(&EXTERNAL) {
            let path = keys.join(name);
            if path.exists() {
                append(
                    &mut archive,
                    &format!("{KEYS}{name}"),
                    files::read(&path)?.as_bytes(),
                )?;
            }
        }
        let server = keys.join(SERVER);
        if server.exists() {
            append(&mut archive, SERVER, files::read(&server)?.as_bytes())?;
        }
        archive.append_path_with_name(snapshot, STORE)?;
        let written = archive.into_inner()?.finish()?.finish()?;
        let written = written.into_inner().map_err(|error| error.into_error())?;
        written.sync_all()?;
        std::fs::rename(&fresh, file)?;
        Ok(written.metadata()?.len())
    };
    let packed = packed().with_context(|| format!("writing {}", file.display()));
    if packed.is_err() {
        // The file may not exist.
        let _absent = std::fs::remove_file(&fresh);
    }
    packed
}

fn append(archive: &mut tar::Builder<impl std::io::Write>, name: &str, content: &[u8]) -> anyhow::Result<()> {
    let mut header = tar::Header::new_gnu();
    header.set_size(content.len() as u64);
    header.set_mode(files::SECRET);
    Ok(archive.append_data(&mut header, name, content)?)
}

/// The contents of a backup.
pub struct Unpacked {
    pub about: About,
    /// Configuration of the server that saved it. `None` for a server that was configured by hand.
    pub server: Option<String>,
    /// The store, in etcd's snapshot format.
    pub snapshot: PathBuf,
}

/// Decrypts a backup and unpacks it into the folder `keys`.
///
/// # Errors
/// When it is damaged, of a newer release, or sealed under another passphrase.
pub fn unpack(file: &Path, passphrase: &[u8], keys: &Path) -> anyhow::Result<Unpacked> {
    let sealed = File::open(file).with_context(|| format!("opening {}", file.display()))?;
    let opener = Opener::new(BufReader::new(sealed), passphrase)
        .with_context(|| format!("opening {}", file.display()))?;
    let mut archive = tar::Archive::new(GzDecoder::new(opener));
    let (mut about, mut server, mut snapshot) = (None, None, None);
    files::private_folder(keys)?;
    for entry in archive.entries()? {
        let mut entry = entry?;
        let name = entry.path()?.to_string_lossy().into_owned();
        if name == STORE {
            let path = keys.join(STORE);
            let mut out = files::create_secret(&path)?;
            std::io::copy(&mut entry, &mut out)?;
            out.flush()?;
            snapshot = Some(path);
            continue;
        }
        let mut text = String::new();
        entry.read_to_string(&mut text)?;
        match name.strip_prefix(KEYS) {
            // Accept only plain file names, although the archive is our own.
            Some(key) if SHARED.contains(&key) || EXTERNAL.contains(&key) => {
                let public = key.ends_with(".crt") || key.ends_with(".pub");
                let mode = if public { files::PUBLIC } else { files::SECRET };
                files::write(&keys.join(key), text.as_bytes(), mode)?;
            }
            _ if name == SERVER => server = Some(text),
            _ if name == ABOUT => {
                let found: About = serde_json::from_str(&text)?;
                if found.format > FORMAT {
                    bail!(
                        "it has format {}, but this release knows {FORMAT}; use release {} or later",
                        found.format,
                        found.release
                    );
                }
                about = Some(found);
            }
            _ => bail!("it contains {name}, which this release doesn't know"),
        }
    }
    Ok(Unpacked {
        about: about.context("it doesn't describe itself")?,
        server,
        snapshot: snapshot.context("it holds no store")?,
    })
}

/// When the cluster was last saved.
///
/// # Errors
/// When the API server refuses.
pub async fn last(client: &kube::Client) -> anyhow::Result<Option<Record>> {
    let maps: Api<ConfigMap> = Api::namespaced(client.clone(), NAMESPACE);
    let map = api::bounded(maps.get_opt(RECORD)).await?;
    let data = map.and_then(|map| map.data).unwrap_or_default();
    let text = |key: &str| data.get(key).cloned();
    Ok(text("time")
        .zip(text("file"))
        .map(|(time, file)| Record { time, file }))
}

/// # Errors
/// When the API server refuses.
pub async fn remember(client: &kube::Client, file: &Path) -> anyhow::Result<()> {
    let maps: Api<ConfigMap> = Api::namespaced(client.clone(), NAMESPACE);
    let time = Timestamp::now().strftime("%Y-%m-%dT%H:%M:%SZ").to_string();
    let map = json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": RECORD}, "data": {"time": time, "file": file.display().to_string()}});
    let patch = PatchParams::apply("trireme").force();
    api::bounded(maps.patch(RECORD, &patch, &Patch::Apply(map)))
        .await
        .map(drop)
}
