//! Freezes a file system, or shuts it down as a power failure would.
//! Follows Linux's `fs/ioctl.c` and `fs/ext4/ioctl.c`.

use rustix::io::Errno;
use rustix::ioctl::{NoArg, Opcode, Setter, ioctl, opcode};
use std::fs::File;
use std::io;

/// The number says that the kernel writes the argument, but it only reads it.
const EXT4_IOC_SHUTDOWN: Opcode = opcode::read::<u32>(b'X', 125);
const EXT4_GOING_FLAGS_NOLOGFLUSH: u32 = 2;
const FIFREEZE: Opcode = opcode::read_write::<i32>(b'X', 119);
const FITHAW: Opcode = opcode::read_write::<i32>(b'X', 120);

/// Makes all writes to the file system of `directory` wait. One that is frozen already stays so.
///
/// # Errors
/// Without `CAP_SYS_ADMIN`, or if the file system can't be synced.
pub fn freeze(directory: &File) -> io::Result<()> {
    // SAFETY: FIFREEZE ignores its argument.
    match unsafe { ioctl(directory, NoArg::<FIFREEZE>::new()) } {
        Ok(()) | Err(Errno::BUSY) => Ok(()),
        Err(error) => Err(error.into()),
    }
}

/// Undoes [`freeze`]. Does nothing if the file system isn't frozen.
///
/// # Errors
/// Without `CAP_SYS_ADMIN`.
pub fn thaw(directory: &File) -> io::Result<()> {
    // SAFETY: FITHAW ignores its argument.
    match unsafe { ioctl(directory, NoArg::<FITHAW>::new()) } {
        Ok(()) | Err(Errno::INVAL) => Ok(()),
        Err(error) => Err(error.into()),
    }
}

/// Makes the file system of `directory` write nothing more to its device, not even its journal.
/// What wasn't synced is lost, and all further calls fail until it is mounted again.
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
