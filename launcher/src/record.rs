//! A sandbox's directory, `$XDG_STATE_HOME/trireme/enclosures/NAME`, and the record in it.
//!
//! A sandbox is a container, or a user's own namespaces. Sandboxes are created, opened and closed under an
//! exclusive lock on their parent directory. Each command has a shared lock on its sandbox's directory.

use crate::engine::Engine;
use anyhow::{Context as _, ensure};
use disk::Checkpoint;
use serde::{Deserialize, Serialize};
use std::fs::{self, File};
use std::hash::{BuildHasher as _, RandomState};
use std::io;
use std::os::unix::fs::{DirBuilderExt as _, MetadataExt as _};
use std::path::{Path, PathBuf};

/// In a sandbox, this variable has the address at which the user reaches the API.
pub const INSIDE: &str = "TRIREME_ENCLOSURE";
const FORMAT: u32 = 1;
const RECORD: &str = "enclosure.json";
const LOG: &str = "enclosure.log";
/// The directory that is [`STATE_INSIDE`] in a user namespace. A container has a volume instead.
pub const STATE: &str = "state";
pub const STATE_INSIDE: &str = "/var/lib/trireme";
/// Has a directory for each command that runs in a container. It is relative to the container's root.
pub(crate) const JOBS: &str = "run/trireme-client";
/// The directory of the two sockets that lead into a user namespace.
pub const SOCKETS: &str = "sockets";
pub const SUPERVISOR: &str = "keeper";
pub const HOLDER: &str = "holder";
/// The directory with a file for each forwarded port of a container.
pub(crate) const PORTS: &str = "ports";
/// A deleted cluster leaves only this file and [`SHARED_IMAGES`] in [`STATE`].
pub(crate) const SLOTS_LOCK: &str = "slots.lock";
/// The directory in which the nodes share their pulled images.
pub const SHARED_IMAGES: &str = ".images";

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Kind {
    Namespaces,
    Container(Engine),
}

impl Kind {
    /// The value of `--driver`.
    pub fn driver(self) -> &'static str {
        match self {
            Self::Namespaces => "none",
            Self::Container(engine) => engine.program(),
        }
    }
}

#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct Record {
    version: u32,
    pub kind: Kind,
    /// A random part of the names of the container and its volume, so that they can't be someone else's.
    pub(crate) id: u32,
    /// The port of the API on 127.0.0.1, or 0 before the first start.
    pub api_port: u16,
    /// The image that the user has chosen for the container.
    pub(crate) image: Option<String>,
    /// The directories of this machine that the container sees. Without any, commands get copies of their files.
    pub(crate) shared: Vec<PathBuf>,
    /// The ids that the user and their group have in those directories, as the container sees them.
    #[serde(default)]
    pub(crate) owner: Option<(u32, u32)>,
}

#[derive(Debug, Clone)]
pub struct Sandbox {
    pub name: String,
    pub directory: PathBuf,
    pub record: Record,
}

impl Sandbox {
    /// Returns this user's sandbox of that name. From inside a sandbox, there is none.
    pub fn find(name: &str) -> anyhow::Result<Option<Self>> {
        let Some(root) = root().ok().filter(|_| is_name(name) && !is_inside()) else {
            return Ok(None);
        };
        let directory = root.join(name);
        if !is_own(&directory) {
            return Ok(None);
        }
        let Some(record) = file(&directory).load()? else {
            return Ok(None);
        };
        ensure!(
            record.version == FORMAT,
            "{} has a format that this release doesn't know; use the release that wrote it",
            directory.join(RECORD).display()
        );
        let name = name.to_owned();
        Ok(Some(Self {
            name,
            directory,
            record,
        }))
    }

    pub fn names() -> anyhow::Result<Vec<String>> {
        let Some(root) = root().ok().filter(|root| is_own(root)) else {
            return Ok(Vec::new());
        };
        let entries = entries(&root)?;
        let names = entries.iter().filter_map(|entry| entry.file_name()?.to_str());
        Ok(names
            // A damaged record must show in a listing.
            .filter(|name| !matches!(Self::find(name), Ok(None)))
            .map(str::to_owned)
            .collect())
    }

    /// Returns the sandbox, and whether it is new. If it doesn't exist, creates one of the kind `new`.
    pub fn find_or_create(name: &str, new: Option<Kind>) -> anyhow::Result<(Self, bool)> {
        if let Some(found) = Self::find(name)? {
            return Ok((found, false));
        }
        let kind = new.with_context(|| format!("no cluster `{name}`"))?;
        ensure!(is_name(name), "invalid profile `{name}`: use a-z, 0-9 and `-`");
        let sandbox = Self {
            name: name.to_owned(),
            directory: root()?.join(name),
            record: Record {
                version: FORMAT,
                kind,
                id: random(),
                api_port: 0,
                image: None,
                shared: Vec::new(),
                owner: None,
            },
        };
        private_directory(&sandbox.directory)?;
        ensure!(
            is_own(&sandbox.directory),
            "{} belongs to another user",
            sandbox.directory.display()
        );
        sandbox.save()?;
        Ok((sandbox, true))
    }

    pub fn save(&self) -> anyhow::Result<()> {
        Ok(file(&self.directory).save(&self.record)?)
    }

    /// Removes the files of a closed sandbox that has no cluster. Other files stay.
    pub fn forget(&self) -> anyhow::Result<()> {
        let [state, sockets, ports] = [STATE, SOCKETS, PORTS].map(|name| self.directory.join(name));
        // Only a user namespace has its state here, and so only Linux.
        #[cfg(target_os = "linux")]
        disk::remove_tree(&state.join(SHARED_IMAGES)).context("failed to remove the shared images")?;
        let named = [
            state.join(SLOTS_LOCK),
            sockets.join(SUPERVISOR),
            sockets.join(HOLDER),
            self.log(),
            self.directory.join(RECORD),
        ];
        for path in entries(&ports)?.into_iter().chain(named) {
            disk::remove_file(&path).with_context(|| format!("failed to remove {}", path.display()))?;
        }
        for directory in [&state, &sockets, &ports, &self.directory] {
            let _has_other_files = fs::remove_dir(directory);
        }
        Ok(())
    }

    pub fn log(&self) -> PathBuf {
        self.directory.join(LOG)
    }

    /// Takes a command's shared lock. The last command can make it exclusive.
    pub fn enter(&self) -> anyhow::Result<File> {
        lock(&self.directory, File::lock_shared)
    }
}

pub fn is_inside() -> bool {
    std::env::var_os(INSIDE).is_some()
}

/// Waits until no other command creates, opens or closes a sandbox. The turn ends with the file.
pub fn take_turn() -> anyhow::Result<File> {
    let root = root()?;
    private_directory(&root)?;
    lock(&root, File::lock)
}

/// Returns the directory for the clusters that are the user's own: `$XDG_STATE_HOME/trireme`.
pub fn user_state() -> anyhow::Result<PathBuf> {
    let absolute = |name| Some(PathBuf::from(std::env::var_os(name)?)).filter(|path| path.is_absolute());
    let home = absolute("XDG_STATE_HOME").or_else(|| Some(absolute("HOME")?.join(".local/state")));
    let home = home.context("neither XDG_STATE_HOME nor HOME is an absolute path")?;
    let state = home.join("trireme");
    // With `sudo --preserve-env`, root has the user's variables, but means its own clusters.
    ensure!(
        !state.exists() || is_own(&state),
        "{} belongs to another user",
        state.display()
    );
    Ok(state)
}

/// The standard library seeds its hashers from the operating system.
pub(crate) fn random() -> u32 {
    RandomState::new().hash_one(std::process::id()) as u32
}

/// Returns the sorted entries of a directory. A missing one has none.
pub(crate) fn entries(directory: &Path) -> anyhow::Result<Vec<PathBuf>> {
    let listed: io::Result<Vec<_>> = match fs::read_dir(directory) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(Vec::new()),
        opened => opened.and_then(|entries| entries.map(|entry| Ok(entry?.path())).collect()),
    };
    let mut paths = listed.with_context(|| format!("failed to list {}", directory.display()))?;
    paths.sort();
    Ok(paths)
}

pub(crate) fn private_directory(path: &Path) -> anyhow::Result<()> {
    let new: Vec<_> = path
        .ancestors()
        .take_while(|above| above.is_absolute() && !above.exists())
        .collect();
    let created = fs::DirBuilder::new().recursive(true).mode(0o700).create(path);
    created
        .and_then(|()| new.into_iter().try_for_each(disk::sync_parent))
        .with_context(|| format!("failed to create {}", path.display()))
}

fn lock(directory: &Path, lock: fn(&File) -> io::Result<()>) -> anyhow::Result<File> {
    let locked = File::open(directory).and_then(|file| lock(&file).map(|()| file));
    locked.with_context(|| format!("failed to lock {}", directory.display()))
}

/// Whether this is a label of RFC 1123. The crate `kuberules` would bring all types of Kubernetes with it.
fn is_name(name: &str) -> bool {
    (1..=63).contains(&name.len())
        && name.trim_matches('-') == name
        && name
            .bytes()
            .all(|byte| matches!(byte, b'a'..=b'z' | b'0'..=b'9' | b'-'))
}

fn file(directory: &Path) -> Checkpoint<Record> {
    let remedy = "restore it, or move its directory away to give the cluster up";
    Checkpoint::new(directory.join(RECORD), remedy)
}

fn is_own(path: &Path) -> bool {
    fs::metadata(path).is_ok_and(|found| found.uid() == rustix::process::geteuid().as_raw())
}

/// The directory of all sandboxes of this user.
fn root() -> anyhow::Result<PathBuf> {
    Ok(user_state()?.join("enclosures"))
}
