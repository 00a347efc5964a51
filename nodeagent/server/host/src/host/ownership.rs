//! `fsGroup`: changes the group of a volume's files, as kubelet `pkg/volume/volume_linux.go` does.

use super::Ownership;
use rustix::fs::{AtFlags, CWD, Gid, Mode, OFlags, chownat, openat};
use std::fs::{self, File};
use std::io;
use std::os::fd::{AsFd, AsRawFd as _};
use std::os::unix::fs::{MetadataExt as _, PermissionsExt as _};
use std::path::Path;

/// Read and write permission for the owner and the group.
const FILE_BITS: u32 = 0o660;
/// Directories also get search permission, and the setgid bit so that new files inherit the group.
const DIR_BITS: u32 = 0o2770;

pub(super) fn apply(path: &Path, ownership: Ownership) -> io::Result<()> {
    let group = u32::try_from(ownership.group)
        .ok()
        .filter(|group| *group != u32::MAX);
    let group = group.ok_or_else(|| io::Error::other("fsGroup is not a valid group id"))?;
    // The path of a local volume may be a link.
    let path = &path.canonicalize()?;
    let root = fs::symlink_metadata(path)?;
    let fits = root.gid() == group && root.mode() & DIR_BITS == DIR_BITS;
    if ownership.only_if_root_differs && fits {
        return Ok(());
    }
    // Change the volume's root directory last, because `OnRootMismatch` skips the whole volume if
    // its root is correct.
    if root.is_dir() {
        disk::walk(path, |directory, name| {
            apply_to_file(&pin(directory, name)?, group)
        })?;
    }
    apply_to_file(&pin(CWD, path)?, group)
}

/// Opens a file without following links, because another pod on the same volume can replace it
/// with a link at any time.
fn pin(directory: impl AsFd, name: impl rustix::path::Arg) -> io::Result<File> {
    let flags = OFlags::PATH | OFlags::NOFOLLOW | OFlags::CLOEXEC;
    Ok(openat(directory, name, flags, Mode::empty())?.into())
}

fn apply_to_file(file: &File, group: u32) -> io::Result<()> {
    let found = file.metadata()?;
    if found.gid() != group {
        chownat(file, c"", None, Some(Gid::from_raw(group)), AtFlags::EMPTY_PATH)?;
    }
    if found.is_symlink() {
        return Ok(());
    }
    let bits = if found.is_dir() { DIR_BITS } else { FILE_BITS };
    let mode = found.mode() & 0o7777 | bits;
    if mode != found.mode() & 0o7777 || found.gid() != group {
        // `fchmod` rejects descriptors that were opened with `O_PATH`.
        let path = format!("/proc/self/fd/{}", file.as_raw_fd());
        fs::set_permissions(path, fs::Permissions::from_mode(mode))?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::{CWD, Ownership, apply, apply_to_file, pin};
    use std::fs;
    use std::os::unix::fs::{MetadataExt as _, PermissionsExt as _};

    #[test]
    fn the_group_gets_all_that_is_there_and_no_link_leads_out() {
        let directory = tempfile::tempdir().expect("a directory");
        let volume = directory.path().join("volume");
        let outside = directory.path().join("outside");
        fs::create_dir_all(volume.join("a")).expect("a directory");
        fs::write(volume.join("a/file"), "x").expect("a file");
        fs::write(&outside, "x").expect("a file");
        fs::set_permissions(&outside, fs::Permissions::from_mode(0o600)).expect("a mode");
        std::os::unix::fs::symlink(&outside, volume.join("link")).expect("a link");
        // Users may assign files to their own group.
        let own = fs::metadata(directory.path()).expect("metadata").gid();
        let ownership = Ownership {
            group: own.into(),
            only_if_root_differs: false,
        };
        apply(&volume, ownership).expect("given");
        let mode = |path: &str| fs::metadata(volume.join(path)).expect("metadata").mode() & 0o7777;
        assert_eq!(mode("a") & 0o2770, 0o2770);
        assert_eq!(mode("a/file") & 0o660, 0o660);
        assert_eq!(fs::metadata(&outside).expect("metadata").mode() & 0o777, 0o600);
    }

    #[test]
    fn a_link_that_replaces_a_file_before_its_mode_is_changed_is_not_followed() {
        let directory = tempfile::tempdir().expect("a directory");
        let path = |name: &str| directory.path().join(name);
        let metadata = |name: &str| fs::metadata(path(name)).expect("metadata");
        for name in ["file", "outside"] {
            fs::write(path(name), "x").expect("a file");
            fs::set_permissions(path(name), fs::Permissions::from_mode(0o600)).expect("a mode");
        }
        let file = pin(CWD, path("file")).expect("opened");
        fs::rename(path("file"), path("moved")).expect("moved");
        std::os::unix::fs::symlink(path("outside"), path("file")).expect("a link");
        apply_to_file(&file, metadata("moved").gid()).expect("given");
        assert_eq!(metadata("moved").mode() & 0o777, 0o660);
        assert_eq!(metadata("outside").mode() & 0o777, 0o600);
    }
}
