//! A leader that its followers can't call hands over.
//!
//! Heartbeats and entries travel on connections that the leader opens. So it would go on leading behind a
//! firewall or a wrong peer URL, although no follower can forward a request. It notices this when their
//! probes stay away.

use crate::consensus::Consensus;
use crate::election::{PROBE_INTERVAL, Voters};
use kvstore_core::MemberId;
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::sleep;
use tokio_util::sync::CancellationToken;

/// After an outage, a member's probes may wait for two timeouts of a call and this much more.
const PROBE_GRACE_PERIOD: Duration = Duration::from_secs(8);
/// The pause after an attempt to hand over. The others may not reach each other either.
const HANDOVER_COOLDOWN: Duration = Duration::from_secs(60);

/// For how long each voter has responded to this leader without probing it.
#[derive(Default)]
pub struct MissedProbes(Mutex<BTreeMap<MemberId, Duration>>);

impl MissedProbes {
    pub fn probed_by(&self, member: MemberId) {
        self.0.lock().remove(&member);
    }

    /// Counts one interval for the `responding` members, and returns those that have reached `limit`.
    fn count(&self, mut responding: Vec<MemberId>, limit: Duration) -> Vec<MemberId> {
        let mut missed = self.0.lock();
        missed.retain(|member, _| responding.contains(member));
        responding.retain(|member| {
            let time = missed.entry(*member).or_default();
            *time += PROBE_INTERVAL;
            *time >= limit
        });
        responding
    }
}

/// Transfers the leadership whenever the voters that can't call this leader are a quorum.
pub async fn avoid_leading_if_unreachable(
    consensus: Consensus,
    missed: Arc<MissedProbes>,
    cancel: CancellationToken,
) {
    let watch = async {
        loop {
            sleep(PROBE_INTERVAL).await;
            let Some(next) = successor(&consensus, &missed).await else {
                continue;
            };
            tracing::warn!("giving up the leadership, because the others can't reach this member's peer URL");
            if let Err(status) = consensus.transfer_leader(next, consensus.failover_time()).await {
                tracing::warn!(%status, "failed to transfer leadership away from an unreachable member");
            }
            sleep(HANDOVER_COOLDOWN).await;
        }
    };
    cancel.run_until_cancelled(watch).await;
}

async fn successor(consensus: &Consensus, missed: &MissedProbes) -> Option<MemberId> {
    let contact = consensus.contact();
    let leads = consensus.view().is_leader;
    let mut responding = consensus.other_voters();
    responding.retain(|member| leads && contact.reaches(*member));
    let mut fit = Vec::new();
    for member in missed.count(responding, PROBE_GRACE_PERIOD + contact.rpc_timeout() * 2) {
        if consensus
            .inspect(member, None)
            .await
            .is_some_and(|report| !report.unfit)
        {
            fit.push(member);
        }
    }
    if fit.is_empty() || !Voters(&consensus.voter_sets()).is_quorum(|member| fit.contains(&member)) {
        return None;
    }
    consensus.fit_successor().await
}
