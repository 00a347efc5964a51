//! Revokes expired leases, in rounds between which other writes get in.

use crate::consensus::Consensus;
use crate::lessor::NotLeader;
use crate::status;
use futures::future::join_all;
use kvstore_core::{BoundedRead, Command, LeaseId, Read, lease_keys};
use prost::Message as _;
use proto::etcdserverpb::{LeaseRevokeRequest, RequestHeader};
use support::Bug;

/// How many leases are revoked in one round (etcd: 1000 a second, 16 at a time).
const REVOKE_BATCH: usize = 256;
/// Limits the keys of those leases to about a thousand, as the budget of a [`BoundedRead`].
const REVOKE_BUDGET: usize = 512 << 10;

/// How a round has ended.
pub enum Round {
    NoneExpired,
    Revoked,
    Failed,
}

pub async fn revoke_expired(consensus: &Consensus) -> Result<Round, NotLeader> {
    let store = consensus.store();
    let mut expired = store.lessor.expired(REVOKE_BATCH)?;
    if expired.is_empty() {
        return Ok(Round::NoneExpired);
    }
    if expired.len() > 1 {
        expired.truncate(revocable_at_once(&*store.view(), &expired));
    }
    store.lessor.begin_revoking(&mut expired)?;
    store.metrics.state.leases_expired.inc_by(expired.len() as u64);
    let header = store.auth.own_header();
    let revocations = expired
        .into_iter()
        .map(|id| revoke(consensus, id, header.clone()));
    if join_all(revocations).await.contains(&false) {
        return Ok(Round::Failed);
    }
    Ok(Round::Revoked)
}

/// How many of the first leases are revoked together. All writes wait meanwhile.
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
    if consensus.injected_bug.is(Bug::ExpiryByExLeader) {
        let consensus = consensus.clone();
        support::spawn(async move { drop(consensus.propose(&command).await) });
        return false;
    }
    let failure = match consensus.propose_as_leader(command.encode_to_vec().into()).await {
        Ok((Ok(_), _)) => return true,
        Ok((Err(rejection), _)) => status::rejected(rejection),
        Err(status) => status,
    };
    tracing::debug!(%id, status = %failure, "failed to revoke an expired lease");
    false
}

#[cfg(test)]
mod tests {
    use super::{LeaseId, revocable_at_once};
    use kvstore_core::{Overlay, Space};
    use kvstore_storage::{Engine as _, MemoryDisk};
    use std::time::Duration;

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
