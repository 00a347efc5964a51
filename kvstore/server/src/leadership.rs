//! Background tasks of the leader that track lease deadlines and revoke expired leases.

use crate::consensus::Consensus;
use crate::status;
use crate::store::Store;
use bytes::Bytes;
use kvstore_core::{BoundedRead, Command, LeaseId, Read, ReadError, lease_keys, leases};
use prost::Message as _;
use proto::etcdserverpb::{LeaseRevokeRequest, RequestHeader};
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

/// How many leases are revoked in one proposal (etcd: 1000 a second, 16 at a time).
const REVOKE_BATCH: usize = 64;
/// Limits the keys of those leases to about a thousand, as the budget of a [`BoundedRead`].
const REVOKE_BUDGET: usize = 512 << 10;

/// Tracks lease deadlines while this member is the leader, until `cancel` is cancelled.
pub async fn run_lease_clock(
    consensus: Consensus,
    store: Arc<Store>,
    extra: Duration,
    cancel: CancellationToken,
) {
    let mut role = consensus.role_changes();
    let mut leading_term = None;
    loop {
        let view = consensus.view();
        let now = view.is_leader.then_some(view.term);
        store.metrics.state.saw_leader(view.leader);
        if now != leading_term {
            if now.is_some() {
                tracing::info!(term = view.term, "this member became the leader");
                let load = || {
                    let mut leases = leases(&*store.view())?;
                    if consensus.injected_bug.is(support::Bug::LeaseCutByNewLeader) {
                        leases.iter_mut().for_each(|lease| lease.ttl = 0);
                    }
                    Ok::<_, ReadError>(leases)
                };
                if let Err(error) = store.lessor.promote(extra, load) {
                    tracing::error!(%error, "failed to load the leases; they won't expire under this leader");
                }
            } else {
                store.lessor.demote();
            }
            leading_term = now;
        }
        tokio::select! {
            biased;
            () = cancel.cancelled() => return,
            changed = role.changed() => if changed.is_err() { return },
        }
    }
}

/// Revokes expired leases while this member is the leader, until `cancel` is cancelled.
pub async fn expire_leases(consensus: Consensus, store: Arc<Store>, cancel: CancellationToken) {
    loop {
        let mut changed = std::pin::pin!(store.lessor.changed());
        changed.as_mut().enable();
        // If there are no leases, sleep until a grant or a change of leadership wakes this task.
        let deadline = store.lessor.next_deadline();
        let deadline = deadline.unwrap_or_else(|| Instant::now() + Duration::from_secs(3600));
        if deadline <= Instant::now() {
            tokio::select! {
                biased;
                () = cancel.cancelled() => return,
                revoked = revoke_expired(&consensus, &store) => if !revoked {
                    // Leadership or the quorum was lost. Pause before checking again.
                    tokio::time::sleep(Duration::from_millis(50)).await;
                },
            }
        } else {
            tokio::select! {
                biased;
                () = cancel.cancelled() => return,
                () = changed => {}
                () = tokio::time::sleep_until(deadline) => {}
            }
        }
    }
}

/// Restarts the leases if there was a time in which this leader couldn't renew them.
pub fn make_up_for_outage(consensus: &Consensus) {
    if let Some(outage) = consensus
        .contact()
        .last_outage()
        .filter(|_| minds_quorum(consensus))
    {
        consensus.store().lessor.restart_after(outage);
    }
}

fn minds_quorum(consensus: &Consensus) -> bool {
    let bug = consensus.injected_bug;
    !bug.is(support::Bug::ExpiryWithoutQuorum) && !bug.is(support::Bug::ExpiryByExLeader)
}

/// Revokes a batch of expired leases, and returns whether that has succeeded.
/// It first waits for the same confirmation as a renewal, so no lease expires while its owner can't renew it.
async fn revoke_expired(consensus: &Consensus, store: &Store) -> bool {
    if minds_quorum(consensus) && consensus.bounded(consensus.read_index_as_leader()).await.is_err() {
        return false;
    }
    make_up_for_outage(consensus);
    let mut expired = store.lessor.begin_revoking(REVOKE_BATCH);
    if expired.len() > 1 {
        expired.truncate(revocable_at_once(&*store.view(), &expired));
    }
    store.metrics.state.leases_expired.inc_by(expired.len() as u64);
    let header = store.auth.own_header();
    let revocations = expired
        .into_iter()
        .map(|id| revoke(consensus, id, header.clone()));
    !futures::future::join_all(revocations).await.contains(&false)
}

/// How many of the first leases are revoked together. All writes wait meanwhile, and after an election, all
/// leases with the same time to live expire at the same moment.
fn revocable_at_once(view: &dyn Read, expired: &[LeaseId]) -> usize {
    let view = BoundedRead::new(view, REVOKE_BUDGET);
    let fitting = expired.iter().take_while(|id| lease_keys(&view, **id).is_ok());
    fitting.count().max(1)
}

/// Revokes an expired lease. The command is never forwarded, because a former leader's deadlines must not
/// affect the new one.
async fn revoke(consensus: &Consensus, id: LeaseId, header: Option<RequestHeader>) -> bool {
    let command = Command {
        header,
        lease_revoke: Some(LeaseRevokeRequest { id: id.0 }),
        ..Command::default()
    };
    if consensus.injected_bug.is(support::Bug::ExpiryByExLeader) {
        return consensus.propose(&command).await.is_ok();
    }
    match consensus
        .propose_as_leader(Bytes::from(command.encode_to_vec()))
        .await
    {
        Ok((reply, _)) => {
            if let Err(rejection) = reply {
                tracing::debug!(%id, status = %status::rejected(rejection), "failed to revoke an expired lease");
            }
            true
        }
        Err(status) => {
            tracing::debug!(%id, %status, "failed to revoke an expired lease");
            false
        }
    }
}

#[cfg(test)]
mod tests {
    use super::{Duration, LeaseId, revocable_at_once};
    use kvstore_core::{Overlay, Space};
    use kvstore_storage::{Engine as _, MemoryDisk};

    #[test]
    fn leases_with_many_keys_are_revoked_in_turn() {
        let engine = MemoryDisk::new().open(Duration::ZERO);
        let view = engine.view();
        let expired = [1, 2, 3, 4].map(LeaseId);
        for (keys, expected) in [(1_i64, 4), (400, 2), (2000, 1)] {
            let mut state = Overlay::new(&*view);
            for id in expired {
                for key in 0..keys {
                    state.put(Space::LeaseKeys, [id.0, key].map(i64::to_be_bytes).concat(), "");
                }
            }
            assert_eq!(revocable_at_once(&state, &expired), expected);
        }
    }
}
