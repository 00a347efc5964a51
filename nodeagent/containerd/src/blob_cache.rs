//! A directory of blobs that several containerds share through hard links. All functions block.
//!
//! Invariants:
//! - A file's name is its SHA-256 digest. containerd has checked that before the file is published.
//! - Any file of the cache may go at any time, and so may a link that containerd doesn't use.
//! - No symbolic link in or to the cache is followed, and no mount is entered. They could lead to another
//!   store's blobs, which have the same names. Hard links can't reach another mount anyway.
//!
//! Root's local clusters share one cache. A rootless cluster or a container has its own. To move the cache to
//! another disk, mount that at `/var/lib/trireme`.

use digest_io::IoWrapper;
use rustix::fs::OFlags;
use rustix::io::Errno;
use sha2::{Digest as _, Sha256};
use std::collections::BTreeSet;
use std::ffi::OsString;
use std::fs::{self, DirBuilder, File};
use std::io::{self, ErrorKind};
use std::os::unix::fs::{DirBuilderExt as _, FileExt as _, MetadataExt as _, OpenOptionsExt as _};
use std::path::{Path, PathBuf};

/// The most that blobs take which no node has. It holds the images of a few applications.
const MAX_UNUSED_BYTES: u64 = 5 << 30;

pub(crate) type Names = BTreeSet<OsString>;

/// Which blobs are checked against their digests.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Scope {
    /// Indexes, manifests and configurations. containerd trusts these, but checks layers as it unpacks them.
    Documents,
    All,
}

pub(crate) struct BlobCache {
    directory: PathBuf,
    shared: PathBuf,
    locks: PathBuf,
    own: PathBuf,
    downloads: PathBuf,
}

impl BlobCache {
    /// `root` is containerd's, and must be on the same mount as `directory`.
    pub fn new(directory: &Path, root: &Path) -> Self {
        let content = root.join("io.containerd.content.v1.content");
        Self {
            directory: directory.to_owned(),
            shared: directory.join("sha256"),
            locks: directory.join("locks"),
            own: content.join("blobs/sha256"),
            downloads: content.join("ingest"),
        }
    }

    /// Opens the lock file of an image. Images share 4,096 of them.
    pub fn lock_file(&self, image: &str) -> io::Result<File> {
        self.refuse_detours()?;
        create_directory(&self.locks)?;
        let path = self.locks.join(&hex::encode(Sha256::digest(image))[..3]);
        let mut options = File::options();
        options.read(true).write(true).create(true).truncate(false);
        options
            .custom_flags(OFlags::NOFOLLOW.bits().cast_signed())
            .open(path)
    }

    /// Links all shared blobs into containerd's directory, and returns all that are there now.
    pub fn offer(&self) -> io::Result<Names> {
        self.refuse_detours()?;
        let mut own = names(&self.own)?;
        let mut shared = names(&self.shared)?;
        link(shared.difference(&own), &self.shared, &self.own)?;
        own.append(&mut shared);
        Ok(own)
    }

    /// Shares the blobs that containerd has got since it had those of `before`.
    pub fn publish(&self, before: &Names) -> io::Result<()> {
        self.refuse_detours()?;
        link(names(&self.own)?.difference(before), &self.own, &self.shared)
    }

    /// The size of containerd's unfinished downloads.
    pub fn downloaded_bytes(&self) -> u64 {
        let entries = fs::read_dir(&self.downloads).into_iter().flatten().flatten();
        let files = entries.filter_map(|entry| entry.path().join("data").metadata().ok());
        files.map(|file| file.len()).sum()
    }

    /// Removes damaged blobs from the cache. Returns those that are damaged in containerd's directory.
    pub fn audit(&self, scope: Scope) -> io::Result<Names> {
        self.refuse_detours()?;
        let mut intact = BTreeSet::new();
        for name in damaged(&self.shared, scope, &mut intact)? {
            tracing::warn!(blob = %name.display(), "removing a damaged blob from the shared images");
            remove(&self.shared.join(name))?;
        }
        damaged(&self.own, scope, &mut intact)
    }

    pub fn remove_own(&self, name: &OsString) -> io::Result<()> {
        remove(&self.own.join(name))
    }

    /// Limits the blobs that no node has, also to a tenth of the disk's free space.
    pub fn trim(&self) -> io::Result<()> {
        self.refuse_detours()?;
        create_directory(&self.shared)?;
        let space = rustix::fs::statvfs(&self.shared)?;
        self.trim_to(MAX_UNUSED_BYTES.min(space.f_bavail * space.f_frsize / 10))
    }

    fn refuse_detours(&self) -> io::Result<()> {
        for path in [&self.directory, &self.shared, &self.locks] {
            let is_link = unless_gone(path.symlink_metadata())?.is_some_and(|found| found.is_symlink());
            if is_link || disk::is_mount_point(path)? {
                return Err(io::Error::other(format!(
                    "{} is a link or a mount point",
                    path.display()
                )));
            }
        }
        Ok(())
    }

    /// Keeps the latest downloads that fit.
    fn trim_to(&self, mut room_bytes: u64) -> io::Result<()> {
        let mut unused = Vec::new();
        for name in names(&self.shared)? {
            let path = self.shared.join(name);
            if let Some(file) = unless_gone(path.metadata())?.filter(|file| file.nlink() == 1) {
                unused.push((file.modified()?, file.len(), path));
            }
        }
        unused.sort();
        for (_, bytes, path) in unused.into_iter().rev() {
            match room_bytes.checked_sub(bytes) {
                Some(left) => room_bytes = left,
                None => remove(&path)?,
            }
        }
        Ok(())
    }
}

/// `intact` has the blobs that were read already, each with its inode.
fn damaged(directory: &Path, scope: Scope, intact: &mut BTreeSet<(OsString, u64)>) -> io::Result<Names> {
    let mut found = Names::new();
    for name in names(directory)? {
        let Some(mut file) = unless_gone(File::open(directory.join(&name)))? else {
            continue;
        };
        let key = (name.clone(), file.metadata()?.ino());
        if intact.contains(&key) {
            continue;
        }
        let mut first = *b"{";
        let mut hasher = IoWrapper(Sha256::new());
        let read = file.read_at(&mut first, 0);
        if read.is_ok() && scope == Scope::Documents && first != *b"{" {
            continue;
        }
        match io::copy(&mut file, &mut hasher) {
            Ok(_) if name == hex::encode(hasher.0.finalize()).as_str() => intact.insert(key),
            Err(error) if Errno::from_io_error(&error) != Some(Errno::IO) => return Err(error),
            _ => found.insert(name),
        };
    }
    Ok(found)
}

fn link<'a>(names: impl Iterator<Item = &'a OsString>, from: &Path, to: &Path) -> io::Result<()> {
    create_directory(to)?;
    for name in names {
        match fs::hard_link(from.join(name), to.join(name)) {
            Err(error) if matches!(error.kind(), ErrorKind::AlreadyExists | ErrorKind::NotFound) => {}
            linked => linked?,
        }
    }
    Ok(())
}

/// Lists the blobs in a directory, without other files.
fn names(directory: &Path) -> io::Result<Names> {
    let mut names = Names::new();
    for entry in unless_gone(fs::read_dir(directory))?.into_iter().flatten() {
        let entry = entry?;
        let name = entry.file_name();
        let is_digest = name.len() == 64 && name.as_encoded_bytes().iter().all(u8::is_ascii_hexdigit);
        if is_digest && unless_gone(entry.file_type())?.is_some_and(|kind| kind.is_file()) {
            names.insert(name);
        }
    }
    Ok(names)
}

/// Only the owner may read it, because images can be private.
fn create_directory(path: &Path) -> io::Result<()> {
    DirBuilder::new().recursive(true).mode(0o700).create(path)
}

fn remove(path: &Path) -> io::Result<()> {
    unless_gone(fs::remove_file(path)).map(drop)
}

fn unless_gone<T>(result: io::Result<T>) -> io::Result<Option<T>> {
    match result {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(None),
        result => result.map(Some),
    }
}

#[cfg(test)]
mod tests {
    use super::{BlobCache, File, Names, OsString, Path, Scope, Sha256, fs, names};
    use sha2::Digest as _;
    use std::os::unix::fs::symlink;
    use std::time::{Duration, UNIX_EPOCH};

    fn node(directory: &Path, name: &str) -> BlobCache {
        BlobCache::new(&directory.join("cache"), &directory.join(name))
    }

    fn download(node: &BlobCache, content: &str) -> OsString {
        let before = node.offer().unwrap();
        let name = hex::encode(Sha256::digest(content));
        fs::write(node.own.join(&name), content).unwrap();
        node.publish(&before).unwrap();
        name.into()
    }

    #[test]
    fn a_damaged_blob_leaves_the_cache_and_each_node_finds_its_own_link() {
        let directory = tempfile::tempdir().unwrap();
        let [first, second] = ["1", "2"].map(|name| node(directory.path(), name));
        let [document, layer, intact] = ["{}", "layer", "intact"].map(|content| download(&first, content));
        assert_eq!(second.offer().unwrap().len(), 3);
        fs::write(first.shared.join(&document), "{ }").unwrap();
        fs::write(first.shared.join(&layer), "lay").unwrap();
        assert_eq!(
            second.audit(Scope::Documents).unwrap(),
            Names::from([document.clone()])
        );
        let both = Names::from([document, layer]);
        assert_eq!(second.audit(Scope::All).unwrap(), both);
        assert_eq!(names(&first.shared).unwrap(), Names::from([intact]));
        assert_eq!(first.audit(Scope::All).unwrap(), both);
    }

    #[test]
    fn files_behind_a_link_are_neither_shared_nor_changed() {
        // This isn't the file's digest, so an audit would remove it.
        let blob = format!("sha256/{}", "0".repeat(64));
        let lock = format!("locks/{}", &hex::encode(Sha256::digest("app"))[..3]);
        for place in ["", "sha256", "locks", blob.as_str(), lock.as_str()] {
            let directory = tempfile::tempdir().unwrap();
            let [cache, other] = ["cache", "other"].map(|name| directory.path().join(name));
            for file in [&blob, &lock].map(|name| other.join(name)) {
                fs::create_dir_all(file.parent().unwrap()).unwrap();
                fs::write(file, "theirs").unwrap();
            }
            let link = if place.is_empty() {
                cache
            } else {
                cache.join(place)
            };
            fs::create_dir_all(link.parent().unwrap()).unwrap();
            symlink(other.join(place), &link).unwrap();

            let node = node(directory.path(), "1");
            assert_eq!(node.lock_file("app").is_ok(), place == blob, "{place}");
            assert_eq!(node.offer().unwrap_or_default(), Names::new(), "{place}");
            let is_usable = place == blob || place == lock;
            assert_eq!(node.audit(Scope::All).is_ok(), is_usable, "{place}");
            assert_eq!(node.trim().is_ok(), is_usable, "{place}");
            assert_eq!(fs::read(other.join(&blob)).unwrap(), b"theirs");
        }
    }

    #[test]
    fn only_the_oldest_blobs_that_no_node_has_are_trimmed() {
        let directory = tempfile::tempdir().unwrap();
        let node = node(directory.path(), "1");
        let blobs = ["used", "old.", "new."].map(|content| download(&node, content));
        for (seconds, name) in (1..).zip(&blobs) {
            let file = File::open(node.own.join(name)).unwrap();
            file.set_modified(UNIX_EPOCH + Duration::from_secs(seconds))
                .unwrap();
        }
        let [used, old, new] = blobs;
        node.remove_own(&old).unwrap();
        node.remove_own(&new).unwrap();
        node.trim_to(7).unwrap();
        assert_eq!(names(&node.shared).unwrap(), Names::from([used, new]));
    }
}
