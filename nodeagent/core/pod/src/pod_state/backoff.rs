//! The crash back-off of one container.

use crate::observation::{ContainerState, ObservedContainer};
use jiff::{SignedDuration, Timestamp};

const INITIAL_SECONDS: i64 = 10;
const MAX_SECONDS: i64 = 300;
/// The back-off is reset after a container has run for this long.
const BACKOFF_RESET_PERIOD: SignedDuration = SignedDuration::from_mins(10);

/// The restart delay of a container: none after its first exit, then 10 s, doubling up to 300 s.
///
/// After a restart of the agent, the delay is derived from the attempt number, which the runtime stores.
/// After a reboot, which has ended the sandbox too, it starts anew, as the kubelet's does.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct CrashBackoff {
    counted: Option<String>,
    level: u32,
    /// Whether the back-off was reset after the last counted attempt.
    is_new: bool,
    /// Whether the last counted attempt has already run for as long as its delay.
    is_served: bool,
}

impl CrashBackoff {
    /// Counts an exited attempt. Repeated calls for the same attempt have no effect.
    ///
    /// The kubelet replaces a container that it has stopped before it sees the exit. So the first such exit
    /// doesn't count, and the delay of a later one runs from the end of the attempt before.
    pub fn note(&mut self, container: &ObservedContainer, was_stopped: bool, has_sandbox: bool) {
        if container.state != ContainerState::Exited || self.counted.as_deref() == Some(&container.id) {
            return;
        }
        if was_stopped && container.attempt == 0 {
            self.start_over(container);
            return;
        }
        let ran = match (container.started_at, container.finished_at) {
            (Some(start), Some(end)) => end.duration_since(start),
            _ => SignedDuration::ZERO,
        };
        self.level = if std::mem::take(&mut self.is_new) || ran > BACKOFF_RESET_PERIOD {
            0
        } else if self.counted.is_none() {
            if has_sandbox { container.attempt } else { 0 }
        } else {
            self.level.saturating_add(1)
        };
        self.is_served = was_stopped && ran >= self.delay();
        self.counted = Some(container.id.clone());
    }

    /// Resets the back-off and doesn't count this attempt, because the whole pod restarts or the
    /// image has changed.
    pub fn start_over(&mut self, container: &ObservedContainer) {
        self.counted = Some(container.id.clone());
        self.reset();
    }

    /// Ends the delay. The container's next exit counts as its first.
    pub fn reset(&mut self) {
        self.level = 0;
        self.is_new = true;
    }

    pub fn delay(&self) -> SignedDuration {
        match self.level.checked_sub(1) {
            None => SignedDuration::ZERO,
            // Cap the exponent, because doubling the delay five times already exceeds the maximum.
            Some(doublings) => {
                SignedDuration::from_secs((INITIAL_SECONDS << doublings.min(5)).min(MAX_SECONDS))
            }
        }
    }

    /// Returns the time at which the exited container may restart.
    /// Returns `now` if the exit time is well in the future, which means that the clock has been set back.
    pub fn until(&self, container: &ObservedContainer, now: Timestamp) -> Timestamp {
        let from = container.finished_at.unwrap_or(container.created_at);
        if self.is_served || from.duration_since(now).as_secs() > MAX_SECONDS {
            return now;
        }
        from.checked_add(self.delay()).unwrap_or(from)
    }
}
