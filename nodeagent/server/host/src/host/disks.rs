//! The file systems that hold pods and images.

use super::{DiskLoad, DiskUsage, PathStatus};
use nodeagent_core::Headroom;
use rustix::fs::{AtFlags, statat};
use std::io::{self, ErrorKind, Seek as _, SeekFrom};
use std::os::unix::fs::{FileTypeExt as _, MetadataExt as _};
use std::path::Path;

/// Returns the usage of the file system that holds `dir`, or its nearest existing ancestor.
/// All values are zero if that fails.
pub(super) fn load(dir: &Path) -> DiskLoad {
    let found = dir.ancestors().find_map(|path| {
        let device = path.metadata().ok()?.dev();
        Some((device, rustix::fs::statvfs(path).ok()?))
    });
    let Some((device, disk)) = found else {
        return DiskLoad::default();
    };
    let count = |number: u64| i64::try_from(number).unwrap_or(i64::MAX);
    let bytes = |blocks: u64| count(blocks.saturating_mul(disk.f_frsize));
    DiskLoad {
        device,
        space: Headroom {
            available: bytes(disk.f_bavail),
            capacity: bytes(disk.f_blocks),
        },
        free_bytes: bytes(disk.f_bfree),
        inodes: Headroom {
            available: count(disk.f_ffree),
            capacity: count(disk.f_files),
        },
    }
}

pub(super) fn for_volume(path: &Path) -> io::Result<Option<DiskLoad>> {
    let kind = path.metadata()?.file_type();
    if !kind.is_block_device() {
        return Ok(kind.is_dir().then(|| load(path)));
    }
    let bytes = std::fs::File::open(path)?.seek(SeekFrom::End(0))?;
    let space = Headroom {
        available: 0,
        capacity: i64::try_from(bytes).unwrap_or(i64::MAX),
    };
    Ok(Some(DiskLoad {
        space,
        free_bytes: space.capacity,
        ..DiskLoad::default()
    }))
}

/// The disk usage of everything below `root`, as far as it can be read.
pub(super) fn usage(root: &Path) -> DiskUsage {
    let mut blocks = 0_i128;
    let mut inodes = 0;
    let walked = disk::walk(root, |directory, name| {
        blocks += i128::from(statat(directory, name, AtFlags::SYMLINK_NOFOLLOW)?.st_blocks);
        inodes += 1;
        Ok(())
    });
    if let Err(error) = walked {
        tracing::debug!(path = %root.display(), %error, "failed to measure a directory");
    }
    DiskUsage {
        bytes: i64::try_from(blocks * 512).unwrap_or(i64::MAX),
        inodes,
    }
}

pub(super) fn status(path: &Path) -> io::Result<Option<PathStatus>> {
    match path.metadata() {
        Ok(found) => Ok(Some(PathStatus {
            is_writable_by_all: found.mode() & 0o002 != 0,
            device: found.dev(),
            group: found.gid(),
            is_block_device: found.file_type().is_block_device(),
        })),
        Err(error) if matches!(error.kind(), ErrorKind::NotFound | ErrorKind::NotADirectory) => Ok(None),
        Err(error) => Err(error),
    }
}
