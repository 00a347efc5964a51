//! The file systems that hold pods and images.

use super::DiskLoad;
use nodeagent_core::Headroom;
use std::os::unix::fs::MetadataExt as _;
use std::path::Path;

/// Returns the usage of the file system that holds `dir`, or its nearest existing ancestor. All values are zero if
/// that fails.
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
