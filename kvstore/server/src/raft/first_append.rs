//! The first append of a new leader to a follower.
//!
//! openraft starts after the last entry of the earlier terms. If the follower lacks it, as is common under load, a
//! binary search follows, which takes up to ten round trips. But nearly always the follower has all committed entries.
//! So the first append starts after the last committed entry instead.

use super::convert::log_id_in;
use super::log_store::MAX_READ_BYTES;
use super::network::{Route, append_in};
use super::transfer_timeout::TransferTimeout;
use super::types::TypeConfig;
use crate::peers::Lane;
use kvstore_storage::RaftLog;
use openraft::RPCTypes;
use openraft::errors::RPCError;
use openraft::raft::{AppendEntriesRequest, AppendResult};
use prost::Message as _;
use proto::raftpb::{Entry, LogId};

/// Sends the entries after the last committed entry in place of `probe`, and returns the result of `probe`.
/// Returns `None` if `probe` has to be sent as it is.
///
/// # Errors
/// When the follower doesn't respond.
pub async fn send_from_committed(
    route: &Route,
    timeouts: &TransferTimeout,
    probe: &AppendEntriesRequest<TypeConfig>,
) -> Result<Option<AppendResult<TypeConfig>>, RPCError<TypeConfig>> {
    let Some((committed, entries)) = uncommitted(&route.network.log, probe) else {
        return Ok(None);
    };
    let last = entries.last().and_then(|entry| entry.id).map(log_id_in);
    let message = route.append_of(probe, Some(committed), entries);
    let link = route.link(Lane::Data);
    let response = link
        .call(
            timeouts.for_data(message.encoded_len()),
            link.raft().append(message),
        )
        .await;
    let response = response.map_err(|error| route.error(RPCTypes::AppendEntries, error))?;
    // A follower that lacks the committed entry also lacks the later one that `probe` names.
    append_in(response, probe.prev_log_id, last).map(Some)
}

/// Returns the id of the last committed entry, and the entries after it up to the first one of `probe`. The result is
/// `None` unless that is the first entry of this term, and uncommitted entries precede it.
fn uncommitted(log: &RaftLog, probe: &AppendEntriesRequest<TypeConfig>) -> Option<(LogId, Vec<Entry>)> {
    let (previous, first) = (probe.prev_log_id?, probe.entries.first()?.log_id);
    let term = probe.vote.leader_id.term;
    if **previous.committed_leader_id() == term || **first.committed_leader_id() != term {
        return None;
    }
    let committed = log.committed().filter(|id| id.index < previous.index)?;
    // A read error can be ignored here, because openraft will hit and report it too.
    let entries = log
        .read(committed.index + 1, first.index + 1, MAX_READ_BYTES)
        .ok()?;
    // The log may have been purged, or may belong to a later leader by now.
    let continues = entries.first()?.id?.index == committed.index + 1;
    let is_whole = log_id_in(entries.last()?.id?) == first;
    (continues && is_whole).then_some((committed, entries))
}
