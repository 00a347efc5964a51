//! Membership changes. The leader makes them one at a time, and other members forward them to it.

use super::admission::{JoinContext, Verdict, decide};
use super::change::Change;
use super::peer_health::PeerHealth;
use super::reconfiguration::{Voter, is_in_sync, may_add, may_promote, may_remove};
use crate::consensus::{ClusterStatus, Consensus, Progress};
use crate::member_list::{MemberInfo, MemberList};
use crate::raft::PeerNode;
use crate::status;
use futures::FutureExt as _;
use kvstore_core::{MemberId, Rejection, is_removed_member};
use openraft::ChangeMembers;
use proto::raftpb::AdmitRequest;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;
use support::Random;
use tokio::sync::Mutex;
use tonic::{Code, Status};
use tracing::instrument;

/// A member that has responded within this time is active.
const ACTIVITY_WINDOW: Duration = Duration::from_secs(1);
/// A member may become a voter when it lags by at most this many entries.
/// Until the new voter has those entries, commits may have to wait for it.
const MAX_LAG: u64 = 500;
/// How long a promotion waits for the learner to catch up.
/// After that, the reconciler completes the promotion.
const CATCH_UP_TIMEOUT: Duration = Duration::from_secs(1);
const RETRY_DELAY: Duration = Duration::from_millis(10);

/// The checks that a membership change must pass.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Rules {
    /// Whether to reject changes that would endanger the quorum.
    pub strict: bool,
    pub max_learners: usize,
    /// How long a voter must have been in contact to count as healthy.
    pub health_interval: Duration,
}

/// A handle to the membership; cheap to clone.
#[derive(Clone)]
pub struct Changes {
    consensus: Consensus,
    rules: Rules,
    random: Random,
    one_at_a_time: Arc<Mutex<()>>,
    peer_health: Arc<PeerHealth>,
}

type Changed<T> = Result<Result<T, Rejection>, Status>;

impl Changes {
    pub fn new(consensus: Consensus, rules: Rules, random: Random) -> Self {
        Self {
            consensus,
            rules,
            random,
            one_at_a_time: Arc::default(),
            peer_health: Arc::new(PeerHealth::new(rules.health_interval)),
        }
    }

    pub fn consensus(&self) -> &Consensus {
        &self.consensus
    }

    /// Whether the health interval is enabled, so that the leader must track which members respond.
    pub fn observes(&self) -> bool {
        self.peer_health.is_enabled()
    }

    /// Records which members are silent, if this one is the leader.
    pub fn observe(&self) {
        if self.observes() {
            self.peer_health
                .observe(&self.consensus.cluster_status(), ACTIVITY_WINDOW);
        }
    }

    /// A random id for a new member.
    pub fn new_id(&self) -> MemberId {
        // Clear the top bit, so that the id is also positive as a signed number.
        MemberId((self.random.u64() >> 1).max(1))
    }

    /// Sends a change to the leader, and waits until this member has applied it.
    ///
    /// # Errors
    /// `Unavailable` if no leader makes the change in time.
    pub async fn request(&self, change: &Change) -> Changed<()> {
        let mut repeated = false;
        let changed = self
            .consensus
            .bounded(async {
                loop {
                    match self.request_once(change, repeated).await {
                        Err(status) if is_retryable(&status) => {}
                        other => return other,
                    }
                    repeated = true;
                    tokio::time::sleep(RETRY_DELAY).await;
                }
            })
            .await?;
        match changed {
            Ok(index) => {
                let applied = self.consensus.store().applied.wait(index);
                self.consensus.bounded(applied.map(Ok)).await.map(Ok)
            }
            Err(rejection) => Ok(Err(rejection)),
        }
    }

    async fn request_once(&self, change: &Change, repeated: bool) -> Changed<u64> {
        let leader = self.consensus.view().leader.ok_or_else(status::not_leader)?;
        if leader == self.consensus.id {
            return self.execute(change, repeated).boxed().await;
        }
        let mut client = self.consensus.membership_client(leader);
        let response = client.change(change.request(repeated)).await;
        let response = response
            .inspect_err(|status| {
                if status.code() != Code::FailedPrecondition {
                    self.consensus.reconnect(leader);
                }
            })?
            .into_inner();
        if response.refusal.is_empty() {
            return Ok(Ok(response.index));
        }
        match Rejection::from_text(&response.refusal) {
            Some(rejection) => Ok(Err(rejection)),
            None => Err(Status::internal(response.refusal)),
        }
    }

    /// Makes a change if this member is the leader, and returns its log index.
    /// `repeated` means that an earlier attempt may have succeeded.
    ///
    /// # Errors
    /// `FAILED_PRECONDITION` if this member isn't the leader.

    #[instrument(name = "membership_change", skip_all, fields(member = %change.member()))]
    pub async fn execute(&self, change: &Change, repeated: bool) -> Changed<u64> {
        let _one = self.one_at_a_time.lock().await;
        let applied = Box::pin(self.consensus.await_membership()).await?;
        let member_list = self.consensus.member_list()?;
        let promotions = &self.consensus.store().metrics.promotions;
        match self.plan(change, repeated, &member_list)? {
            Err(rejection) => {
                if let Change::Promote { .. } = change {
                    promotions.failed(&rejection.to_string());
                }
                Ok(Err(rejection))
            }
            Ok(None) => Ok(Ok(applied)),
            Ok(Some(members)) => {
                if matches!(change, Change::Remove { id } if *id == self.consensus.id) {
                    self.transfer_leadership().await?;
                }
                tracing::info!(?change, "changing the membership");
                let index = self.consensus.change_members(members).await?;
                match change {
                    Change::Promote { id } => {
                        promotions.succeeded();
                        self.give_vote_soon(*id, index).await.map(Ok)
                    }
                    _ => Ok(Ok(index)),
                }
            }
        }
    }

    /// The change to request from Raft. `None` if it is already in effect.
    fn plan(
        &self,
        change: &Change,
        repeated: bool,
        member_list: &MemberList,
    ) -> Changed<Option<ChangeMembers<MemberId, PeerNode>>> {
        let cluster = self.consensus.cluster_status();
        let members = &member_list.members;
        let taken = |urls: &[String], but: MemberId| {
            let others = members.iter().filter(|(id, _)| **id != but);
            let mut theirs = others.flat_map(|(_, member)| &member.node.peer_urls);
            theirs.any(|url| urls.contains(url))
        };
        let rejected = |rejection| Ok(Err(rejection));
        match change {
            Change::Add {
                id,
                peer_urls,
                learner,
            } => {
                if let Some(there) = members.get(id) {
                    let same = repeated && there.node.peer_urls == *peer_urls;
                    return if same {
                        Ok(Ok(None))
                    } else {
                        rejected(Rejection::MemberExists)
                    };
                }
                if self.is_removed(*id)? {
                    return rejected(Rejection::MemberNotFound);
                }
                if self.rules.strict
                    && let Err(rejection) = may_add(&self.voters(member_list, &cluster), *learner)
                {
                    return rejected(rejection);
                }
                if taken(peer_urls, MemberId::NONE) {
                    return rejected(Rejection::PeerUrlExists);
                }
                let learners = members.values().filter(|member| member.node.learner).count();
                if *learner && learners >= self.rules.max_learners {
                    return rejected(Rejection::TooManyLearners);
                }
                let myself = members.get(&self.consensus.id);
                if myself.is_none_or(|member| member.node.peer_urls.is_empty()) {
                    return Err(Status::internal(
                        "etcdserver: the leader has no peer URL: a new member couldn't reach it",
                    ));
                }
                let node = PeerNode {
                    peer_urls: peer_urls.clone(),
                    learner: *learner,
                    ..PeerNode::default()
                };
                Ok(Ok(Some(ChangeMembers::AddNodes([(*id, node)].into()))))
            }
            Change::Remove { id } => {
                let Some(member) = members.get(id) else {
                    let done = repeated && self.is_removed(*id)?;
                    return if done {
                        Ok(Ok(None))
                    } else {
                        rejected(Rejection::MemberNotFound)
                    };
                };
                if self.rules.strict
                    && !member.node.learner
                    && let Err(rejection) = may_remove(&self.voters(member_list, &cluster), *id)
                {
                    return rejected(rejection);
                }
                if cluster.voters == [*id] {
                    // Refused even without strict checks, because no member would be left to lead.
                    return rejected(Rejection::NotEnoughStarted);
                }
                Ok(Ok(Some(removal(*id, &cluster))))
            }
            Change::Update { id, peer_urls } => {
                let Some(member) = members.get(id) else {
                    return rejected(Rejection::MemberNotFound);
                };
                if taken(peer_urls, *id) {
                    return rejected(Rejection::PeerUrlExists);
                }
                if member.node.peer_urls == *peer_urls {
                    return Ok(Ok(None));
                }
                let node = PeerNode {
                    peer_urls: peer_urls.clone(),
                    ..member.node.clone()
                };
                Ok(Ok(Some(ChangeMembers::SetNodes([(*id, node)].into()))))
            }
            Change::Promote { id } => {
                let Some(member) = members.get(id) else {
                    return rejected(Rejection::MemberNotFound);
                };
                if !member.node.learner {
                    return if repeated {
                        Ok(Ok(None))
                    } else {
                        rejected(Rejection::NotLearner)
                    };
                }
                let progress = cluster.progress.get(id).copied().unwrap_or_default();
                if !is_in_sync(progress.matching.unwrap_or(0), cluster.last_index) {
                    return rejected(Rejection::LearnerNotReady);
                }
                if self.rules.strict
                    && let Err(rejection) = may_promote(&self.voters(member_list, &cluster))
                {
                    return rejected(rejection);
                }
                let node = PeerNode {
                    learner: false,
                    ..member.node.clone()
                };
                Ok(Ok(Some(ChangeMembers::SetNodes([(*id, node)].into()))))
            }
        }
    }

    /// Admits a member with an empty data directory, if this member is the leader.
    /// Returns the id that it gets.
    ///
    /// # Errors
    /// `FAILED_PRECONDITION` if this member isn't the leader; `Unavailable` if the request should
    /// be retried later.

    #[instrument(name = "admission", skip_all, fields(name = request.name))]
    pub async fn admit(&self, request: &AdmitRequest) -> Changed<MemberId> {
        let _one = self.one_at_a_time.lock().await;
        Box::pin(self.consensus.await_membership()).await?;
        let member_list = self.consensus.member_list()?;
        let cluster = self.consensus.cluster_status();
        let progress = |id| cluster.progress.get(&id).copied().unwrap_or_default();
        let decided = decide(
            &member_list,
            JoinContext {
                leader: self.consensus.id,
                met: &|id| progress(id).matching.is_some(),
                alive: &|id| is_active(progress(id)),
            },
            request,
        );
        let verdict = match decided {
            Ok(verdict) => verdict,
            Err(rejection) => return Ok(Err(rejection)),
        };
        let node = |id: MemberId| PeerNode {
            name: request.name.clone(),
            peer_urls: request.peer_urls.clone(),
            learner: member_list
                .members
                .get(&id)
                .is_some_and(|member| member.node.learner),
            incarnation: request.incarnation,
        };
        match verdict {
            Verdict::AlreadyAdmitted(id) => Ok(Ok(id)),
            Verdict::Alive(id) => Err(Status::unavailable(format!("member {id} is alive"))),
            Verdict::First(id) => {
                let noted = ChangeMembers::SetNodes([(id, node(id))].into());
                self.consensus.change_members(noted).await?;
                tracing::info!(%id, "admitted a new member");
                Ok(Ok(id))
            }
            Verdict::Replace(old) => {
                let id = self.new_id();
                let replaced = ChangeMembers::Batch(vec![
                    removal(old, &cluster),
                    ChangeMembers::AddNodes([(id, node(old))].into()),
                ]);
                self.consensus.change_members(replaced).await?;
                tracing::warn!(
                    %old,
                    new = %id,
                    "replacing a member that lost its data directory"
                );
                Ok(Ok(id))
            }
        }
    }

    /// Completes changes that an earlier leader left unfinished, and makes pending members voters once they
    /// have caught up. Returns whether anything is left to do.
    pub async fn settle(&self) -> Result<bool, Status> {
        let _one = self.one_at_a_time.lock().await;
        let cluster = self.consensus.cluster_status();
        if !cluster.leads {
            return Ok(false);
        }
        if cluster.is_joint {
            if cluster.is_committed {
                self.consensus
                    .change_members(ChangeMembers::AddVoterIds(BTreeSet::new()))
                    .await?;
            }
            return Ok(true);
        }
        let waiting: Vec<MemberId> = waiting(&cluster.nodes, &cluster.voters);
        for id in &waiting {
            if has_caught_up(&cluster, *id) {
                self.give_vote(*id).await?;
            }
        }
        Ok(!waiting.is_empty())
    }

    async fn give_vote(&self, id: MemberId) -> Result<u64, Status> {
        let index = self
            .consensus
            .change_members(ChangeMembers::AddVoterIds([id].into()))
            .await?;
        tracing::info!(%id, "promoted a learner to voter");
        Ok(index)
    }

    /// Makes a promoted member a voter if it catches up soon. Otherwise, the reconciler does that later.
    async fn give_vote_soon(&self, id: MemberId, promoted: u64) -> Result<u64, Status> {
        let level = async {
            while !has_caught_up(&self.consensus.cluster_status(), id) {
                tokio::time::sleep(RETRY_DELAY).await;
            }
        };
        match tokio::time::timeout(CATCH_UP_TIMEOUT, level).await {
            Ok(()) => self.give_vote(id).await,
            Err(_) => Ok(promoted),
        }
    }

    /// Transfers leadership before this member, the leader, is removed. If the transfer succeeds, the next
    /// leader handles the request. Otherwise, Raft elects a new leader after the removal.
    async fn transfer_leadership(&self) -> Result<(), Status> {
        let Some(next) = self.consensus.next_leader() else {
            return Ok(());
        };
        match self.consensus.transfer_leader(next, CATCH_UP_TIMEOUT).await {
            Ok(()) => Err(status::not_leader()),
            Err(error) => {
                tracing::warn!(%error, "failed to transfer leadership; removing the leader anyway");
                Ok(())
            }
        }
    }

    /// The current and pending voters, with their health.
    fn voters(&self, member_list: &MemberList, cluster: &ClusterStatus) -> Vec<Voter> {
        self.observe();
        let voter = |(id, member): (&MemberId, &MemberInfo)| {
            let myself = *id == self.consensus.id;
            let active = myself || cluster.progress.get(id).copied().is_some_and(is_active);
            Voter {
                id: *id,
                started: member.is_started() || member.node.incarnation != 0,
                active,
                steady: myself || active && self.peer_health.is_steady(*id, ACTIVITY_WINDOW),
            }
        };
        let members = member_list.members.iter();
        members
            .filter(|(_, member)| !member.node.learner)
            .map(voter)
            .collect()
    }

    fn is_removed(&self, id: MemberId) -> Result<bool, Status> {
        is_removed_member(&*self.consensus.store().view(), id).map_err(status::unreadable)
    }
}

/// Whether to look up the leader and retry, because the leader has changed or the request may not
/// have reached it.
fn is_retryable(status: &Status) -> bool {
    status.code() == Code::FailedPrecondition || status::is_transport_error(status)
}

fn is_active(progress: Progress) -> bool {
    progress.silence.is_some_and(|silence| silence <= ACTIVITY_WINDOW)
}

fn has_caught_up(cluster: &ClusterStatus, id: MemberId) -> bool {
    let Some(progress) = cluster.progress.get(&id) else {
        return false;
    };
    let matching = progress.matching.unwrap_or(0);
    is_active(*progress) && matching > 0 && cluster.last_index.saturating_sub(matching) <= MAX_LAG
}

/// The pending voters: members that aren't learners but don't vote yet.
fn waiting(nodes: &BTreeMap<MemberId, PeerNode>, voters: &[MemberId]) -> Vec<MemberId> {
    let without = nodes.iter().filter(|(id, _)| !voters.contains(id));
    without
        .filter(|(_, node)| !node.learner)
        .map(|(id, _)| *id)
        .collect()
}

fn removal(id: MemberId, cluster: &ClusterStatus) -> ChangeMembers<MemberId, PeerNode> {
    if cluster.voters.contains(&id) {
        ChangeMembers::RemoveVoters([id].into())
    } else {
        ChangeMembers::RemoveNodes([id].into())
    }
}
