//! Creates an `emptyDir` atomically, writable by every user of the pod.

use super::{EmptyDirOptions, Medium, mounts};
use std::fs;
use std::io;
use std::os::unix::fs::{PermissionsExt as _, chown};
use std::path::Path;

pub(super) fn make(path: &Path, options: EmptyDirOptions) -> io::Result<()> {
    let group = options.group.and_then(|group| u32::try_from(group).ok());
    // With an `fsGroup`, the setgid bit makes new files inherit it.
    let mode = if group.is_some() { 0o2777 } else { 0o777 };
    let owner = group.map_or_else(String::new, |group| format!(",gid={group}"));
    match options.medium {
        Medium::Disk => on_disk(path, mode, group),
        Medium::Memory { size_bytes } => {
            fs::create_dir_all(path)?;
            // The root of a tmpfs is sticky by default, and the kubelet leaves it so.
            mounts::tmpfs(path, size_bytes, &format!("mode={:o}{owner}", mode | 0o1000))
        }
        Medium::HugePages { page_bytes } => {
            fs::create_dir_all(path)?;
            mounts::hugetlbfs(path, &format!("pagesize={page_bytes},mode=777{owner}"))?;
            // The mount option can't set the setgid bit.
            fs::set_permissions(path, fs::Permissions::from_mode(mode))
        }
    }
}

fn on_disk(path: &Path, mode: u32, group: Option<u32>) -> io::Result<()> {
    let mut fresh = path.as_os_str().to_owned();
    fresh.push(".new");
    let fresh = Path::new(&fresh);
    fs::create_dir_all(fresh)?;
    if group.is_some() {
        chown(fresh, None, group)?;
    }
    // Set the mode explicitly, because the umask applies at creation.
    fs::set_permissions(fresh, fs::Permissions::from_mode(mode))?;
    fs::rename(fresh, path)
}

#[cfg(test)]
mod tests {
    use super::{EmptyDirOptions, Medium, make, mounts};
    use std::os::unix::fs::MetadataExt as _;

    #[test]
    fn as_root_a_volume_of_huge_pages_has_their_size_and_the_pods_group() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("volume");
        let medium = Medium::HugePages { page_bytes: 2 << 20 };
        make(
            &path,
            EmptyDirOptions {
                medium,
                group: Some(7),
            },
        )
        .unwrap();
        let found = path.metadata().unwrap();
        mounts::remove_tree(&path).unwrap();
        assert_eq!(
            (found.blksize(), found.gid(), found.mode() & 0o7777),
            (2 << 20, 7, 0o2777)
        );
    }
}
