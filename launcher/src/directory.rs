//! Replaces files in a directory that others may change meanwhile.
//!
//! Under sudo, root writes where the user can put a link in place of any name. So links are followed only
//! before the command starts. Afterwards, the directory is opened once, and all else happens on open files.

use crate::record;
use anyhow::{Context as _, ensure};
use rustix::fs::{AtFlags, Dir, Mode, OFlags, RawMode, mkdirat, openat, renameat, unlinkat};
use rustix::io::Errno;
use std::ffi::{OsStr, OsString};
use std::fs::{File, Metadata, Permissions};
use std::io;
use std::os::unix::fs::{MetadataExt as _, PermissionsExt as _, fchown};
use std::path::{Path, PathBuf};

/// With these flags, opening a pipe or a terminal doesn't wait and has no effect.
const READING: OFlags = OFlags::RDONLY
    .union(OFlags::NONBLOCK)
    .union(OFlags::NOCTTY)
    .union(OFlags::CLOEXEC);

/// A directory as it was when the command started. It needn't exist.
pub struct Directory {
    /// The nearest directory that did exist, and its device and inode.
    nearest: PathBuf,
    identity: (u64, u64),
    missing: PathBuf,
}

/// A name in an open directory.
pub struct Slot {
    directory: File,
    name: OsString,
    /// The regular file that has the name.
    pub old: Option<File>,
    /// The owner of a new file, unless it is this process's user.
    owner: Option<(u32, u32)>,
}

impl Directory {
    pub fn find(path: &Path) -> anyhow::Result<Self> {
        let path = std::path::absolute(path)?;
        let found = path.ancestors().find_map(|nearest| {
            let found = nearest.metadata().ok()?;
            Some(Self {
                nearest: nearest.to_owned(),
                identity: (found.dev(), found.ino()),
                missing: path.strip_prefix(nearest).ok()?.to_owned(),
            })
        });
        found.context("it has no directory")
    }

    /// Returns the directory and the name of a file, or of the file that a link leads to.
    pub fn open_parent(file: &Path) -> anyhow::Result<(Self, OsString)> {
        let file = file.canonicalize().or_else(|_| std::path::absolute(file))?;
        let (directory, name) = file.parent().zip(file.file_name()).context("it names no file")?;
        Ok((Self::find(directory)?, name.to_owned()))
    }

    /// Opens the directory, and creates it if necessary. What a setting creates is private. Under sudo, it
    /// belongs to the owner of the nearest directory.
    pub fn slot(&self, name: &OsStr, is_setting: bool) -> anyhow::Result<Slot> {
        let mut directory = open(&self.nearest)?;
        let found = directory.metadata()?;
        ensure!(
            (found.dev(), found.ino()) == self.identity,
            "its directory was replaced while the command ran"
        );
        let owner = owner_to_keep(&found).filter(|_| is_setting);
        let mode = Mode::from_raw_mode(if is_setting { 0o700 } else { 0o777 });
        for part in &self.missing {
            let is_new = match mkdirat(&directory, part, mode) {
                Err(Errno::EXIST) => false,
                made => made.map(|()| true)?,
            };
            sync(&directory)?;
            let flags = READING | OFlags::DIRECTORY | OFlags::NOFOLLOW;
            let inner = openat(&directory, part, flags, Mode::empty());
            directory = inner.context("failed to open its directory")?.into();
            // A directory with more than `.` and `..` has taken the new one's place.
            if is_new && owner.is_some() && Dir::read_from(&directory)?.nth(2).is_none() {
                give(&directory, owner)?;
            }
        }
        let old = match openat(&directory, name, READING | OFlags::NOFOLLOW, Mode::empty()) {
            Err(Errno::NOENT) => None,
            Err(Errno::LOOP) => anyhow::bail!("it is a link that is new or leads nowhere"),
            opened => Some(File::from(opened?)),
        };
        if let Some(old) = &old {
            ensure!(old.metadata()?.is_file(), "it isn't a regular file");
        }
        Ok(Slot {
            directory,
            name: name.to_owned(),
            old,
            owner,
        })
    }
}

impl Slot {
    /// Replaces the file atomically, if `fill` succeeds. It keeps its mode and its owner. A new one gets `mode`.
    pub fn replace(
        &self,
        mode: u32,
        fill: impl FnOnce(&mut File) -> anyhow::Result<()>,
    ) -> anyhow::Result<()> {
        let old = self.old.as_ref().map(File::metadata).transpose()?;
        let mode = old.as_ref().map_or(mode, Metadata::mode) & 0o777;
        let draft = format!(".trireme-{:08x}", record::random());
        let flags = OFlags::WRONLY | OFlags::CREATE | OFlags::EXCL | OFlags::CLOEXEC;
        let created = openat(
            &self.directory,
            &draft,
            flags,
            Mode::from_raw_mode(mode as RawMode),
        );
        let mut file = File::from(created?);
        let attempt = || {
            fill(&mut file)?;
            give(&file, old.as_ref().map_or(self.owner, owner_to_keep))?;
            if old.is_some() {
                // Some file systems have no modes. On the others, the umask must not change it.
                let _has_no_modes = file.set_permissions(Permissions::from_mode(mode));
            }
            file.sync_all()?;
            renameat(&self.directory, &draft, &self.directory, &self.name)?;
            Ok(sync(&self.directory)?)
        };
        attempt().inspect_err(|_: &anyhow::Error| {
            let _first_error_counts = unlinkat(&self.directory, &draft, AtFlags::empty());
        })
    }
}

/// Opens a file of any type for reading.
pub fn open(path: &Path) -> io::Result<File> {
    Ok(rustix::fs::open(path, READING, Mode::empty())?.into())
}

/// Only root can give a file away.
fn owner_to_keep(found: &Metadata) -> Option<(u32, u32)> {
    let is_root = rustix::process::geteuid().is_root();
    is_root.then(|| (found.uid(), found.gid()))
}

fn give(file: &File, owner: Option<(u32, u32)>) -> io::Result<()> {
    owner.map_or(Ok(()), |(user, group)| fchown(file, Some(user), Some(group)))
}

fn sync(directory: &File) -> io::Result<()> {
    match directory.sync_all() {
        // Some file systems can't sync directories.
        Err(error)
            if matches!(
                error.kind(),
                io::ErrorKind::InvalidInput | io::ErrorKind::Unsupported
            ) =>
        {
            Ok(())
        }
        synced => synced,
    }
}

#[cfg(test)]
mod tests {
    use super::{Directory, OsString};
    use std::fs;
    use std::io::Write as _;
    use std::os::unix::fs::{MetadataExt as _, chown, symlink};

    fn write((directory, name): &(Directory, OsString)) -> anyhow::Result<()> {
        let slot = directory.slot(name, true)?;
        slot.replace(0o600, |file| Ok(file.write_all(b"new")?))
    }

    #[test]
    fn only_a_link_that_was_there_at_the_start_is_followed() {
        for (file, link, target) in [
            ("home/old/config", "home/old", "other"),
            ("home/old/config", "home/old/config", "other/config"),
            ("home/new/config", "home/new", "other"),
        ] {
            let root = tempfile::tempdir().unwrap();
            let path = |name: &str| root.path().join(name);
            for directory in ["home/old", "other"] {
                fs::create_dir_all(path(directory)).unwrap();
                fs::write(path(directory).join("config"), "old").unwrap();
            }
            let found = Directory::open_parent(&path(file)).unwrap();
            let _was_missing = fs::rename(path(link), path("moved"));
            symlink(path(target), path(link)).unwrap();
            assert!(write(&found).is_err(), "{link}");
            assert_eq!(fs::read(path("other/config")).unwrap(), b"old");

            write(&Directory::open_parent(&path(file)).unwrap()).unwrap();
            assert_eq!(fs::read(path("other/config")).unwrap(), b"new");
            assert!(path(link).is_symlink());
        }
    }

    #[test]
    fn as_root_a_new_setting_goes_to_the_user_and_a_link_in_place_of_its_draft_gives_nothing_away() {
        let root = tempfile::tempdir().unwrap();
        let path = |name: &str| root.path().join(name);
        fs::write(path("other"), "").unwrap();
        chown(root.path(), Some(1234), Some(5678)).unwrap();
        let (directory, name) = Directory::open_parent(&path("a/b/config")).unwrap();
        let swap = |_: &mut fs::File| {
            let draft = fs::read_dir(path("a/b"))?.next().unwrap()?.path();
            fs::rename(&draft, path("draft"))?;
            Ok(symlink(path("other"), draft)?)
        };
        directory.slot(&name, true).unwrap().replace(0o600, swap).unwrap();
        let owners = ["a", "a/b", "draft", "other"].map(|name| path(name).metadata().unwrap().uid());
        assert_eq!(owners, [1234, 1234, 1234, 0]);
    }
}
