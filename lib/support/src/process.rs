//! Reads what the kernel tells about another process.

use std::ffi::OsString;
use std::io;
use std::os::unix::ffi::OsStringExt as _;
use std::path::Path;

/// The error for a process that ends between the opening of one of its files and the read.
const ESRCH: i32 = 3;

/// Returns the command line of a process, with the program's name first. One that has ended has none.
///
/// # Errors
/// When the process may exist, but can't be read.
pub fn arguments(pid: u32) -> io::Result<Vec<OsString>> {
    read_arguments(format!("/proc/{pid}/cmdline").as_ref())
}

fn read_arguments(file: &Path) -> io::Result<Vec<OsString>> {
    let line = match std::fs::read(file) {
        Err(error) if error.kind() == io::ErrorKind::NotFound || error.raw_os_error() == Some(ESRCH) => {
            Vec::new()
        }
        line => line?,
    };
    let words = line.split_inclusive(|byte| *byte == 0);
    let words = words.map(|word| word.strip_suffix(&[0]).unwrap_or(word));
    Ok(words.map(|word| OsString::from_vec(word.to_vec())).collect())
}

#[cfg(test)]
mod tests {
    use super::{arguments, read_arguments};

    #[test]
    fn a_process_has_the_arguments_that_it_was_started_with() {
        let own: Vec<_> = std::env::args_os().collect();
        assert_eq!(arguments(std::process::id()).unwrap(), own);
    }

    #[test]
    fn an_unreadable_process_has_not_ended() {
        assert!(arguments(u32::MAX).unwrap().is_empty());
        assert!(read_arguments("/proc/self".as_ref()).is_err());
    }
}
