//! The variables of this process.

use std::ffi::{OsStr, c_char};

unsafe extern "C" {
    /// glibc sets it to 0 before it starts the process's second thread.
    static mut __libc_single_threaded: c_char;
}

#[derive(Debug, thiserror::Error)]
#[error("the process has started other threads")]
pub struct HasThreads;

/// Sets a variable, which the programs that this process starts inherit.
///
/// # Errors
/// When the process has started another thread, which could be reading the variables.
pub fn set(name: &str, value: &OsStr) -> Result<(), HasThreads> {
    // SAFETY: glibc writes the flag only while the process has one thread, so no write can race with this read.
    if unsafe { __libc_single_threaded } == 0 {
        return Err(HasThreads);
    }
    // SAFETY: there is no other thread.
    unsafe { std::env::set_var(name, value) };
    Ok(())
}

#[cfg(test)]
mod tests {
    #[test]
    fn a_process_with_threads_keeps_its_variables() {
        let result = std::thread::spawn(|| super::set("TRIREME_UNSET", "1".as_ref())).join();
        assert!(result.is_ok_and(|set| set.is_err()));
        assert_eq!(std::env::var_os("TRIREME_UNSET"), None);
    }
}
