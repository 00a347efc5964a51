//! The Raft service, called by other members.

use super::convert::{entry_in, log_id_in, log_id_out, stored_membership_in, vote_in, vote_out};
use super::gate::{Inside, RaftGate};
use super::sequence::check_sequence;
use super::snapshot_receiver::{ReceivedSnapshot, SnapshotReceiver, disk_full};
use super::state_machine::SnapshotData;
use super::types::{Runtime, TypeConfig};
use crate::auth::last_late_entry;
use crate::election::{Candidate, Quality};
use crate::metrics::Metrics;
use crate::stall::Work;
use futures::stream::BoxStream;
use futures::{StreamExt as _, TryFutureExt as _, TryStreamExt as _};
use kvstore_core::MemberId;
use kvstore_storage::{Engine, check_state_format};
use openraft::alias::{SnapshotMetaOf, SnapshotOf};
use openraft::async_runtime::WatchReceiver as _;
use openraft::raft::{AppendEntriesRequest, AppendError, AppendResult, TransferLeaderRequest, VoteRequest};
use prost::Message as _;
use proto::raftpb::raft_server;
use proto::raftpb::{self, append_response};
use std::sync::Arc;
use std::time::Duration;
use support::Random;
use tokio_util::sync::CancellationToken;
use tonic::{Request, Response, Status, Streaming};
use tracing::{Span, field, instrument};

/// Serves Raft messages.
pub struct RaftService {
    gate: Arc<RaftGate>,
    snapshots: SnapshotReceiver,
    random: Random,
    metrics: Arc<Metrics>,
    stop: CancellationToken,
}

impl RaftService {
    /// Creates the service. Cancelling `stop` ends its streams.
    pub fn new(
        gate: Arc<RaftGate>,
        engine: Arc<dyn Engine>,
        random: Random,
        metrics: Arc<Metrics>,
        stop: CancellationToken,
    ) -> Self {
        Self {
            gate,
            snapshots: SnapshotReceiver::new(engine),
            random,
            metrics,
            stop,
        }
    }

    /// Runs `future` with a task-local random seed, from which openraft draws its random numbers.
    async fn seeded<F: Future>(&self, future: F) -> F::Output {
        Runtime::scope(self.random.u64(), future).await
    }
}

fn fatal(error: impl std::fmt::Display) -> Status {
    Status::unavailable(format!("raft: {error}"))
}

fn term_of(vote: Option<raftpb::Vote>) -> u64 {
    vote.and_then(|vote| vote.leader).unwrap_or_default().term
}

fn candidate_of(request: &raftpb::VoteRequest) -> Candidate {
    let id = request.vote.and_then(|vote| vote.leader).unwrap_or_default().node;
    Candidate::new(MemberId(id), request.last_log)
}

/// The response to a vote request that is decided without asking openraft.
fn own_response(inside: &Inside, granted: bool) -> Response<raftpb::VoteResponse> {
    let known = inside.raft.server_metrics().borrow_watched().vote;
    Response::new(raftpb::VoteResponse {
        vote: Some(vote_out(&known)),
        granted,
        last_log: inside.contact.last_log(),
    })
}

/// Records an append before Raft sees it. Returns for how long this member promises its leader not to vote.
///
/// A member without room refuses entries. It falls behind, and catches up when there is space.
fn hear(inside: &Inside, message: &raftpb::AppendRequest) -> Result<Duration, Status> {
    if let Err(error) = check_sequence(message) {
        log_limit::error!(%error, "refused an append of another member");
        return Err(Status::invalid_argument(error.to_string()));
    }
    let Inside { store, contact, .. } = inside;
    if !message.entries.is_empty() {
        if !store.budget.can_follow() {
            return Err(disk_full());
        }
        if let Some(last) = last_late_entry(message, contact.reported_commit(), store.applied.get()) {
            store.auth.ignore_logins_through(last);
        }
    }
    if message.without_quorum {
        return Ok(Duration::ZERO);
    }
    contact
        .hear(term_of(message.vote), message.committed)
        .map_err(fatal)
}

/// Waits for a sync that is late, because openraft would respond to a heartbeat without it. The leader takes a
/// response to mean that this member can store entries, when it transfers its leadership or changes the voters.
///
/// # Errors
/// When the sync has stalled, so that heartbeats don't pile up.
async fn await_late_sync(inside: &Inside) -> Result<(), Status> {
    loop {
        if let Some(stall) = inside.store.stalls.current()
            && stall.work == Work::Sync
        {
            return Err(Status::aborted(stall.to_string()));
        }
        if !inside.contact.is_sync_late() {
            return Ok(());
        }
        tokio::time::sleep(inside.contact.heartbeat).await;
    }
}

fn append_in(metrics: &Metrics, message: raftpb::AppendRequest) -> AppendEntriesRequest<TypeConfig> {
    if let Some(leader) = message.vote.as_ref().and_then(|vote| vote.leader.as_ref()) {
        let peer = metrics.peers.for_member(MemberId(leader.node));
        peer.received_bytes.inc_by(message.encoded_len() as u64);
    }
    AppendEntriesRequest {
        vote: vote_in(message.vote),
        prev_log_id: message.previous.map(log_id_in),
        entries: message.entries.into_iter().map(entry_in).collect(),
        leader_commit: message.committed.map(log_id_in),
    }
}

fn response_of(result: append_response::Result) -> raftpb::AppendResponse {
    raftpb::AppendResponse {
        result: Some(result),
        ..raftpb::AppendResponse::default()
    }
}

fn rejection_out(error: AppendError<TypeConfig>) -> raftpb::AppendResponse {
    match error {
        AppendError::Conflict { hint, .. } => raftpb::AppendResponse {
            hint: hint.map(|hint| raftpb::ConflictHint {
                log_ids: hint.log_ids.iter().map(log_id_out).collect(),
            }),
            ..response_of(append_response::Result::Conflict(raftpb::Blank {}))
        },
        AppendError::HigherVote(vote) => response_of(append_response::Result::HigherVote(vote_out(&vote))),
    }
}

fn stream_append_out(response: AppendResult<TypeConfig>) -> raftpb::AppendResponse {
    match response {
        Ok(matching) => response_of(append_response::Result::Partial(raftpb::Partial {
            matching: matching.as_ref().map(log_id_out),
        })),
        Err(error) => rejection_out(error),
    }
}

#[tonic::async_trait]
impl raft_server::Raft for RaftService {
    async fn append(
        &self,
        request: Request<raftpb::AppendRequest>,
    ) -> Result<Response<raftpb::AppendResponse>, Status> {
        let message = request.into_inner();
        let inside = self.gate.admit(message.vote, message.to)?;
        let promise = hear(inside, &message)?;
        await_late_sync(inside).await?;
        let request = append_in(&self.metrics, message);
        let response = self
            .seeded(inside.raft.append_entries(request))
            .await
            .map_err(fatal)?;
        let response = match response {
            Ok(_) => response_of(append_response::Result::Success(raftpb::Blank {})),
            Err(error) => rejection_out(error),
        };
        Ok(Response::new(raftpb::AppendResponse {
            promise_ms: u32::try_from(promise.as_millis()).unwrap_or(0),
            ..response
        }))
    }

    type AppendStreamStream = BoxStream<'static, Result<raftpb::AppendResponse, Status>>;

    async fn append_stream(
        &self,
        request: Request<Streaming<raftpb::AppendRequest>>,
    ) -> Result<Response<Self::AppendStreamStream>, Status> {
        let stop = self.stop.clone();
        let metrics = Arc::clone(&self.metrics);
        let gate = Arc::clone(&self.gate);
        // End the stream at the first error: the leader is gone, or will open another stream.
        let mut messages = request
            .into_inner()
            .take_while(|message| std::future::ready(message.is_ok()))
            .filter_map(|message| std::future::ready(message.ok()))
            .boxed();
        // The first message names the receiver. Read it lazily, because a leader may send it only after the
        // stream is accepted.
        let responses = async move {
            let Some(first) = messages.next().await else {
                return Ok(futures::stream::empty().boxed());
            };
            let raft = gate.admit(first.vote, first.to)?.raft.clone();
            let requests = futures::stream::iter([first])
                .chain(messages)
                .take_while(move |message| {
                    let inside = gate.admit(message.vote, message.to);
                    std::future::ready(inside.and_then(|inside| hear(inside, message)).is_ok())
                })
                .map(move |message| append_in(&metrics, message));
            Ok::<_, Status>(raft.stream_append(requests).map_err(fatal).boxed())
        };
        // Set a task-local seed, from which openraft draws its random numbers.
        let responses = Runtime::scope(self.random.u64(), responses)
            .try_flatten_stream()
            .map_ok(stream_append_out)
            // End the stream at shutdown, because an open stream would delay the shutdown.
            .take_until(stop.cancelled_owned())
            .boxed();
        Ok(Response::new(responses))
    }

    async fn vote(
        &self,
        request: Request<raftpb::VoteRequest>,
    ) -> Result<Response<raftpb::VoteResponse>, Status> {
        let message = request.into_inner();
        let inside = self.gate.admit(message.vote, message.to)?;
        let term = term_of(message.vote);
        // A leader that transfers its leadership has given up its lease, so the promise not to
        // vote no longer applies.
        let ballot = inside.contact.ballot(term, candidate_of(&message));
        if ballot.is_none() && !message.leadership_transfer {
            return Ok(own_response(inside, false));
        }
        let own_vote = inside.raft.with_raft_state(|state| *state.vote_ref());
        let request = VoteRequest {
            vote: vote_in(message.vote),
            last_log_id: message.last_log.map(log_id_in),
            // This makes openraft skip its own check of the leader's lease, whose length is fixed.
            leadership_transfer_from: Some(own_vote.await.map_err(fatal)?),
        };
        let response = self.seeded(inside.raft.vote(request)).await.map_err(fatal)?;
        if response.vote_granted {
            inside.contact.voted(term);
        }
        drop(ballot);
        Ok(Response::new(raftpb::VoteResponse {
            vote: Some(vote_out(&response.vote)),
            granted: response.vote_granted,
            last_log: response.last_log_id.as_ref().map(log_id_out),
        }))
    }

    async fn inspect(
        &self,
        request: Request<raftpb::InspectRequest>,
    ) -> Result<Response<raftpb::InspectResponse>, Status> {
        let message = request.into_inner();
        let Inside { contact, store, .. } = match message.vote {
            Some(_) => self.gate.admit(message.vote, message.to)?,
            None => self.gate.receive(message.to)?,
        };
        let steady = contact.links.lock().with(Quality::Steady);
        Ok(Response::new(raftpb::InspectResponse {
            steady_peers: steady.iter().map(|id| id.0).collect(),
            follows: contact.follows(),
            applied: store.applied.get(),
            standstill_ms: store.stalls.recent_standstill_ms(),
            unfit: store.stalls.current().is_some() || !contact.may_lead() || !store.budget.can_lead(),
            padding: message.padding,
        }))
    }

    /// Responds to a pre-vote. Terms aren't compared: a candidate learns from the real vote that
    /// its term is old.
    async fn pre_vote(
        &self,
        request: Request<raftpb::VoteRequest>,
    ) -> Result<Response<raftpb::VoteResponse>, Status> {
        let message = request.into_inner();
        let inside = self.gate.admit(message.vote, message.to)?;
        Ok(own_response(
            inside,
            inside.contact.pre_vote(candidate_of(&message)),
        ))
    }

    async fn snapshot_offer(
        &self,
        _request: Request<raftpb::SnapshotOfferRequest>,
    ) -> Result<Response<raftpb::SnapshotOfferResponse>, Status> {
        Ok(Response::new(raftpb::SnapshotOfferResponse { packed: true }))
    }

    #[instrument(name = "receive_snapshot", skip_all, fields(leader))]
    async fn snapshot(
        &self,
        request: Request<Streaming<raftpb::SnapshotChunk>>,
    ) -> Result<Response<raftpb::SnapshotResponse>, Status> {
        let mut chunks = request.into_inner();
        let first = chunks
            .message()
            .await?
            .ok_or_else(|| Status::invalid_argument("the snapshot stream is empty"))?;
        let Inside {
            raft,
            contact,
            store,
            repair,
            ..
        } = self.gate.admit(first.vote, first.to)?;
        if let Some(stall) = store
            .stalls
            .current()
            .filter(|stall| stall.work != Work::Replication)
        {
            return Err(Status::aborted(stall.to_string()));
        }
        let format = first.meta.as_ref().map_or(0, |meta| meta.format);
        check_state_format(format).map_err(|error| Status::failed_precondition(error.to_string()))?;
        // A former leader must not interrupt the snapshot that the current one is sending.
        let known = raft.metrics().borrow_watched().vote;
        if vote_in(first.vote) < known {
            return Ok(Response::new(raftpb::SnapshotResponse {
                vote: Some(vote_out(&known)),
            }));
        }
        let leader = first
            .vote
            .and_then(|vote| vote.leader)
            .map(|leader| MemberId(leader.node));
        Span::current().record("leader", leader.map(field::display));
        let transfer = leader.map(|leader| self.metrics.peers.for_member(leader).receiving_snapshot());
        let ReceivedSnapshot { vote, meta, state } = self.snapshots.receive(first, chunks, &**repair).await?;
        if let Some(transfer) = transfer {
            transfer.succeeded();
        }
        tracing::info!(index = meta.last_log.map(|id| id.index), "received a snapshot");
        let snapshot = SnapshotOf::<TypeConfig, SnapshotData> {
            meta: SnapshotMetaOf::<TypeConfig> {
                last_log_id: meta.last_log.map(log_id_in),
                last_membership: stored_membership_in(meta.membership),
            },
            snapshot: SnapshotData::Received(state),
        };
        // Like entries, a snapshot must not reach Raft while this member votes in a later term.
        contact.hear(term_of(vote), None).map_err(fatal)?;
        let install = raft.install_full_snapshot(vote_in(vote), snapshot);
        let response = self.seeded(install).await.map_err(fatal)?;
        Ok(Response::new(raftpb::SnapshotResponse {
            vote: Some(vote_out(&response.vote)),
        }))
    }

    async fn transfer_leader(
        &self,
        request: Request<raftpb::TransferLeaderRequest>,
    ) -> Result<Response<raftpb::TransferLeaderResponse>, Status> {
        let message = request.into_inner();
        let inside = self.gate.admit(message.from, message.receiver)?;
        let raft = &inside.raft;
        let request = TransferLeaderRequest::new(
            vote_in(message.from),
            MemberId(message.to),
            message.last_log.map(log_id_in),
        );
        let response = self
            .seeded(raft.handle_transfer_leader(request))
            .await
            .map_err(fatal)?;
        if response.is_ok() && MemberId(message.to) == inside.ids.member {
            inside.contact.stood();
        }
        Ok(Response::new(match response {
            Ok(()) => raftpb::TransferLeaderResponse {
                accepted: true,
                reason: String::new(),
            },
            Err(error) => raftpb::TransferLeaderResponse {
                accepted: false,
                reason: error.to_string(),
            },
        }))
    }
}
