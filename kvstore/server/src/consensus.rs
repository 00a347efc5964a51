//! The interface between the services and Raft: proposing a command, waiting until a read is
//! safe, finding the leader.

mod cluster;
mod forwarded;
mod inspection;
mod reading;

pub use cluster::{ClusterStatus, Progress};

use crate::clocks::Clocks;
use crate::election::{Contact, Quality, Voters};
use crate::forwarder::{Forwarder, replaced};
use crate::local_proposals::{LocalError, LocalProposals};
use crate::peers::{PeerChannel, Peers};
use crate::raft::{CommandBytes, PeerNode, Raft, Roles, Runtime, TypeConfig, watch_roles};
use crate::reply::Reply;
use crate::status;
use crate::store::Store;
use bytes::Bytes;
use forwarded::Forwarded;
use futures::StreamExt as _;
use kvstore_core::{ClusterId, Command, MemberId, MemberIds, Rejection, Response, Revision, decode_command};
use openraft::async_runtime::WatchReceiver as _;
use openraft::errors::ClientWriteError;
use openraft::raft::WriteOption;
use openraft::{RaftMetrics, ServerState};
use prost::Message as _;
use proto::etcdserverpb::ResponseHeader;
use proto::raftpb;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;
use support::{Bug, Env, InjectedBug, Random};
use tokio::time::Instant;
use tonic::{Code, Status};

/// How often a request checks again for a leader while there is none; well below the duration of an election.
const LEADER_POLL_INTERVAL: Duration = Duration::from_millis(10);
/// How often a waiting request checks whether this member has begun to refuse its clients.
const REFUSAL_CHECK_INTERVAL: Duration = Duration::from_millis(500);
/// A follower that lacks at most this many entries can catch up within milliseconds.
const CLOSE: u64 = 500;
/// After this number of election timeouts without contact, a leader no longer counts as the leader.
const TIMEOUTS_CONNECTED: u32 = 2;

/// A member that hasn't responded to its leader for this long counts as disconnected.
const DISCONNECT_TIMEOUT: Duration = Duration::from_secs(2);

/// The Raft term, leader and log indexes as this member sees them.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LeaderView {
    pub term: u64,
    pub leader: Option<MemberId>,
    pub is_leader: bool,
    pub last_index: u64,
    pub committed_index: u64,
}

/// A handle to Raft; cheap to clone.
#[derive(Clone)]
pub struct Consensus {
    pub id: MemberId,
    pub cluster_id: ClusterId,
    raft: Raft,
    roles: Roles,
    peers: Peers,
    forwarder: Forwarder,
    proposals: LocalProposals,
    store: Arc<Store>,
    random: Random,
    timeout: Duration,
    pub injected_bug: InjectedBug,
    contact: Arc<Contact>,
    clocks: Arc<Clocks>,
}

impl Consensus {
    pub fn new(
        MemberIds { cluster, member }: MemberIds,
        raft: Raft,
        peers: Peers,
        store: Arc<Store>,
        env: &Env,
        timeout: Duration,
        contact: Arc<Contact>,
    ) -> Self {
        let random = env.random.fork();
        let roles = watch_roles(&raft);
        Self {
            id: member,
            cluster_id: cluster,
            forwarder: Forwarder::new(roles.clone(), peers.clone(), Arc::clone(&store)),
            proposals: LocalProposals::start(raft.clone(), random.fork()),
            raft,
            roles,
            peers,
            store,
            random,
            timeout,
            injected_bug: env.injected_bug,
            contact,
            clocks: Arc::new(Clocks::new(Arc::clone(&env.clock))),
        }
    }

    pub fn clocks(&self) -> &Clocks {
        &self.clocks
    }

    pub fn raft(&self) -> &Raft {
        &self.raft
    }

    pub fn store(&self) -> &Store {
        &self.store
    }

    pub fn contact(&self) -> &Contact {
        &self.contact
    }

    pub fn peers(&self) -> &Peers {
        &self.peers
    }

    /// How long it takes to notice the loss of a leader and to elect another, allowing for one
    /// failed election.
    pub fn failover_time(&self) -> Duration {
        self.contact.failover_time()
    }

    pub fn view(&self) -> LeaderView {
        self.with_metrics(|metrics| LeaderView {
            term: metrics.current_term,
            leader: metrics.current_leader,
            is_leader: metrics.state == ServerState::Leader,
            last_index: metrics.last_log_index.unwrap_or(0),
            committed_index: metrics.local_committed.map_or(0, |id| id.index),
        })
    }

    /// Subscribes to changes of the role, the leader and the membership.
    /// To miss none, subscribe before reading them.
    pub fn role_changes(&self) -> Roles {
        let mut roles = self.roles.clone();
        roles.mark_unchanged();
        roles
    }

    /// The leader, if this member is in contact with it. If this member is the leader, it must hear from a
    /// quorum. Raft itself remembers a lost leader until there is another one. (etcd forgets it when it
    /// starts an election, or through `CheckQuorum` if it is the leader itself.)
    pub fn connected_leader(&self) -> Option<MemberId> {
        self.with_metrics(|metrics| {
            let in_touch = match metrics.state {
                ServerState::Leader => {
                    self.contact
                        .has_quorum(metrics.current_term, voters_of(metrics), TIMEOUTS_CONNECTED)
                }
                _ => self.contact.silence() <= self.contact.timeout() * TIMEOUTS_CONNECTED,
            };
            metrics.current_leader.filter(|_| in_touch)
        })
    }

    /// Whether this member is the leader but gets no responses from a quorum. It then accepts no proposals,
    /// because their outcome would be uncertain. They wait for the next leader instead.
    fn leads_without_quorum(&self) -> bool {
        self.with_metrics(|metrics| {
            metrics.state == ServerState::Leader
                && !self
                    .contact
                    .has_quorum(metrics.current_term, voters_of(metrics), 1)
        })
    }

    /// Whether this leader waits to be replaced. It then accepts no proposals, so that the
    /// others' logs become equal.
    fn is_resigning(&self) -> bool {
        self.contact.is_resigning(self.view().term)
    }

    /// The voters and learners that this member knows of.
    pub fn members(&self) -> BTreeMap<MemberId, PeerNode> {
        self.with_metrics(|metrics| {
            let nodes = metrics.membership_config.nodes();
            nodes.map(|(id, node)| (*id, node.clone())).collect()
        })
    }

    /// A connection to ask a member for the hash of its data.
    pub fn integrity_of(&self, id: MemberId) -> Option<IntegrityClient> {
        let node = self.members().remove(&id)?;
        Some(self.peers.integrity(id, &node.peer_urls))
    }

    /// Drops the connection to a member that didn't respond.
    pub fn reconnect(&self, id: MemberId) {
        self.peers.reconnect(id);
    }

    pub fn is_voter(&self, id: MemberId) -> bool {
        self.with_metrics(|metrics| metrics.membership_config.voter_ids().any(|voter| voter == id))
    }

    /// The members that this one exchanges Raft messages with, and whether each has responded recently.
    pub fn peers_heard(&self) -> Vec<(MemberId, bool)> {
        self.with_metrics(|metrics| match &metrics.heartbeat {
            Some(heard) => {
                let others = heard.keys().copied().filter(|id| *id != self.id);
                let silence = |id| self.contact.silence_of(metrics.current_term, id);
                others
                    .map(|id| {
                        (
                            id,
                            silence(id).is_some_and(|silence| silence < DISCONNECT_TIMEOUT),
                        )
                    })
                    .collect()
            }
            None => metrics.current_leader.map(|id| (id, true)).into_iter().collect(),
        })
    }

    /// The best successor of this leader: the responsive voter with the longest log. `None` without a quorum.
    pub fn next_leader(&self) -> Option<MemberId> {
        self.successors().first().copied()
    }

    /// The responsive voters, those with longer logs first. There are none without a quorum.
    fn successors(&self) -> Vec<MemberId> {
        if self.connected_leader().is_none() {
            return Vec::new();
        }
        self.with_metrics(|metrics| {
            let timeout = self.contact.timeout() + self.contact.round();
            let responds = |id: &MemberId| {
                let silence = self.contact.silence_of(metrics.current_term, *id);
                silence.is_some_and(|silence| silence <= timeout)
            };
            let voters = metrics.membership_config.voter_ids();
            let by_log: BTreeSet<(u64, MemberId)> = voters
                .filter(|id| *id != self.id && responds(id))
                .filter_map(|id| Some((metrics.replication.as_ref()?.get(&id)?.as_ref()?.index, id)))
                .collect();
            let mut best: Vec<_> = by_log.into_iter().rev().map(|(_, id)| id).collect();
            let lossy = self.contact.links.lock().with(Quality::Lossy);
            let is_full = |id| {
                self.store
                    .budget
                    .is_peer_full(id, self.store.maintenance.in_use())
            };
            best.sort_by_key(|id| (is_full(*id), lossy.contains(id)));
            best
        })
    }

    /// Transfers leadership to `target` and waits until it is done. Writes are rejected from the start of the
    /// transfer until the target has the whole log, so it starts only once the target lags by at most
    /// [`CLOSE`] entries. Waiting for no lag at all could take forever under load. The target must also
    /// respond, because openraft can't abort a transfer as etcd does.
    ///
    /// # Errors
    /// `Unavailable` if the target isn't the leader within `timeout` plus the time for an election.
    pub async fn transfer_leader(&self, target: MemberId, timeout: Duration) -> Result<(), Status> {
        let is_close = || {
            self.with_metrics(|metrics| {
                let replication = metrics.replication.as_ref()?;
                let matching = replication.get(&target)?.as_ref()?.index;
                Some(Some(matching + CLOSE) >= metrics.last_log_index)
            })
        };
        let transfer = async {
            while self.view().is_leader && !(is_close() == Some(true) && self.successors().contains(&target))
            {
                tokio::time::sleep(LEADER_POLL_INTERVAL).await;
            }
            let trigger = self.raft.trigger();
            let triggered = self.seeded(trigger.transfer_leader(target)).await;
            triggered.map_err(|_| status::stopped())?;
            while self.view().leader != Some(target) {
                tokio::time::sleep(LEADER_POLL_INTERVAL).await;
            }
            Ok(())
        };
        tokio::time::timeout(timeout + self.contact.round() * 2, transfer)
            .await
            .map_err(|_| status::transfer_timed_out())?
    }

    /// The leader, if it is another member.
    fn known_leader(&self) -> Option<(MemberId, PeerNode)> {
        self.with_metrics(|metrics| {
            let leader = metrics.current_leader.filter(|leader| *leader != self.id)?;
            let node = metrics.membership_config.membership().get_node(&leader)?;
            Some((leader, node.clone()))
        })
    }

    fn with_metrics<T>(&self, read: impl FnOnce(&RaftMetrics<TypeConfig>) -> T) -> T {
        let metrics = self.raft.metrics();
        let metrics = metrics.borrow_watched();
        read(&metrics)
    }

    /// A response header of this member with the given revision.
    pub fn header(&self, revision: Revision) -> ResponseHeader {
        ResponseHeader {
            cluster_id: self.cluster_id.0,
            member_id: self.id.0,
            revision: revision.0,
            raft_term: self.view().term,
        }
    }

    /// Adds the cluster id, member id and term to a header from the state machine, which only has
    /// the revision.
    pub fn complete_header(&self, header: &mut Option<ResponseHeader>) {
        *header = Some(self.header(Revision(header.unwrap_or_default().revision)));
    }

    /// Replicates `command` and returns its result once this member has applied it too.
    ///
    /// # Errors
    /// `Unavailable` if there is no leader in time, or if the result can't be determined.
    pub async fn propose(&self, command: &Command) -> Result<Reply, Status> {
        let bytes = Bytes::from(command.encode_to_vec());
        if let Err(rejection) = self.check_decodable(&bytes) {
            return Ok(Err(rejection));
        }
        let mut proposal = self.store.metrics.state.proposal();
        let begun = Instant::now();
        let lost = AtomicBool::new(false);
        let outcome = async {
            let mut forwarded = None;
            loop {
                let leader = match self.known_leader() {
                    Some(other) => Some(other),
                    None => match self.propose_here(bytes.clone()).await {
                        Ok((reply, _)) => return Ok(reply),
                        Err(LocalError::Failed(status)) => return Err(status),
                        Err(LocalError::Leader(leader)) => leader,
                    },
                };
                // While there is no leader, wait for the next one, as etcd does.
                if self.connected_leader().is_some()
                    && let Some((id, node)) = leader.filter(|(id, _)| *id != self.id)
                {
                    let number = || self.random.u64().max(1);
                    let forwarded =
                        forwarded.get_or_insert_with(|| Forwarded::new(command, &bytes, number(), &lost));
                    if let Some(response) = self.propose_at(id, &node, forwarded).await? {
                        return Ok(response);
                    }
                }
                tokio::time::sleep(LEADER_POLL_INTERVAL).await;
            }
        };
        let outcome = tokio::select! {
            biased;
            outcome = outcome => outcome,
            () = self.timed_out() => Err(self.proposal_timed_out(lost.load(Ordering::Relaxed))),
        };
        let requests = &self.store.metrics.requests;
        requests.ended(command, outcome.is_ok(), begun.elapsed());
        outcome.inspect(|_| proposal.done())
    }

    /// Checks that every member can decode `command`, so that the log gets no entry that would stop one.
    pub fn check_decodable(&self, command: &Bytes) -> Result<(), Rejection> {
        if self.injected_bug.is(Bug::UndecodableCommand) {
            return Ok(());
        }
        decode_command(command.clone()).map(drop)
    }

    /// Like [`Consensus::propose`], but only if this member is the leader.
    pub async fn propose_as_leader(&self, bytes: Bytes) -> Result<(Reply, u64), Status> {
        self.bounded(async {
            // A newly elected leader rejects proposals until a quorum has responded, so retry
            // while this member leads.
            loop {
                match self.propose_here(bytes.clone()).await {
                    Ok(done) => return Ok(done),
                    Err(LocalError::Failed(status)) => return Err(status),
                    Err(LocalError::Leader(_)) if !self.view().is_leader => return Err(status::not_leader()),
                    Err(LocalError::Leader(_)) => tokio::time::sleep(LEADER_POLL_INTERVAL).await,
                }
            }
        })
        .await
    }

    /// Proposes all `commands` at once, only if this member is the leader. Returns a result for each.
    ///
    /// # Errors
    /// `FailedPrecondition`: this member isn't the leader, and nothing was written.
    pub async fn propose_many_as_leader(
        &self,
        commands: Vec<Bytes>,
    ) -> Result<Vec<Result<(Reply, u64), Status>>, Status> {
        self.bounded(async {
            loop {
                if self.is_resigning() {
                    return Err(status::not_leader());
                }
                while self.leads_without_quorum() {
                    tokio::time::sleep(LEADER_POLL_INTERVAL).await;
                }
                let data = commands.iter().cloned().map(CommandBytes);
                let write = self.raft.client_write_many(data, WriteOption::default());
                let mut results = self.seeded(write).await.map_err(|_| status::stopped())?;
                let mut responses = Vec::with_capacity(commands.len());
                // Raft appends either all of the commands or none.
                let mut written = true;
                while let Some(result) = results.next().await {
                    match result.map_err(|_| status::stopped())? {
                        Ok(done) => responses.push(Ok((done.response, done.log_id.index))),
                        Err(ClientWriteError::ForwardToLeader(_)) => {
                            written = false;
                            break;
                        }
                        Err(_) => responses.push(Err(status::leader_changed())),
                    }
                }
                if written {
                    return Ok(responses);
                }
                // A newly elected leader rejects proposals until a quorum has responded.
                if !self.view().is_leader {
                    return Err(status::not_leader());
                }
                tokio::time::sleep(LEADER_POLL_INTERVAL).await;
            }
        })
        .await
    }

    async fn propose_here(&self, bytes: Bytes) -> Result<(Reply, u64), LocalError> {
        if self.leads_without_quorum() || self.is_resigning() {
            return Err(LocalError::Leader(None));
        }
        self.proposals.propose(bytes).await
    }

    /// Sends a request to the leader: calls `here` if this member leads, and `there` if another member does.
    /// `FAILED_PRECONDITION` from either means that the member that was asked isn't the leader.
    /// The request must be safe to repeat, because it is sent again if the leader is lost.
    pub async fn at_leader<T, F, G>(
        &self,
        here: impl Fn() -> F,
        there: impl Fn(LeaderClient) -> G,
    ) -> Result<T, Status>
    where
        F: Future<Output = Result<T, Status>>,
        G: Future<Output = Result<T, Status>>,
    {
        self.bounded(async {
            loop {
                let view = self.view();
                let response = match view.leader {
                    Some(id) if id == self.id => here().await,
                    Some(id) => {
                        let node = self.members().remove(&id).unwrap_or_default();
                        let asked = there(self.peers.leader(id, &node.peer_urls));
                        self.unless_replaced(id, asked).await
                    }
                    None => Err(status::not_leader()),
                };
                match response {
                    Err(status) if status.code() == Code::FailedPrecondition => {
                        tokio::time::sleep(LEADER_POLL_INTERVAL).await;
                    }
                    Err(status) if status::is_transport_error(&status) => {
                        if let Some(id) = view.leader {
                            self.peers.reconnect(id);
                        }
                        tokio::time::sleep(LEADER_POLL_INTERVAL).await;
                    }
                    other => return other,
                }
            }
        })
        .await
        .map_err(|status| match self.connected_leader() {
            // Return the same error as etcd (`server/etcdserver/v3_server.go`, `waitLeader`).
            None if status.code() == Code::Unavailable => status::no_leader(),
            _ => status,
        })
    }

    /// Waits for the response of leader `id`, but gives up once another leader has been elected.
    async fn unless_replaced<T>(
        &self,
        id: MemberId,
        asked: impl Future<Output = Result<T, Status>>,
    ) -> Result<T, Status> {
        tokio::select! {
            biased;
            response = asked => response,
            () = replaced(&self.roles, id) => Err(status::not_leader()),
        }
    }

    /// Runs `work` with the timeout of a client request.
    pub async fn bounded<T>(&self, work: impl Future<Output = Result<T, Status>>) -> Result<T, Status> {
        tokio::select! {
            biased;
            result = work => result,
            () = self.timed_out() => Err(status::timed_out()),
        }
    }

    /// Returns after the timeout of a client request, or earlier if this member refuses its clients.
    /// It polls, so that a fast request pays for one timer only.
    async fn timed_out(&self) {
        let deadline = Instant::now() + self.timeout;
        loop {
            tokio::time::sleep_until(deadline.min(Instant::now() + REFUSAL_CHECK_INTERVAL)).await;
            if Instant::now() >= deadline || self.store.stalls.is_refusing() {
                return;
            }
        }
    }

    /// Runs `future` with a task-local random seed, from which openraft draws its random numbers.
    async fn seeded<F: Future>(&self, future: F) -> F::Output {
        Runtime::scope(self.random.u64(), future).await
    }
}

fn voters_of(metrics: &RaftMetrics<TypeConfig>) -> Voters<'_> {
    Voters(metrics.membership_config.membership().get_joint_config())
}

pub type IntegrityClient = raftpb::integrity_client::IntegrityClient<PeerChannel>;
pub type LeaderClient = raftpb::leader_client::LeaderClient<PeerChannel>;

/// Converts a rejected command to a gRPC status.
pub fn done(reply: Reply) -> Result<Response, Status> {
    reply.map_err(status::rejected)
}
