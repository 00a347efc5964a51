//! Installs a new binary, and keeps the previous one next to it for a rollback.

use anyhow::{Context as _, ensure};
use digest_io::IoWrapper;
use sha2::{Digest as _, Sha256};
use std::fs::{File, Permissions};
use std::os::unix::fs::{OpenOptionsExt as _, PermissionsExt as _};
use std::path::{Path, PathBuf};
use trireme_host::files::{self, is_same_file, with_suffix};
use trireme_host::{architecture, command};

/// The mode of an installed binary, whatever its source has. Root runs it, so nobody else may write it.
const MODE: u32 = 0o755;

/// The binary to install.
pub struct Release {
    pub path: PathBuf,
    /// The file's SHA-256 digest, by which machines recognise that they install the same release.
    pub digest: String,
    /// What `--version` prints after the program's name.
    pub version: String,
}

/// A release that has been installed.
pub struct Installed {
    path: PathBuf,
    /// The path of the replaced binary, or `None` if it was identical to this release.
    pub previous: Option<PathBuf>,
}

impl Release {
    /// # Errors
    /// Fails if the file isn't a Trireme binary that runs on this machine, or doesn't have the digest
    /// `sha256`. The digest is checked before the file is run.
    pub fn at(path: PathBuf, sha256: Option<&str>) -> anyhow::Result<Self> {
        let digest = digest(&path).with_context(|| format!("failed to read {}", path.display()))?;
        ensure!(
            sha256.is_none_or(|expected| expected.eq_ignore_ascii_case(&digest)),
            "{} has the SHA-256 digest {digest}, not the one that --sha256 or the cluster file names; nothing was installed",
            path.display()
        );
        architecture::require_own(&path)?;
        let version = version_of(&path)?;
        Ok(Self {
            path,
            digest,
            version,
        })
    }

    /// Replaces the file at `path` by renaming, so that running processes keep the old binary.
    /// `working` is the binary of a running process; it differs from `path` if a package manager
    /// has already replaced that file.
    ///
    /// # Errors
    /// Fails if the directory can't be written. The file at `path` is then unchanged.
    pub fn install(&self, path: &Path, working: Option<&Path>) -> anyhow::Result<Installed> {
        let fresh = with_suffix(path, "trireme.new");
        let kept = previous_of(path);
        let installing = || {
            let is_there = self.is(path);
            let previous = working.filter(|working| !self.is(working));
            let previous = previous.or((!is_there && path.exists()).then_some(path));
            // Copy the new binary first. Its source may be the `.previous` file, which is about
            // to be overwritten.
            if !is_there {
                copy(&self.path, &fresh)?;
                ensure!(
                    digest(&fresh)? == self.digest,
                    "{} has changed since it was checked",
                    self.path.display()
                );
            }
            if let Some(previous) = previous {
                let previous = if is_same_file(previous, path) {
                    path
                } else {
                    previous
                };
                duplicate(previous, &kept)?;
            }
            if !is_there {
                disk::rename(&fresh, path)?;
            }
            anyhow::Ok(Installed {
                path: path.to_owned(),
                previous: previous.map(|_| kept.clone()),
            })
        };
        let installed = installing().with_context(|| format!("failed to install {}", path.display()));
        if installed.is_err() {
            // Ignore a cleanup failure, so that the original error is reported.
            let _left = files::remove(&fresh);
        }
        installed
    }

    fn is(&self, other: &Path) -> bool {
        let size = |path: &Path| path.metadata().map(|file| file.len()).ok();
        is_same_file(&self.path, other)
            || size(&self.path) == size(other) && digest(other).is_ok_and(|digest| digest == self.digest)
    }
}

impl Installed {
    /// Restores the previous binary, if there is one.
    pub fn undo(&self) -> anyhow::Result<()> {
        let Some(previous) = &self.previous else {
            return Ok(());
        };
        duplicate(previous, &self.path).with_context(|| {
            format!(
                "failed to restore the previous program from {}",
                previous.display()
            )
        })
    }
}

/// Runs a binary, and returns what its `--version` prints after the program's name.
pub(super) fn version_of(path: &Path) -> anyhow::Result<String> {
    let printed = command::run(&path.to_string_lossy(), &["--version"])
        .with_context(|| format!("failed to run {}", path.display()))?;
    let version = printed.trim().strip_prefix("trireme ").map(str::to_owned);
    version.with_context(|| format!("{} is another program, not trireme", path.display()))
}

/// Returns the path at which an upgrade keeps the binary that was at `program`.
pub fn previous_of(program: &Path) -> PathBuf {
    with_suffix(program, "previous")
}

/// Atomically replaces `to` with the file `from`. Prefers a hard link to a copy, because that
/// also works on a full disk.
pub fn duplicate(from: &Path, to: &Path) -> anyhow::Result<()> {
    if is_same_file(from, to) {
        return Ok(());
    }
    let partial = with_suffix(to, "trireme.part");
    files::remove(&partial)?;
    if from.is_symlink() || std::fs::hard_link(from, &partial).is_err() {
        copy(from, &partial)?;
    }
    Ok(disk::rename(&partial, to)?)
}

/// Copies a file and syncs it. Without the sync, a power loss after the rename could leave an empty binary.
fn copy(from: &Path, to: &Path) -> anyhow::Result<()> {
    files::remove(to)?;
    let mut copy = File::options()
        .write(true)
        .create_new(true)
        .mode(files::SECRET)
        .open(to)?;
    std::io::copy(&mut File::open(from)?, &mut copy)?;
    copy.set_permissions(Permissions::from_mode(MODE))?;
    Ok(copy.sync_all()?)
}

pub(crate) fn digest(path: &Path) -> std::io::Result<String> {
    let mut digest = IoWrapper(Sha256::new());
    std::io::copy(&mut File::open(path)?, &mut digest)?;
    Ok(hex::encode(digest.0.finalize()))
}

#[cfg(test)]
mod tests {
    use super::{Release, digest};
    use std::fs::{read_to_string, write};
    use std::os::unix::fs::PermissionsExt as _;
    use std::path::PathBuf;

    fn release(path: PathBuf) -> Release {
        let digest = digest(&path).expect("a file");
        Release {
            path,
            digest,
            version: String::new(),
        }
    }

    #[test]
    fn the_previous_program_is_kept_and_can_be_put_back() {
        let directory = tempfile::tempdir().expect("a directory");
        let at = |name: &str| directory.path().join(name);
        let both = || ["trireme", "trireme.previous"].map(|name| read_to_string(at(name)).expect(name));
        write(at("trireme"), "old").expect("written");
        write(at("next"), "new").expect("written");
        let install = |name: &str| {
            release(at(name))
                .install(&at("trireme"), None)
                .expect("installed")
        };

        install("next").undo().expect("undone");
        assert_eq!(both(), ["old", "old"]);
        install("next");
        assert!(install("next").previous.is_none());
        assert_eq!(both(), ["new", "old"]);
        install("trireme.previous");
        assert_eq!(both(), ["old", "new"]);
    }

    #[test]
    fn after_a_package_manager_the_running_program_is_the_previous_one() {
        let directory = tempfile::tempdir().expect("a directory");
        let path = directory.path().join("trireme");
        let running = directory.path().join("exe");
        write(&path, "new").expect("written");
        write(&running, "old").expect("written");
        let installed = release(path.clone()).install(&path, Some(&running));
        installed.expect("installed").undo().expect("undone");
        assert_eq!(read_to_string(&path).expect("a file"), "old");
    }

    #[test]
    fn only_the_checked_content_is_installed_and_with_a_fixed_mode() {
        let directory = tempfile::tempdir().expect("a directory");
        let [path, source] = ["trireme", "trireme.new"].map(|name| directory.path().join(name));
        write(&source, "new").expect("written");
        std::fs::set_permissions(&source, std::fs::Permissions::from_mode(0o4777)).expect("changed");
        let error = Release::at(source.clone(), Some(&"0".repeat(64)))
            .err()
            .expect("refused");
        assert!(error.to_string().contains("--sha256"), "{error}");
        let checked = release(source.clone());
        checked.install(&path, None).expect("installed");
        assert_eq!(
            path.metadata().expect("a file").permissions().mode() & 0o7777,
            0o755
        );
        write(&source, "swapped").expect("written");
        assert!(checked.install(&path, None).is_err());
        assert_eq!(read_to_string(path).expect("a file"), "new");
    }
}
