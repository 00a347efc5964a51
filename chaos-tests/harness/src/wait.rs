//! Waits for conditions.

use anyhow::Context as _;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::{Duration, Instant};

/// It allows for unoptimised code on a busy machine with two cores.
const TIMEOUT: Duration = Duration::from_secs(180);
/// The factor on timeouts and pauses.
static SLOWDOWN: AtomicU32 = AtomicU32::new(1);

/// Makes all waits of this process long enough for emulated processors.
pub(crate) fn allow_for_emulation() {
    SLOWDOWN.store(4, Ordering::Relaxed);
}

/// Repeats `attempt` until it succeeds.
///
/// # Errors
/// Its last error, after `timeout`.
pub fn poll<T, E>(timeout: Duration, mut attempt: impl FnMut() -> Result<T, E>) -> Result<T, E> {
    let slowdown = SLOWDOWN.load(Ordering::Relaxed);
    let start = Instant::now();
    loop {
        let result = attempt();
        if result.is_ok() || start.elapsed() >= timeout * slowdown {
            return result;
        }
        // The pause grows in long waits, because most attempts start a program such as kubectl.
        let pause = (start.elapsed() / 8).clamp(Duration::from_millis(100), Duration::from_millis(500));
        std::thread::sleep(pause * slowdown);
    }
}

/// Like [`poll`], with the default timeout.
///
/// # Errors
/// The last error of `attempt`.
pub fn until<T>(what: &str, attempt: impl FnMut() -> anyhow::Result<T>) -> anyhow::Result<T> {
    poll(TIMEOUT, attempt).with_context(|| format!("timed out waiting until {what}"))
}

/// Like [`until`], but panics with the last reason.
#[track_caller]
pub fn wait<T>(what: &str, attempt: impl FnMut() -> Result<T, String>) -> T {
    match poll(TIMEOUT, attempt) {
        Ok(value) => value,
        Err(reason) => panic!("{what}: {reason}"),
    }
}

/// Repeats a command until it succeeds and `good` accepts all that it prints. Returns that.
#[track_caller]
pub fn for_output(mut command: std::process::Command, good: impl Fn(&str) -> bool) -> String {
    wait(&format!("{command:?}"), || {
        match crate::host::attempt(&mut command) {
            (Some(0), said) if good(&said) => Ok(said),
            (_, said) => Err(said),
        }
    })
}
