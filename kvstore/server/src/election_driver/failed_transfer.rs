//! Ends the term of a leader whose successor hasn't taken over.
//!
//! openraft can't abort a transfer, and such a leader takes no more writes. It may be the only member left that
//! can win an election, but openraft lets it campaign only after its own election timeout, which is minutes here.

use crate::raft::{Raft, TypeConfig};
use kvstore_core::MemberId;
use openraft::alias::VoteOf;
use openraft::errors::{Fatal, ForwardReason, LinearizableReadError, RaftError};
use openraft::raft::VoteRequest;
use openraft::raft::linearizable_read::LinearizerOption;
use std::time::Duration;

/// Makes the leader of `term` a follower if it has begun a transfer. It then campaigns like any other voter.
pub async fn step_down(raft: &Raft, id: MemberId, term: u64) -> Result<(), Fatal<TypeConfig>> {
    if !is_transferring(raft).await? {
        return Ok(());
    }
    tracing::warn!(term, "failed to transfer the leadership; stepping down");
    // Only a later vote ends a leadership. This one goes to no member, which is always safe. Raft rejects it if
    // this member has voted in a later term meanwhile.
    let abstention = VoteRequest {
        vote: VoteOf::<TypeConfig>::new(term + 1, MemberId::NONE),
        last_log_id: raft
            .with_raft_state(|state| state.log_ids.last().copied())
            .await?,
        leadership_transfer_from: Some(VoteOf::<TypeConfig>::new_committed(term, id)),
    };
    match raft.vote(abstention).await {
        Err(RaftError::Fatal(fatal)) => Err(fatal),
        _ => Ok(()),
    }
}

/// openraft shows a transfer only in its reason for refusing requests. A read that doesn't wait has no effect.
async fn is_transferring(raft: &Raft) -> Result<bool, Fatal<TypeConfig>> {
    let read = LinearizerOption::new(None, false).with_wait_timeout(Duration::ZERO);
    match Box::pin(raft.get_read_linearizer(read)).await {
        Err(RaftError::APIError(LinearizableReadError::ForwardToLeader(forward))) => {
            Ok(forward.reason == ForwardReason::LeadershipTransfer)
        }
        Err(RaftError::Fatal(fatal)) => Err(fatal),
        _ => Ok(false),
    }
}
