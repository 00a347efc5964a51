//! Notices that a component's runtime runs no tasks, while its Lease is renewed in another runtime.
//! The component can't tell by itself: its informers stand still too, so no work seems to wait.

use crate::degraded::Degraded;
use tokio::runtime::Handle;
use tokio::task::JoinHandle;

/// A runtime is blocked if a task waits through this many checks.
/// Checks are counted instead of seconds, so that a pause of the whole process doesn't count.
const CHECKS: u32 = 8;

pub(super) struct RuntimeProbe {
    runtime: Handle,
    task: JoinHandle<()>,
    missed: u32,
}

impl RuntimeProbe {
    pub(super) fn new(runtime: Handle) -> Self {
        Self {
            task: runtime.spawn(std::future::ready(())),
            runtime,
            missed: 0,
        }
    }

    pub(super) fn check(&mut self) -> Option<Degraded> {
        if self.task.is_finished() {
            *self = Self::new(self.runtime.clone());
        } else {
            self.missed = self.missed.saturating_add(1);
        }
        (self.missed >= CHECKS).then_some(Degraded::Blocked)
    }
}

#[cfg(test)]
mod tests {
    use super::{CHECKS, Degraded, RuntimeProbe};

    #[test]
    fn a_runtime_is_blocked_until_it_runs_a_task() {
        let runtime = tokio::runtime::Builder::new_current_thread()
            .build()
            .expect("a runtime");
        let mut probe = RuntimeProbe::new(runtime.handle().clone());
        assert!((1..CHECKS).all(|_| probe.check().is_none()));
        assert_eq!(probe.check(), Some(Degraded::Blocked));
        runtime.block_on(&mut probe.task).expect("the task runs");
        assert_eq!(probe.check(), None);
    }
}
