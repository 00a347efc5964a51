//! The limit on the size of the store (etcd `server/etcdserver/api/v3rpc/quota.go`).
//!
//! A member raises NOSPACE when it receives a request that doesn't fit, or when writes of other members,
//! whose quota may be larger, have filled its store (etcd `server/etcdserver/apply`, `quotaApplierV3`). From
//! then on, no member accepts requests that make the store grow. Unlike in etcd, the alarm is cleared
//! automatically when the store is below its quota again, because a client has compacted the history or the
//! quota was raised. An alarm raised by hand without a member's id stays until it is disarmed.

use crate::consensus::Consensus;
use crate::status;
use crate::store::Store;
use kvstore_core::{ALARM_NOSPACE, Command, MemberId, Rejection};
use proto::etcdserverpb::alarm_request::AlarmAction;
use proto::etcdserverpb::{AlarmMember, AlarmRequest};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;
use tonic::Status;

/// How often an active alarm is checked.
const CHECK_INTERVAL: Duration = Duration::from_millis(500);
/// The leader clears the alarms of other members after its own store has been below the quota for this long.
/// Members normally clear their own alarms, but they may be down or gone.
const FOREIGN_ALARM_DELAY: Duration = Duration::from_secs(10);
/// An alarm is cleared only when at least `1 / FREE_PART` of the quota is free, and the rejected request
/// would fit. Otherwise, the next put would raise the alarm again.
const FREE_PART: u64 = 16;

/// Clears the `raising` flag when dropped, even if the request that set it is cancelled.
struct Raising<'a>(&'a AtomicBool);

impl Drop for Raising<'_> {
    fn drop(&mut self) {
        self.0.store(false, Ordering::Release);
    }
}

/// A member's quota.
#[derive(Clone)]
pub struct Quota {
    limit: u64,
    store: Arc<Store>,
    consensus: Consensus,
    raising: Arc<AtomicBool>,
    /// The cost of the request that raised the alarm, limited to half of the quota.
    needed: Arc<AtomicU64>,
}

impl Quota {
    /// `limit` is the maximum size of the stored versions in bytes; 0 means no limit.
    pub fn new(limit: u64, store: Arc<Store>, consensus: Consensus) -> Self {
        if limit > 0 {
            store.maintenance.set_quota(limit);
        }
        Self {
            limit,
            store,
            consensus,
            raising: Arc::default(),
            needed: Arc::default(),
        }
    }

    /// The limit that clients are told: the lower of the quota and the budget; 0 if there is neither.
    pub fn limit(&self) -> u64 {
        let quota = Some(self.limit).filter(|quota| *quota != 0);
        quota
            .into_iter()
            .chain(self.store.budget.limit())
            .min()
            .unwrap_or(0)
    }

    /// Checks whether a request that adds `cost` bytes fits within the quota.
    ///
    /// # Errors
    /// [`Rejection::NoSpace`], after raising the alarm.
    pub async fn admit(&self, cost: u64) -> Result<(), Status> {
        if cost == 0 {
            return Ok(());
        }
        let fits = self.limit == 0 || self.store.maintenance.in_use() + cost < self.limit;
        if fits && !self.store.alarms.is_full() {
            return Ok(());
        }
        if !fits {
            self.raise(cost).await?;
        }
        Err(status::rejected(Rejection::NoSpace))
    }

    /// Raises the NOSPACE alarm because a request of `cost` bytes doesn't fit.
    /// Does nothing if it is raised already.
    async fn raise(&self, cost: u64) -> Result<(), Status> {
        // One proposal is enough for all requests that are rejected in the meantime.
        if self.store.alarms.is_full() || self.raising.swap(true, Ordering::AcqRel) {
            return Ok(());
        }
        let _until_done = Raising(&self.raising);
        self.needed.fetch_max(cost.min(self.limit / 2), Ordering::AcqRel);
        self.propose(self.alarm(), AlarmAction::Activate).await?;
        tracing::warn!(
            in_use = self.store.maintenance.in_use(),
            quota = self.limit,
            "the store has reached its quota"
        );
        Ok(())
    }

    /// Raises the alarm when other members' writes have filled the store, and clears alarms once the store is
    /// below its quota again. Runs until `cancel` is cancelled.
    pub async fn watch(self, cancel: CancellationToken) {
        let mut changes = self.store.alarms.changes();
        let mut room_since: Option<Instant> = None;
        // The store's size when the alarm was first seen. It starts at the maximum, so that an alarm from
        // before a restart can be cleared without the store shrinking: the quota may have been raised.
        let mut full = Some(u64::MAX);
        loop {
            let raised: Vec<AlarmMember> = changes
                .borrow_and_update()
                .iter()
                .filter(|alarm| alarm.alarm == ALARM_NOSPACE && alarm.member_id != 0)
                .copied()
                .collect();
            if raised.is_empty() {
                (room_since, full) = (None, None);
                self.needed.store(0, Ordering::Release);
            } else if !self.has_room(*full.get_or_insert_with(|| self.store.maintenance.in_use())) {
                room_since = None;
            } else {
                let since = *room_since.get_or_insert_with(Instant::now);
                let clears_all = since.elapsed() >= FOREIGN_ALARM_DELAY && self.consensus.view().is_leader;
                for alarm in &raised {
                    if *alarm == self.alarm() || clears_all {
                        self.clear(*alarm).await;
                    }
                }
            }
            tokio::select! {
                biased;
                () = cancel.cancelled() => return,
                changed = changes.changed() => if changed.is_err() { return },
                () = self.store.maintenance.over_quota() => if let Err(status) = self.raise(0).await {
                    // The next write triggers another attempt to raise the alarm.
                    tracing::debug!(%status, "failed to raise an alarm");
                },
                () = tokio::time::sleep(CHECK_INTERVAL), if !raised.is_empty() => {}
            }
        }
    }

    /// Whether the store has shrunk below `full`, its size at the alarm, and has enough space for the
    /// rejected request.
    fn has_room(&self, full: u64) -> bool {
        let in_use = self.store.maintenance.in_use();
        let needed = self.needed.load(Ordering::Acquire).max(self.limit / FREE_PART);
        self.limit == 0 || in_use < full && in_use + needed < self.limit
    }

    async fn clear(&self, alarm: AlarmMember) {
        match self.propose(alarm, AlarmAction::Deactivate).await {
            Ok(()) => tracing::info!(
                member = %MemberId(alarm.member_id),
                in_use = self.store.maintenance.in_use(),
                quota = self.limit,
                "the store is below its quota again"
            ),
            // The next check tries again.
            Err(status) => tracing::debug!(%status, "failed to clear an alarm"),
        }
    }

    fn alarm(&self) -> AlarmMember {
        AlarmMember {
            member_id: self.consensus.id.0,
            alarm: ALARM_NOSPACE,
        }
    }

    async fn propose(&self, alarm: AlarmMember, action: AlarmAction) -> Result<(), Status> {
        propose_alarm(&self.consensus, alarm, action).await
    }
}

/// Raises or clears an alarm.
pub async fn propose_alarm(
    consensus: &Consensus,
    alarm: AlarmMember,
    action: AlarmAction,
) -> Result<(), Status> {
    let command = Command {
        alarm: Some(AlarmRequest {
            action: action as i32,
            member_id: alarm.member_id,
            alarm: alarm.alarm,
        }),
        ..Command::default()
    };
    let reply = consensus.propose(&command).await?;
    reply.map(|_| ()).map_err(status::rejected)
}
