//! Shuts a file system down as a power failure would. Follows `ext4_force_shutdown` in Linux's `fs/ext4/ioctl.c`.

use rustix::ioctl::{Opcode, Setter, ioctl, opcode};
use std::fs::File;
use std::io;

/// The number says that the kernel writes the argument, but it only reads it.
const EXT4_IOC_SHUTDOWN: Opcode = opcode::read::<u32>(b'X', 125);
const EXT4_GOING_FLAGS_NOLOGFLUSH: u32 = 2;

/// Makes the file system of `directory` write nothing more to its device, not even its journal. What wasn't synced is
/// lost, and all further calls fail until it is mounted again.
///
/// # Errors
/// Without `CAP_SYS_ADMIN`, or if the file system can't be shut down.
pub fn shut_down(directory: &File) -> io::Result<()> {
    // SAFETY: EXT4_IOC_SHUTDOWN reads one `u32` through the pointer, and keeps no pointer to it.
    unsafe {
        ioctl(
            directory,
            Setter::<EXT4_IOC_SHUTDOWN, u32>::new(EXT4_GOING_FLAGS_NOLOGFLUSH),
        )
    }?;
    Ok(())
}
