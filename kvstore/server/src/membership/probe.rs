//! Probes every other member once a second. The responses also say how much space the members have.
//!
//! This has three purposes. It measures round trips, from which election timeouts are derived. It keeps
//! connections open, so that an election needs no handshake. And it tells a member that it was removed: such
//! a member may not have the log entry that removed it, and may even have a leader, if a forced new cluster
//! has left a majority behind. Any member may respond, because its response is based on committed state.
//!
//! A member also stops if the address of another member now belongs to a cluster that was recovered from this
//! one ([`crate::recover`]). Otherwise a majority of the former members would go on accepting writes. A
//! recovered copy at any other address isn't noticed, so trying out a backup doesn't stop the original.

use super::identity_store::IdentityStore;
use crate::budget::HEADROOM_HEADER;
use crate::consensus::Consensus;
use crate::election::{PROBE_INTERVAL, Sample};
use crate::member_error::MemberError;
use crate::peers::{CallError, Lane};
use futures::StreamExt as _;
use futures::stream::FuturesUnordered;
use kvstore_core::{ClusterId, MemberId, is_removed_member, recovered_at};
use kvstore_storage::StorageError;
use proto::raftpb::{DescribeRequest, DescribeResponse, Standing};
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

/// How often a member checks its own state for new members to probe, and for its own removal.
const TICK_INTERVAL: Duration = Duration::from_millis(250);
/// The connections for log data and for client requests are checked only once in this many probes.
const PROBES_PER_CHECK: u32 = 10;
/// A probe gets this much more time than other requests, because it has to measure unexpectedly slow links.
const PROBE_TIMEOUT_MARGIN: Duration = Duration::from_secs(2);
/// How often a waiting probe checks whether this member's own timers are late.
const LAG_INTERVAL: Duration = Duration::from_millis(50);
/// If more than this was sent to a member since the last probe, the next may wait in the link's queue.
const BUSY_BYTES: u64 = 100_000;

/// How the probing of a member has ended.
enum End {
    /// The probed member has left the cluster.
    Left(MemberId),
    /// The probed member reports that this one was removed, or belongs to a cluster that has replaced ours.
    Removed,
}

/// Probes the other members until `cancel` is cancelled.
///
/// # Errors
/// [`MemberError::Removed`] if this member no longer belongs to the cluster.
/// This is recorded durably, so the member won't start again.
pub async fn probe_peers(
    consensus: Consensus,
    identity_store: Arc<IdentityStore>,
    cancel: CancellationToken,
) -> Result<(), MemberError> {
    let mut probed = BTreeSet::from([consensus.id]);
    let mut probes = FuturesUnordered::new();
    while !is_removed_member(&*consensus.store().view(), consensus.id).map_err(StorageError::from)? {
        let new = consensus.members().into_keys().filter(|id| probed.insert(*id));
        probes.extend(new.map(|id| probe(&consensus, id)));
        tokio::select! {
            biased;
            () = cancel.cancelled() => return Ok(()),
            Some(end) = probes.next() => match end {
                End::Removed => break,
                End::Left(id) => {
                    probed.remove(&id);
                    consensus.contact().retain(|id| probed.contains(&id));
                }
            },
            () = tokio::time::sleep(TICK_INTERVAL) => {}
        }
    }
    tracing::error!("this member has been permanently removed from the cluster");
    identity_store.settle(Standing::Removed)?;
    Err(MemberError::Removed)
}

async fn probe(consensus: &Consensus, id: MemberId) -> End {
    let mut successes = 0_u32;
    let mut sent_before = 0;
    let links = &consensus.contact().links;
    while let Some(node) = consensus.members().remove(&id) {
        consensus.peers().learn(id, &node.peer_urls);
        let asked = Instant::now();
        let (response, lag) = with_lag(describe(consensus, id, Lane::Control)).await;
        let Ok(description) = response else {
            links.lock().record(id, Sample::Failed);
            successes = 0;
            consensus.store().budget.set_peer_limit(id, None);
            tokio::time::sleep(TICK_INTERVAL).await;
            continue;
        };
        let took = asked.elapsed();
        if description.removed && ClusterId(description.cluster) == consensus.cluster_id {
            return End::Removed;
        }
        if is_successor(consensus, &description) {
            tracing::error!(
                at = node.peer_urls.join(","),
                cluster = %ClusterId(description.cluster),
                "the cluster was recovered without this member, which stops and keeps its data"
            );
            return End::Removed;
        }
        // Don't measure the first probe, because it includes a handshake.
        if successes > 0 {
            consensus.contact().record_round_trip(id, took);
            let metrics = consensus.store().metrics.peers.for_member(id);
            metrics.responded(took);
            let sent = metrics.sent_bytes.get();
            let is_busy = lag * 4 > took || sent.saturating_sub(sent_before) > BUSY_BYTES;
            sent_before = sent;
            let sample = if is_busy && took > LAG_INTERVAL {
                Sample::Busy
            } else {
                Sample::RoundTrip(took)
            };
            links.lock().record(id, sample);
        }
        if successes % PROBES_PER_CHECK == 1 {
            // The results don't matter: a failed call causes its connection to be replaced.
            let _ = tokio::join!(
                describe(consensus, id, Lane::Data),
                describe(consensus, id, Lane::Requests)
            );
        }
        if successes > 0 {
            tokio::time::sleep(PROBE_INTERVAL).await;
        }
        successes = successes.wrapping_add(1);
    }
    End::Left(id)
}

/// Also returns by how much timers were late in total while `call` ran.
async fn with_lag<T>(call: impl Future<Output = T>) -> (T, Duration) {
    let mut call = std::pin::pin!(call);
    let mut lag = Duration::ZERO;
    loop {
        let due = Instant::now() + LAG_INTERVAL;
        let outcome = tokio::time::timeout_at(due, call.as_mut()).await;
        lag += due.elapsed();
        if let Ok(outcome) = outcome {
            return (outcome, lag);
        }
    }
}

/// Whether the response comes from a cluster that was recovered later than ours.
/// Returns `false` after a read error, which stops this member anyway.
fn is_successor(consensus: &Consensus, description: &DescribeResponse) -> bool {
    ClusterId(description.cluster) != consensus.cluster_id
        && recovered_at(&*consensus.store().view()).is_ok_and(|own| description.recovered_at > own)
}

async fn describe(consensus: &Consensus, id: MemberId, lane: Lane) -> Result<DescribeResponse, CallError> {
    let link = consensus.peers().link(id, lane);
    let request = DescribeRequest { from: consensus.id.0 };
    let call = async {
        let response = link.members().describe(request).await?;
        // Earlier releases don't report their headroom.
        let reported = response.metadata().get(HEADROOM_HEADER);
        let headroom = reported.and_then(|value| value.to_str().ok()?.parse().ok());
        let store = consensus.store();
        let limit = store
            .maintenance
            .in_use()
            .saturating_add(headroom.unwrap_or(u64::MAX));
        store.budget.set_peer_limit(id, Some(limit));
        Ok(response)
    };
    link.call(consensus.contact().rpc_timeout() + PROBE_TIMEOUT_MARGIN, call)
        .await
}
