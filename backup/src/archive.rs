//! The contents of a backup: a compressed tar archive, encrypted with the passphrase.
//!
//! | entry | content | since format |
//! |---|---|---|
//! | `backup.json` | [`About`] | 1 |
//! | `keys/NAME` | the keys that servers share; a restored server issues its own certificates | 1 |
//! | `server.yaml` | the configuration of the server that saved it | 1 |
//! | `agent.yaml` | that of its agent | 2 |
//! | `files.json` | the files that its settings and its schedule name | 2 |
//! | `store.snapshot` | the store, in etcd's snapshot format | 1 |

use crate::migrations::Plan;
use crate::named_files::NamedFiles;
use crate::sealed::{Opener, Sealer};
use anyhow::{Context as _, bail, ensure};
use flate2::Compression;
use flate2::read::GzDecoder;
use flate2::write::GzEncoder;
use jiff::Timestamp;
use kvstore_backup_cli::SnapshotStream;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::fs::File;
use std::io::{BufReader, BufWriter, Read, Seek as _, Write};
use std::path::Path;
use support::Random;
use trireme_formats::identity::Identity;
use trireme_formats::key_files::{EXTERNAL, SHARED, VOUCHED};
use trireme_formats::member::KnownMember;
use trireme_host::files;

const FORMAT: u32 = 2;
/// An entry of a tar archive is padded to a multiple of this size.
const BLOCK: u64 = 512;
const ABOUT: &str = "backup.json";
const STORE: &str = "store.snapshot";
pub const SERVER: &str = "server.yaml";
pub const AGENT: &str = "agent.yaml";
const NAMED: &str = "files.json";
const KEYS: &str = "keys/";
/// The name under which a backup's `files.json` lists the passphrase file of the backup schedule.
pub const SCHEDULE: &str = "backup-schedule";

type Archive = tar::Builder<GzEncoder<Sealer<BufWriter<File>>>>;

/// A backup's metadata.
#[derive(Debug, Default, Serialize, Deserialize)]
pub struct About {
    format: u32,
    /// The release that saved the backup.
    release: String,
    pub time: String,
    /// Whether the backup was saved without a quorum.
    #[serde(default)]
    pub stale: bool,
    /// The store members at the time of the backup.
    #[serde(default)]
    pub members: Vec<KnownMember>,
    /// The `backup.yaml` of the server that saved the backup.
    #[serde(default)]
    pub schedule: Option<Plan>,
    /// The cluster that saved the backup. Without it, only the store tells; see [`super::inspect`].
    #[serde(default)]
    pub identity: Option<Identity>,
}

/// Everything in a backup except the store snapshot.
#[derive(Default)]
pub struct Contents {
    pub about: About,
    /// Contents of the key files, by file name.
    pub keys: BTreeMap<String, String>,
    /// The text of `server.yaml`, or `None` for a server that was configured by hand.
    pub server: Option<String>,
    pub agent: Option<String>,
    pub named: NamedFiles,
}

/// Returns the names of the key files that a backup may contain.
pub fn key_names() -> impl Iterator<Item = &'static str> {
    SHARED.into_iter().chain(EXTERNAL).chain([VOUCHED])
}

impl Contents {
    /// Begins a backup of this release, at this time.
    pub fn begin() -> Self {
        let about = About {
            format: FORMAT,
            release: trireme_host::version::get().to_owned(),
            time: Timestamp::now().strftime("%Y-%m-%dT%H:%M:%SZ").to_string(),
            ..About::default()
        };
        Self {
            about,
            ..Self::default()
        }
    }

    /// Writes the encrypted backup to `out` while its snapshot arrives, and returns the file.
    /// Errors call it `path`.
    pub async fn pack(
        &self,
        snapshot: SnapshotStream,
        out: File,
        path: &Path,
        passphrase: &[u8],
    ) -> anyhow::Result<File> {
        let length = snapshot.length();
        let mut archive = self.begin_archive(length, out, passphrase)?;
        let saved = snapshot.copy_to(archive.get_mut(), path).await?;
        ensure!(
            saved.bytes == length,
            "the store has announced a snapshot of {length} bytes, and sent {}",
            saved.bytes
        );
        end_archive(archive, length)
    }

    /// Like [`Contents::pack`], for a snapshot in memory.
    pub fn pack_bytes(&self, snapshot: &[u8], out: File, passphrase: &[u8]) -> anyhow::Result<File> {
        let length = snapshot.len() as u64;
        let mut archive = self.begin_archive(length, out, passphrase)?;
        archive.get_mut().write_all(snapshot)?;
        end_archive(archive, length)
    }

    /// Writes all that precedes the bytes of a snapshot of `length`.
    fn begin_archive(&self, length: u64, out: File, passphrase: &[u8]) -> anyhow::Result<Archive> {
        let sealer = Sealer::new(BufWriter::new(out), passphrase, &Random::from_os())?;
        let mut archive = tar::Builder::new(GzEncoder::new(sealer, Compression::fast()));
        let mut add = |name: &str, content: &[u8]| append(&mut archive, name, content.len() as u64, content);
        // The metadata goes first, so that a reader which is too old for this format says so, instead of
        // reporting an unknown entry.
        add(ABOUT, &serde_json::to_vec(&self.about)?)?;
        for (name, text) in &self.keys {
            add(&format!("{KEYS}{name}"), text.as_bytes())?;
        }
        for (name, text) in [(SERVER, &self.server), (AGENT, &self.agent)] {
            if let Some(text) = text {
                add(name, text.as_bytes())?;
            }
        }
        add(NAMED, &serde_json::to_vec(&self.named)?)?;
        // The builder can only pull an entry's content from a reader, so it gets the header alone.
        append(&mut archive, STORE, length, std::io::empty())?;
        Ok(archive)
    }

    /// Decrypts a backup, and writes its store snapshot to `snapshot`.
    ///
    /// # Errors
    /// Fails if the backup is corrupt, comes from a newer release, or was encrypted with another passphrase.
    pub fn unpack(file: &Path, passphrase: &[u8], mut snapshot: &File) -> anyhow::Result<Self> {
        Self::extract(open(file, passphrase)?, &mut snapshot)
    }

    /// Like [`Contents::unpack`], for an open file.
    pub fn read(file: impl Read, passphrase: &[u8], snapshot: &mut dyn Write) -> anyhow::Result<Self> {
        let opener = Opener::new(BufReader::new(file), passphrase)?;
        Self::extract(tar::Archive::new(GzDecoder::new(opener)), snapshot)
    }

    /// Reads a new backup back, from the disk if it has been synced.
    pub fn verify(mut file: &File, passphrase: &[u8]) -> anyhow::Result<()> {
        // It is only advice, which a file system may not take.
        let _cached = rustix::fs::fadvise(file, 0, None, rustix::fs::Advice::DontNeed);
        file.rewind()?;
        let read = Self::read(file, passphrase, &mut std::io::sink());
        read.map(drop).context("the new backup can't be read back")
    }

    fn extract(mut archive: tar::Archive<impl Read>, snapshot: &mut dyn Write) -> anyhow::Result<Self> {
        let mut contents = Self::default();
        let mut has_store = false;
        for entry in archive.entries()? {
            let mut entry = entry?;
            let name = entry.path()?.to_string_lossy().into_owned();
            if name == STORE {
                std::io::copy(&mut entry, snapshot)?;
                has_store = true;
            } else {
                contents.take(&name, std::io::read_to_string(entry)?)?;
            }
        }
        ensure!(contents.about.format > 0, "the backup has no manifest");
        ensure!(has_store, "the backup holds no store snapshot");
        Ok(contents)
    }

    /// Like [`Contents::unpack`], but stops at the store snapshot, which is the last entry.
    pub fn peek(file: &Path, passphrase: &[u8]) -> anyhow::Result<Self> {
        let mut archive = open(file, passphrase)?;
        let mut contents = Self::default();
        for entry in archive.entries()? {
            let entry = entry?;
            let name = entry.path()?.to_string_lossy().into_owned();
            if name == STORE {
                break;
            }
            contents.take(&name, std::io::read_to_string(entry)?)?;
        }
        Ok(contents)
    }

    fn take(&mut self, name: &str, text: String) -> anyhow::Result<()> {
        match (name, name.strip_prefix(KEYS)) {
            // Accept only known key names, so that even an authenticated archive can't name an
            // arbitrary path.
            (_, Some(key)) if key_names().any(|known| known == key) => {
                self.keys.insert(key.to_owned(), text);
            }
            (SERVER, _) => self.server = Some(text),
            (AGENT, _) => self.agent = Some(text),
            (NAMED, _) => self.named = serde_json::from_str(&text)?,
            (ABOUT, _) => {
                self.about = serde_json::from_str(&text)?;
                let About { format, release, .. } = &self.about;
                ensure!(
                    *format <= FORMAT,
                    "the backup has format {format}, but this release supports only up to {FORMAT}; use release {release} or later"
                );
            }
            _ => bail!("the backup contains {name}, which this release doesn't know"),
        }
        Ok(())
    }
}

fn open(file: &Path, passphrase: &[u8]) -> anyhow::Result<tar::Archive<impl Read + use<>>> {
    let opening = || Opener::new(BufReader::new(File::open(file)?), passphrase);
    let opener = opening().with_context(|| format!("failed to open {}", file.display()))?;
    Ok(tar::Archive::new(GzDecoder::new(opener)))
}

/// Writes all that follows the bytes of a snapshot of `length`, and returns the file.
fn end_archive(mut archive: Archive, length: u64) -> anyhow::Result<File> {
    let mut padding = std::io::repeat(0).take(length.next_multiple_of(BLOCK) - length);
    std::io::copy(&mut padding, archive.get_mut())?;
    let written = archive.into_inner()?.finish()?.finish()?;
    Ok(written.into_inner().map_err(|error| error.into_error())?)
}

fn append(
    archive: &mut tar::Builder<impl Write>,
    name: &str,
    size: u64,
    content: impl Read,
) -> anyhow::Result<()> {
    let mut header = tar::Header::new_gnu();
    header.set_size(size);
    header.set_mode(files::SECRET);
    Ok(archive.append_data(&mut header, name, content)?)
}
