//! The first append of a new leader to a follower.
//!
//! openraft finds the end of a follower's log by a binary search from the middle, which takes up to ten round
//! trips. But nearly always the follower has all committed entries. So the first append starts after the last
//! committed entry instead. If the follower accepts it, this module answers openraft's search probes itself,
//! without contacting the follower.

use super::convert::log_id_in;
use super::log_store::MAX_READ_BYTES;
use super::network::{Route, append_in};
use super::transfer_timeout::TransferTimeout;
use super::types::TypeConfig;
use crate::peers::Lane;
use kvstore_storage::RaftLog;
use openraft::RPCTypes;
use openraft::alias::LogIdOf;
use openraft::errors::RPCError;
use openraft::raft::{AppendEntriesRequest, StreamAppendError, StreamAppendResult};
use prost::Message as _;
use proto::raftpb::{Entry, LogId};

/// The state of the search for the end of a follower's log.
#[derive(Clone, Copy)]
pub enum Search {
    NotBegun,
    /// The follower has just acknowledged all entries up to this one.
    Matched(Option<LogIdOf<TypeConfig>>),
    /// The search is over, and all further requests are sent to the follower.
    Over,
}

impl Search {
    /// Answers `probe` from what the follower has acknowledged; `None` if the probe has to be
    /// sent to the follower.
    ///
    /// # Errors
    /// When the follower doesn't respond.
    pub async fn handle(
        &mut self,
        route: &Route,
        timeouts: &TransferTimeout,
        probe: &AppendEntriesRequest<TypeConfig>,
    ) -> Result<Option<StreamAppendResult<TypeConfig>>, RPCError<TypeConfig>> {
        let matched = match std::mem::replace(self, Self::Over) {
            Self::NotBegun => match try_from_committed(route, timeouts, probe).await? {
                Some(Ok(matched)) => matched,
                other => return Ok(other),
            },
            Self::Matched(matched) => matched,
            Self::Over => return Ok(None),
        };
        let last = probe.entries.last().map(|entry| entry.log_id);
        if last.is_none() || probe.prev_log_id >= matched {
            return Ok(None);
        }
        // Stop using the acknowledged position once the search has reached it, because the follower may still
        // lose entries, for example if its disk is restored.
        if last < matched {
            *self = Self::Matched(matched);
        }
        Ok(Some(Ok(last.min(matched))))
    }
}

/// Sends the entries after the last committed entry in place of `probe`.
/// Returns `None` if this shortcut can't be used, or if the follower lacks the last committed entry.
async fn try_from_committed(
    route: &Route,
    timeouts: &TransferTimeout,
    probe: &AppendEntriesRequest<TypeConfig>,
) -> Result<Option<StreamAppendResult<TypeConfig>>, RPCError<TypeConfig>> {
    let Some((committed, entries)) = uncommitted(&route.network.log, probe) else {
        return Ok(None);
    };
    let last = entries.last().and_then(|entry| entry.id).unwrap_or(committed);
    let message = route.append_of(probe, Some(committed), entries);
    let link = route.link(Lane::Data);
    let response = link
        .call(
            timeouts.for_data(message.encoded_len()),
            link.raft().append(message),
        )
        .await;
    let response = append_in(response.map_err(|error| route.error(RPCTypes::AppendEntries, error))?)?;
    let result = response.into_stream_result(Some(log_id_in(committed)), Some(log_id_in(last)));
    Ok(Some(result).filter(|result| !matches!(result, Err(StreamAppendError::Conflict(_)))))
}

/// Returns the id of the last committed entry, and the entries after it. That entry must be from an earlier
/// term and come after the `prev_log_id` of `probe`; otherwise the result is `None`.
fn uncommitted(log: &RaftLog, probe: &AppendEntriesRequest<TypeConfig>) -> Option<(LogId, Vec<Entry>)> {
    let term = probe.vote.leader_id.term;
    let is_further = |id: &LogId| Some(id.index) > probe.prev_log_id.map(|id| id.index);
    let committed = log.committed().filter(|id| id.term < term && is_further(id))?;
    // A read error can be ignored here, because openraft will hit and report it too.
    let mut entries = log.read(committed.index + 1, u64::MAX, MAX_READ_BYTES).ok()?;
    // Send entries up to the first one of this term, where openraft's search ends.
    let own = entries
        .iter()
        .position(|entry| entry.id.is_some_and(|id| id.term >= term));
    entries.truncate(own.map_or(entries.len(), |at| at + 1));
    // The log may have been purged, or may belong to a later leader by now.
    let continues = entries.first()?.id?.index == committed.index + 1;
    let is_own = entries.last()?.id?.term == term;
    (continues && is_own).then_some((committed, entries))
}
