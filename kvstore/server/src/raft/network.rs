//! openraft's network, on top of the Raft service of the other members.

use super::append_stream::{self, Opened};
use super::convert::{entry_out, log_id_in, log_id_out, vote_in, vote_out};
use super::heartbeats::Heartbeats;
use super::snapshot_sender::send_snapshot;
use super::state_machine::SnapshotData;
use super::transfer_timeout::TransferTimeout;
use super::types::{PeerNode, TypeConfig};
use crate::commit_notice::AwaitedCommit;
use crate::election::Contact;
use crate::metrics::Metrics;
use crate::peers::{CallError, Lane, Link, Peers};
use crate::retention::Retention;
use futures::future::BoxFuture;
use futures::{FutureExt as _, Stream};
use kvstore_core::{ClusterId, MemberId};
use openraft::alias::{LogIdOf, SnapshotOf, VoteOf};
use openraft::errors::{NetworkError, RPCError, ReplicationClosed, StreamingError, Timeout, Unreachable};
use openraft::network::{Backoff, RPCOption, RaftNetworkFactory, RaftNetworkV2, stream_append_sequential};
use openraft::raft::{
    AppendEntriesRequest, AppendError, AppendResult, ConflictHint, SnapshotResponse, TransferLeaderRequest,
    TransferLeaderResponse, VoteRequest, VoteResponse,
};
use openraft::{OptionalSend, RPCTypes};
use prost::Message as _;
use proto::raftpb;
use std::sync::Arc;
use std::time::Duration;
use support::{Bug, InjectedBug};
use tokio::time::Instant;
use tonic::Status;
use tracing::{Span, instrument};

/// How often an unreachable member is tried again, so that a restarted one is back within a heartbeat or two.
const RETRY_INTERVAL: Duration = Duration::from_millis(100);
/// The timeout of a vote request or a leadership transfer.
/// It can be long, because the next election doesn't wait for it.
const ELECTION_CALL_TIMEOUT: Duration = Duration::from_secs(30);

/// Creates connections for openraft.
#[derive(Clone)]
pub struct RaftNetwork {
    pub cluster: ClusterId,
    pub id: MemberId,
    pub peers: Peers,
    pub contact: Arc<Contact>,
    pub retention: Arc<Retention>,
    pub awaited_commit: AwaitedCommit,
    pub metrics: Arc<Metrics>,
    pub injected_bug: InjectedBug,
}

impl RaftNetworkFactory<TypeConfig> for RaftNetwork {
    type Network = Connection;

    async fn new_heartbeat_client(&mut self, target: MemberId, node: &PeerNode) -> Connection {
        Connection {
            heartbeats: Some(Heartbeats::new()),
            ..self.new_client(target, node).await
        }
    }

    async fn new_client(&mut self, target: MemberId, node: &PeerNode) -> Connection {
        self.peers.learn(target, &node.peer_urls);
        Connection {
            route: Route {
                network: self.clone(),
                target,
                span: tracing::info_span!(parent: None, "replication", peer = %target),
            },
            heartbeats: None,
            timeouts: TransferTimeout::new(Arc::clone(&self.contact)),
        }
    }
}

/// The network and the id of one target member.
#[derive(Clone)]
pub(super) struct Route {
    pub network: RaftNetwork,
    pub target: MemberId,
    /// The parent span for log events about the target member.
    /// Appends don't enter the span, so it adds no overhead.
    pub span: Span,
}

impl Route {
    pub fn link(&self, lane: Lane) -> Link {
        self.network.peers.link(self.target, lane)
    }

    fn receiver(&self) -> Option<raftpb::Receiver> {
        Some(raftpb::Receiver {
            cluster: self.network.cluster.0,
            member: self.target.0,
        })
    }

    /// Converts openraft's append request to our message.
    pub fn append_out(&self, request: &AppendEntriesRequest<TypeConfig>) -> raftpb::AppendRequest {
        let message = raftpb::AppendRequest {
            vote: Some(vote_out(&request.vote)),
            previous: request.prev_log_id.as_ref().map(log_id_out),
            entries: request.entries.iter().map(entry_out).collect(),
            committed: request.leader_commit.as_ref().map(log_id_out),
            to: self.receiver(),
            without_quorum: self.network.contact.has_given_up(request.vote.leader_id.term),
        };
        let peer = self.network.metrics.peers.for_member(self.target);
        peer.sent_bytes.inc_by(message.encoded_len() as u64);
        message
    }

    /// Records that an append or a stream of them has failed.
    pub fn failed(&self) {
        self.network
            .metrics
            .peers
            .for_member(self.target)
            .send_failures
            .inc();
    }

    /// Converts a failed call to openraft's error type.
    pub fn error(&self, action: RPCTypes, error: CallError) -> RPCError<TypeConfig> {
        tracing::debug!(parent: &self.span, %action, %error, "failed to call a peer");
        match error {
            // Report every failure as `Unreachable`, so that openraft backs off before it retries.
            CallError::Failed(status) => Unreachable::new(&status).into(),
            CallError::Timeout(timeout) => Timeout {
                action,
                id: self.network.id,
                target: self.target,
                timeout,
            }
            .into(),
        }
    }
}

/// The connection through which one of openraft's tasks reaches a member.
pub struct Connection {
    route: Route,
    /// Set only on the connection that sends heartbeats.
    heartbeats: Option<Heartbeats>,
    timeouts: TransferTimeout,
}

/// Converts the response to an append that begins after `previous` and ends with `last`.
pub(super) fn append_in(
    response: raftpb::AppendResponse,
    previous: Option<LogIdOf<TypeConfig>>,
    last: Option<LogIdOf<TypeConfig>>,
) -> Result<AppendResult<TypeConfig>, RPCError<TypeConfig>> {
    use raftpb::append_response::Result as Outcome;
    let invalid = |text| NetworkError::new(&Status::internal(text));
    Ok(match response.result {
        Some(Outcome::Success(_)) => Ok(last),
        Some(Outcome::Partial(partial)) => Ok(partial.matching.map(log_id_in)),
        Some(Outcome::Conflict(_)) => Err(AppendError::Conflict {
            log_id: previous.ok_or_else(|| invalid("an append at the start of the log got a conflict"))?,
            hint: response
                .hint
                .map(|hint| ConflictHint::new(hint.log_ids.into_iter().map(log_id_in).collect())),
        }),
        Some(Outcome::HigherVote(vote)) => Err(AppendError::HigherVote(vote_in(Some(vote)))),
        None => return Err(invalid("an append response has no result").into()),
    })
}

impl RaftNetworkV2<TypeConfig> for Connection {
    type SnapshotData = SnapshotData;

    async fn append_entries(
        &mut self,
        request: AppendEntriesRequest<TypeConfig>,
        _option: RPCOption,
    ) -> Result<AppendResult<TypeConfig>, RPCError<TypeConfig>> {
        let Some(heartbeats) = &mut self.heartbeats else {
            return Err(NetworkError::new(&Status::internal("entries are only sent on a stream")).into());
        };
        let response = heartbeats.send(&self.route, &request).await;
        let response = response.map_err(|error| self.route.error(RPCTypes::AppendEntries, error))?;
        append_in(response, request.prev_log_id, request.last_log_id())
    }

    fn stream_append<'s, S>(&'s mut self, input: S, option: RPCOption) -> BoxFuture<'s, Opened<'s>>
    where
        S: Stream<Item = AppendEntriesRequest<TypeConfig>> + OptionalSend + Unpin + 'static,
    {
        if self.heartbeats.is_some() {
            return stream_append_sequential(self, input, option);
        }
        async move { Ok(append_stream::open(&self.route, &mut self.timeouts, input)) }.boxed()
    }

    async fn vote(
        &mut self,
        request: VoteRequest<TypeConfig>,
        _option: RPCOption,
    ) -> Result<VoteResponse<TypeConfig>, RPCError<TypeConfig>> {
        let message = raftpb::VoteRequest {
            vote: Some(vote_out(&request.vote)),
            last_log: request.last_log_id.as_ref().map(log_id_out),
            leadership_transfer: request.leadership_transfer_from.is_some(),
            to: self.route.receiver(),
        };
        let timeout = if self.route.network.injected_bug.is(Bug::FixedRaftDeadlines) {
            Duration::from_millis(45)
        } else {
            ELECTION_CALL_TIMEOUT
        };
        let link = self.route.link(Lane::Control);
        let response = link.call(timeout, link.raft().vote(message)).await;
        let response = response.map_err(|error| self.route.error(RPCTypes::Vote, error))?;
        Ok(VoteResponse {
            vote: vote_in(response.vote),
            vote_granted: response.granted,
            last_log_id: response.last_log.map(log_id_in),
        })
    }

    #[instrument(name = "send_snapshot", parent = &self.route.span, skip_all)]
    async fn full_snapshot(
        &mut self,
        vote: VoteOf<TypeConfig>,
        snapshot: SnapshotOf<TypeConfig, SnapshotData>,
        cancel: impl Future<Output = ReplicationClosed> + OptionalSend + 'static,
        _option: RPCOption,
    ) -> Result<SnapshotResponse<TypeConfig>, StreamingError<TypeConfig>> {
        let SnapshotData::Here(store) = snapshot.snapshot else {
            let reason = Status::internal("a snapshot can't be sent before it is installed");
            return Err(StreamingError::Network(NetworkError::new(&reason)));
        };
        // The state that is sent may be newer, but openraft continues after this entry.
        let index = snapshot.meta.last_log_id.map_or(0, |id| id.index);
        let pin = self.route.network.retention.pin(index);
        let first = raftpb::SnapshotChunk {
            vote: Some(vote_out(&vote)),
            to: self.route.receiver(),
            ..raftpb::SnapshotChunk::default()
        };
        let peer = self.route.network.metrics.peers.for_member(self.route.target);
        let sending = peer.sending_snapshot();
        let link = self.route.link(Lane::Data);
        let send = send_snapshot(&link, &mut self.timeouts, store, first);
        let cancel = std::pin::pin!(cancel);
        tokio::select! {
            biased;
            closed = cancel => Err(StreamingError::Closed(closed)),
            response = send => {
                let response = response.map_err(|error| self.route.error(RPCTypes::InstallSnapshot, error))?;
                sending.succeeded();
                pin.delivered(self.route.target, Instant::now());
                tracing::info!("peer-id" = %self.route.target, "sent a snapshot");
                Ok(SnapshotResponse::new(vote_in(response.vote)))
            }
        }
    }

    async fn transfer_leader(
        &mut self,
        request: TransferLeaderRequest<TypeConfig>,
        _option: RPCOption,
    ) -> Result<TransferLeaderResponse<TypeConfig>, RPCError<TypeConfig>> {
        let message = raftpb::TransferLeaderRequest {
            from: Some(vote_out(request.from_leader())),
            to: request.to_node_id().0,
            last_log: request.last_log_id().map(log_id_out),
            receiver: self.route.receiver(),
        };
        let link = self.route.link(Lane::Control);
        let response = link
            .call(ELECTION_CALL_TIMEOUT, link.raft().transfer_leader(message))
            .await;
        let response = response.map_err(|error| self.route.error(RPCTypes::TransferLeader, error))?;
        if !response.accepted {
            return Err(NetworkError::new(&Status::failed_precondition(response.reason)).into());
        }
        Ok(Ok(()))
    }

    fn backoff(&self) -> Option<Backoff> {
        Some(Backoff::new(std::iter::repeat(RETRY_INTERVAL)))
    }
}
