//! Forwards proposals to the leader, many in one message.
//!
//! There is a separate queue for each current or former leader, so that nothing waits behind a member that no
//! longer responds.

use crate::batches;
use crate::peers::Peers;
use crate::raft::{Role, Roles};
use crate::status;
use crate::store::Store;
use bytes::Bytes;
use kvstore_core::MemberId;
use parking_lot::Mutex;
use proto::raftpb::{ProposeManyRequest, ProposeResponse};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{mpsc, oneshot};
use tonic::{Code, Status};

/// The maximum number of queued proposals. Further ones get the same error as from an overloaded leader.
const QUEUE: usize = 16 * 1024;
/// How long to wait for a replaced leader's response. It may still report the results of what it has written.
const OLD_LEADER_GRACE_PERIOD: Duration = Duration::from_millis(200);

/// The presumed leader.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct Target {
    pub id: MemberId,
    pub urls: Vec<String>,
}

/// Why there is no response from the leader.
#[derive(Debug, Clone)]
pub enum ForwardError {
    /// The member that received the command isn't the leader, and nothing was written.
    NotLeader,
    /// The leader rejected the command, and nothing was written.
    Rejected(Status),
    /// The command may have been written, or may be written later.
    Lost,
}

type ForwardResult = Result<ProposeResponse, ForwardError>;

struct Proposal {
    command: Bytes,
    responder: oneshot::Sender<ForwardResult>,
}

/// Sends proposals to the leader; cheap to clone.
#[derive(Clone)]
pub struct Forwarder {
    sender: ProposalSender,
    queues: Arc<Mutex<BTreeMap<Target, mpsc::Sender<Proposal>>>>,
}

impl Forwarder {
    pub fn new(roles: Roles, peers: Peers, store: Arc<Store>) -> Self {
        Self {
            sender: ProposalSender { roles, peers, store },
            queues: Arc::default(),
        }
    }

    /// Sends `command` to the leader. Returns once this member has applied it too.
    pub async fn propose(&self, to: Target, command: Bytes) -> ForwardResult {
        let (responder, receiver) = oneshot::channel();
        self.queue(to)
            .try_send(Proposal { command, responder })
            .map_err(|_| ForwardError::Rejected(status::too_many_requests()))?;
        receiver
            .await
            .map_err(|_| ForwardError::Rejected(status::stopped()))?
    }

    fn queue(&self, to: Target) -> mpsc::Sender<Proposal> {
        let mut queues = self.queues.lock();
        let queue = queues.entry(to).or_insert_with_key(|target| {
            let (queue, proposals) = mpsc::channel(QUEUE);
            // The task ends when the last `Forwarder` is dropped.
            support::spawn(self.sender.clone().run(target.clone(), proposals));
            queue
        });
        queue.clone()
    }
}

/// The state that is needed to send proposals.
#[derive(Clone)]
struct ProposalSender {
    roles: Roles,
    peers: Peers,
    store: Arc<Store>,
}

impl ProposalSender {
    async fn run(self, target: Target, proposals: mpsc::Receiver<Proposal>) {
        let sender = Arc::new((self, target));
        batches::run(
            proposals,
            batches::WRITES_IN_FLIGHT,
            |proposal| proposal.command.len(),
            |batch| {
                let sender = Arc::clone(&sender);
                async move { sender.0.deliver(&sender.1, batch).await }
            },
        )
        .await;
    }

    async fn deliver(&self, target: &Target, batch: Vec<Proposal>) {
        let (commands, waiting): (Vec<_>, Vec<_>) = batch
            .into_iter()
            .map(|proposal| (proposal.command, proposal.responder))
            .unzip();
        let mut responses = self.send(target, commands).await.map(Vec::into_iter);
        for waiting in waiting {
            let response = match &mut responses {
                Err(error) => Err(error.clone()),
                Ok(responses) => match responses.next() {
                    None => Err(ForwardError::Rejected(Status::internal(
                        "the leader sent fewer responses than commands",
                    ))),
                    Some(response) => classify(response),
                },
            };
            // The client may have disconnected.
            let _ = waiting.send(response);
        }
    }

    async fn send(
        &self,
        target: &Target,
        commands: Vec<Bytes>,
    ) -> Result<Vec<ProposeResponse>, ForwardError> {
        let mut leader = self.peers.leader(target.id, &target.urls);
        let response = tokio::select! {
            biased;
            response = leader.propose_many(ProposeManyRequest { commands }) => response,
            // The leader was replaced, and may or may not have written the commands.
            () = async {
                replaced(&self.roles, target.id).await;
                tokio::time::sleep(OLD_LEADER_GRACE_PERIOD).await;
            } => Err(status::leader_changed()),
        };
        let responses = match response {
            Ok(response) => response.into_inner().answers,
            Err(status) if status.code() == Code::FailedPrecondition => return Err(ForwardError::NotLeader),
            Err(status) => {
                tracing::debug!(%status, "failed to forward proposals to the leader");
                self.peers.reconnect(target.id);
                // The commands may have reached the leader, so their outcome is unknown.
                return Err(ForwardError::Lost);
            }
        };
        // Clients may read from this member next and expect to see their writes.
        if let Some(last) = responses.iter().map(|response| response.index).max() {
            self.store.applied.wait(last).await;
        }
        Ok(responses)
    }
}

/// Returns when a member other than `id` is the leader.
pub async fn replaced(roles: &Roles, id: MemberId) {
    let is_replaced = |role: &Role| role.leader.is_some_and(|leader| leader != id);
    // An error means that Raft has stopped.
    let _ = roles.clone().wait_for(is_replaced).await;
}

/// Classifies the leader's response to one command. After `Unavailable`, the command may still be committed.
fn classify(response: ProposeResponse) -> ForwardResult {
    match Code::from_i32(response.code) {
        Code::Ok => Ok(response),
        Code::Unavailable => Err(ForwardError::Lost),
        code => Err(ForwardError::Rejected(Status::new(code, response.message))),
    }
}
