//! The program's file: the new release, and the previous one beside it for the way back.

use anyhow::{Context as _, ensure};
use sha2::{Digest as _, Sha256};
use std::fs::File;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use trireme_host::{command, files};

/// The program to install.
pub struct Release {
    pub path: PathBuf,
    /// Tells machines whether they install the same file.
    pub digest: String,
}

/// A release that has been put in place.
pub struct Installed {
    path: PathBuf,
    /// The program that it has replaced, unless that was the same.
    pub previous: Option<PathBuf>,
}

impl Release {
    /// # Errors
    /// When the file isn't Trireme for this machine.
    pub fn at(path: PathBuf) -> anyhow::Result<Self> {
        let version = command::run(&path.to_string_lossy(), &["--version"])
            .with_context(|| format!("{} isn't running here", path.display()))?;
        ensure!(
            version.starts_with("trireme "),
            "{} is another program",
            path.display()
        );
        let digest = digest(&path).with_context(|| format!("reading {}", path.display()))?;
        Ok(Self { path, digest })
    }

    /// Replaces the file at `path` by renaming, so that running processes keep the old one. `working` is the program of such a
    /// process; it differs from the file after a package manager has replaced that.
    ///
    /// # Errors
    /// When the folder can't be written. The file is unchanged then.
    pub fn install(&self, path: &Path, working: Option<&Path>) -> anyhow::Result<Installed> {
        let (fresh, kept) = (beside(path, "new"), beside(path, "previous"));
        let installing = || {
            let is_there = self.is(path);
            let previous = working.filter(|working| !self.is(working));
            let previous = previous.or((!is_there && path.exists()).then_some(path));
            // First, because the release may be the file that is about to be replaced by the previous one.
            if !is_there {
                copy(&self.path, &fresh)?;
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
                files::rename(&fresh, path)?;
            }
            anyhow::Ok(Installed {
                path: path.to_owned(),
                previous: previous.map(|_| kept.clone()),
            })
        };
        let installed = installing().with_context(|| format!("installing {}", path.display()));
        if installed.is_err() {
            // The first error is reported.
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
    /// Puts the previous program back, if there is one.
    ///
    /// # Errors
    /// When the folder can't be written.
    pub fn undo(&self) -> anyhow::Result<()> {
        let Some(previous) = &self.previous else {
            return Ok(());
        };
        duplicate(previous, &self.path).with_context(|| format!("putting {} back", previous.display()))
    }
}

/// Whether both paths lead to one file.
pub fn is_same_file(one: &Path, other: &Path) -> bool {
    let inode = |path: &Path| path.metadata().map(|file| (file.dev(), file.ino())).ok();
    inode(one).is_some() && inode(one) == inode(other)
}

/// Replaces `to` atomically by the file `from`. A link is preferred, because it also works on a full disk.
///
/// # Errors
/// When the folder can't be written.
pub fn duplicate(from: &Path, to: &Path) -> anyhow::Result<()> {
    if is_same_file(from, to) {
        return Ok(());
    }
    let partial = beside(to, "part");
    files::remove(&partial)?;
    if from.is_symlink() || std::fs::hard_link(from, &partial).is_err() {
        copy(from, &partial)?;
    }
    Ok(files::rename(&partial, to)?)
}

/// The copy is synced: otherwise a power cut after the rename could leave an empty program.
fn copy(from: &Path, to: &Path) -> anyhow::Result<()> {
    files::remove(to)?;
    std::fs::copy(from, to)?;
    Ok(File::open(to)?.sync_all()?)
}

fn beside(path: &Path, ending: &str) -> PathBuf {
    let mut name = path.as_os_str().to_owned();
    name.push(format!(".{ending}"));
    name.into()
}

fn digest(path: &Path) -> std::io::Result<String> {
    let mut digest = Sha256::new();
    std::io::copy(&mut File::open(path)?, &mut digest)?;
    Ok(hex::encode(digest.finalize()))
}

#[cfg(test)]
mod tests {
    use super::{Release, digest};
    use std::fs::{read_to_string, write};
    use std::path::PathBuf;

    fn release(path: PathBuf) -> Release {
        let digest = digest(&path).expect("a file");
        Release { path, digest }
    }

    #[test]
    fn the_previous_program_is_kept_and_can_be_put_back() {
        let folder = tempfile::tempdir().expect("a folder");
        let at = |name: &str| folder.path().join(name);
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
        let folder = tempfile::tempdir().expect("a folder");
        let (path, running) = (folder.path().join("trireme"), folder.path().join("exe"));
        write(&path, "new").expect("written");
        write(&running, "old").expect("written");
        let installed = release(path.clone()).install(&path, Some(&running));
        installed.expect("installed").undo().expect("undone");
        assert_eq!(read_to_string(&path).expect("a file"), "old");
    }
}
