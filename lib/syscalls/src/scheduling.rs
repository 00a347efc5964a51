//! The scheduling policy of a thread.

use std::io;

/// Gives the calling thread the policy `SCHED_BATCH`. It keeps its share of the processors, but doesn't
/// preempt another thread when it wakes. A policy that an operator has chosen stays.
///
/// # Errors
/// When the kernel or a sandbox refuses.
pub fn prefer_batch() -> io::Result<()> {
    // SAFETY: the call takes no pointer. 0 is the calling thread.
    if unsafe { libc::sched_getscheduler(0) } != libc::SCHED_OTHER {
        return Ok(());
    }
    let parameters = libc::sched_param { sched_priority: 0 };
    // SAFETY: the kernel only reads `parameters`, during the call.
    match unsafe { libc::sched_setscheduler(0, libc::SCHED_BATCH, &raw const parameters) } {
        0 => Ok(()),
        _ => Err(io::Error::last_os_error()),
    }
}
