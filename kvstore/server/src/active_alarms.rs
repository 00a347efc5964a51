//! The active alarms, visible to every request.

use kvstore_core::{ALARM_NOSPACE, MemberId, Read, ReadError, alarms, stops_member};
use proto::etcdserverpb::AlarmMember;
use std::sync::atomic::{AtomicBool, Ordering};
use tokio::sync::watch;

/// A copy of the alarms in the state, updated by the task that applies commands.
pub struct ActiveAlarms {
    raised: watch::Sender<Vec<AlarmMember>>,
    /// Whether any alarm is active. This lets requests skip the lock in the usual case.
    any: AtomicBool,
}

impl ActiveAlarms {
    pub fn read(view: &dyn Read) -> Result<Self, ReadError> {
        let active = Self {
            raised: watch::Sender::new(Vec::new()),
            any: AtomicBool::new(false),
        };
        active.update(view)?;
        Ok(active)
    }

    /// Copies the alarms from the state.
    pub fn update(&self, view: &dyn Read) -> Result<(), ReadError> {
        let now = alarms(view)?;
        self.any.store(!now.is_empty(), Ordering::Release);
        self.raised.send_if_modified(|raised| {
            let changed = *raised != now;
            *raised = now;
            changed
        });
        Ok(())
    }

    pub fn changes(&self) -> watch::Receiver<Vec<AlarmMember>> {
        self.raised.subscribe()
    }

    /// Whether the store rejects requests that make it grow.
    pub fn is_full(&self) -> bool {
        self.any(|raised| raised.iter().any(|alarm| alarm.alarm == ALARM_NOSPACE))
    }

    /// Whether `member` must not serve.
    pub fn stops(&self, member: MemberId) -> bool {
        self.any(|raised| stops_member(raised, member))
    }

    /// Returns when `member` must stop serving.
    pub async fn stopped(&self, member: MemberId) {
        let mut changes = self.changes();
        // This only fails if the sender is dropped, but `self` owns it.
        let _ = changes.wait_for(|raised| stops_member(raised, member)).await;
    }

    fn any(&self, test: impl FnOnce(&[AlarmMember]) -> bool) -> bool {
        self.any.load(Ordering::Acquire) && test(&self.raised.borrow())
    }
}
