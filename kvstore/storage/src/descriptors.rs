//! What the store does about the process's limit on open files.

use rustix::io::Errno;
use rustix::process::{Resource, getrlimit};
use std::io;

/// Under a lower limit, the tables of a large store could take the descriptors that its log needs.
const AMPLE_LIMIT: u64 = 32 << 10;

/// How many tables may stay open: an eighth of the limit, or `None` for all of them.
/// This follows the hard limit, to which a member raises its own.
pub fn max_open_tables() -> Option<i32> {
    let limit = getrlimit(Resource::Nofile).maximum?;
    i32::try_from(limit / 8).ok().filter(|_| limit < AMPLE_LIMIT)
}

/// Whether a file couldn't be opened because the process or the system has no descriptor left.
/// Such a failure has changed nothing, and says nothing about the disk.
pub fn is_out_of_descriptors(error: &io::Error) -> bool {
    matches!(Errno::from_io_error(error), Some(Errno::MFILE | Errno::NFILE))
}
