//! Batches the proposals of this member's own clients while it is the leader, so that many share
//! one log write.

use crate::batches;
use crate::raft::{CommandBytes, PeerNode, Raft, Runtime, TypeConfig};
use crate::reply::Reply;
use crate::status;
use bytes::Bytes;
use futures::stream::{self, Stream, StreamExt as _};
use kvstore_core::MemberId;
use openraft::errors::{ClientWriteError, Fatal, ForwardToLeader};
use openraft::raft::{WriteOption, WriteResult};
use support::Random;
use tokio::sync::{mpsc, oneshot};
use tonic::Status;

/// The maximum number of queued proposals. More can't be processed in time and are rejected.
const QUEUE: usize = 16 * 1024;

/// Why this member couldn't handle a proposal or a read itself.
pub enum LocalError {
    /// This member isn't the leader, and nothing was written. Contains the leader, if it is known.
    Leader(Option<(MemberId, PeerNode)>),
    Failed(Status),
}

type ProposalResult = Result<(Reply, u64), LocalError>;

struct Proposal {
    command: Bytes,
    responder: oneshot::Sender<ProposalResult>,
}

/// Proposes to this member's own Raft; cheap to clone.
#[derive(Clone)]
pub struct LocalProposals {
    queue: mpsc::Sender<Proposal>,
}

impl LocalProposals {
    /// Starts the task that batches proposals. It runs until all handles are dropped.
    pub fn start(raft: Raft, random: Random) -> Self {
        let (queue, proposals) = mpsc::channel(QUEUE);
        support::spawn(batches::run(
            proposals,
            batches::WRITES_IN_FLIGHT,
            |proposal: &Proposal| proposal.command.len(),
            move |batch| {
                let write = write(raft.clone(), batch);
                // Set a task-local seed, from which openraft draws its random numbers.
                Runtime::scope(random.u64(), write)
            },
        ));
        Self { queue }
    }

    /// Replicates `command`. Returns its result and log index.
    ///
    /// # Errors
    /// When this member isn't the leader, or the result is unknown.
    pub async fn propose(&self, command: Bytes) -> ProposalResult {
        let (responder, receiver) = oneshot::channel();
        self.queue
            .try_send(Proposal { command, responder })
            .map_err(|_| LocalError::Failed(status::too_many_requests()))?;
        receiver
            .await
            .map_err(|_| LocalError::Failed(status::stopped()))?
    }
}

async fn write(raft: Raft, batch: Vec<Proposal>) {
    let (commands, waiting): (Vec<_>, Vec<_>) = batch
        .into_iter()
        .map(|proposal| (CommandBytes(proposal.command), proposal.responder))
        .unzip();
    let results = raft
        .client_write_many(commands, WriteOption::default())
        .await
        .ok();
    send_results(stream::iter(results).flatten().map(proposal_result), waiting).await;
}

fn proposal_result(result: Result<WriteResult<TypeConfig>, Fatal<TypeConfig>>) -> ProposalResult {
    match result {
        Ok(Ok(done)) => Ok((done.response, done.log_id.index)),
        Ok(Err(ClientWriteError::ForwardToLeader(forward))) => Err(LocalError::Leader(leader_of(forward))),
        // The next leader may still commit the command, so it must not be retried.
        Ok(Err(_)) => Err(LocalError::Failed(status::leader_changed())),
        Err(_) => Err(LocalError::Failed(status::stopped())),
    }
}

/// Sends each result to its waiter. If Raft stops, for example on a full disk, the stream ends early, and the
/// remaining waiters get an error.
async fn send_results(
    responses: impl Stream<Item = ProposalResult>,
    waiting: Vec<oneshot::Sender<ProposalResult>>,
) {
    let mut responses = std::pin::pin!(responses.fuse());
    for waiting in waiting {
        let response = responses.next().await;
        // The client may have disconnected.
        let _ = waiting.send(response.unwrap_or_else(|| Err(LocalError::Failed(status::stopped()))));
    }
}

/// The leader that openraft's error points to, if it knows one.
pub fn leader_of(forward: ForwardToLeader<TypeConfig>) -> Option<(MemberId, PeerNode)> {
    Some((forward.leader_id?, forward.leader_node.unwrap_or_default()))
}

#[cfg(test)]
mod tests {
    use super::{LocalError, ProposalResult, send_results};
    use crate::status;
    use futures::stream;
    use tokio::sync::oneshot;

    #[tokio::test]
    async fn who_waits_behind_the_last_answer_of_a_raft_that_stops_is_told_so() {
        // Like openraft's future, it must not be polled after completion.
        let last = stream::unfold(Some(()), |first| async move {
            first.map(|()| (Err(LocalError::Failed(status::leader_changed())), None))
        });
        let (waiting, responses): (Vec<_>, Vec<_>) =
            (0..4).map(|_| oneshot::channel::<ProposalResult>()).unzip();
        send_results(last, waiting).await;
        let mut texts = Vec::new();
        for response in responses {
            match response.await.expect("an answer") {
                Err(LocalError::Failed(status)) => texts.push(status.message().to_owned()),
                _ => texts.push("done".to_owned()),
            }
        }
        let stopped = status::stopped().message().to_owned();
        let first = status::leader_changed().message().to_owned();
        assert_eq!(texts, [first, stopped.clone(), stopped.clone(), stopped]);
    }
}
