//! Probes every other member once a second. The responses also say how much space the members have, and their time.
//!
//! This has three purposes. It measures round trips, from which election timeouts are derived. It keeps
//! connections open, so that an election needs no handshake. And it tells a member that it was removed: such
//! a member may not have the log entry that removed it, and may even have a leader, if a forced new cluster
//! has left a majority behind. Any member may respond, because its response is based on committed state.
//!
//! A member also stops if the address of another member now belongs to a cluster that was recovered from this
//! one ([`crate::recover`]). Otherwise a majority of the former members would go on accepting writes. A
//! recovered copy at any other address isn't noticed, so trying out a backup doesn't stop the original.
//!
//! A member of any other cluster at such an address counts as down, and is reported. Neither side stops or
//! changes its data, because neither can know which cluster the operator wants.

use super::identity_store::IdentityStore;
use crate::budget::HEADROOM_HEADER;
use crate::clocks::CLOCK_HEADER;
use crate::consensus::Consensus;
use crate::election::{PROBE_INTERVAL, Sample};
use crate::identity::is_unattached;
use crate::member_error::MemberError;
use crate::peers::{CallError, Lane};
use futures::StreamExt as _;
use futures::stream::FuturesUnordered;
use jiff::Timestamp;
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

/// How often a member reports that another cluster has taken a member's address.
const REPORT_INTERVAL: Duration = Duration::from_secs(30);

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
    let mut next_report = Instant::now();
    let links = &consensus.contact().links;
    while let Some(node) = consensus.members().remove(&id) {
        consensus.peers().learn(id, &node.peer_urls);
        let asked = Instant::now();
        let (response, lag) = with_lag(describe(consensus, id, Lane::Control)).await;
        let took = asked.elapsed();
        let description = response.ok();
        let is_ours = |other: &DescribeResponse| ClusterId(other.cluster) == consensus.cluster_id;
        match &description {
            Some(other) if is_ours(other) && has_removed_us(consensus, other) => return End::Removed,
            Some(other) if is_successor(consensus, other) => {
                tracing::error!(
                    at = node.peer_urls.join(","),
                    cluster = %ClusterId(other.cluster),
                    "the cluster was recovered without this member, which stops and keeps its data"
                );
                return End::Removed;
            }
            Some(other) if !is_ours(other) && !is_unattached(other.standing()) && asked >= next_report => {
                next_report = asked + REPORT_INTERVAL;
                report_other_cluster(consensus, &node.peer_urls, other);
            }
            _ => {}
        }
        if !description.as_ref().is_some_and(is_ours) {
            links.lock().record(id, Sample::Failed);
            successes = 0;
            consensus.store().budget.set_peer_limit(id, None);
            consensus.clocks().forget(id);
            tokio::time::sleep(TICK_INTERVAL).await;
            continue;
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

/// Whether a member of this cluster reports our removal. Two survivors that were each forced to be a new cluster
/// have removed each other, so the word of a removed member doesn't count.
fn has_removed_us(consensus: &Consensus, description: &DescribeResponse) -> bool {
    description.removed
        && is_removed_member(&*consensus.store().view(), MemberId(description.member))
            .is_ok_and(|is_removed| !is_removed)
}

fn report_other_cluster(consensus: &Consensus, peer_urls: &[String], description: &DescribeResponse) {
    tracing::error!(
        at = peer_urls.join(","),
        "own-cluster" = %consensus.cluster_id,
        "other-cluster" = %ClusterId(description.cluster),
        "a member's address belongs to another cluster, which was founded or restored separately. The two share no \
         data, and this member keeps its own. If members were started without their data, as before their disks were \
         mounted, stop them and start them with it"
    );
}

/// Whether the response comes from a cluster that was recovered later than ours.
/// Returns `false` after a read error, which stops this member anyway.
fn is_successor(consensus: &Consensus, description: &DescribeResponse) -> bool {
    ClusterId(description.cluster) != consensus.cluster_id
        && !is_unattached(description.standing())
        && recovered_at(&*consensus.store().view()).is_ok_and(|own| description.recovered_at > own)
}

async fn describe(consensus: &Consensus, id: MemberId, lane: Lane) -> Result<DescribeResponse, CallError> {
    let link = consensus.peers().link(id, lane);
    let request = DescribeRequest { from: consensus.id.0 };
    let call = async {
        let asked = consensus.clocks().now();
        let response = link.members().describe(request).await?;
        // A member reports these once it has joined, and one of 0.4.0 doesn't report its time.
        let reported = |header| response.metadata().get(header)?.to_str().ok();
        match reported(CLOCK_HEADER).and_then(|time| Timestamp::from_second(time.parse().ok()?).ok()) {
            Some(time) => consensus.clocks().record(id, asked, time),
            None => consensus.clocks().forget(id),
        }
        let headroom = reported(HEADROOM_HEADER).and_then(|bytes| bytes.parse().ok());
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
