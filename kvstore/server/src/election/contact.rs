//! The state of elections, shared by the tasks that send and receive Raft's messages.

use super::followers::{Followers, Read};
use super::links::Links;
use super::pace::Pace;
use super::quorum::Voters;
use super::rounds::{Round, Rounds};
use super::voter::{Candidate, LogEnd, MAX_PROMISE_DURATION, Voter};
use crate::config::MemberConfig;
use kvstore_core::MemberId;
use kvstore_storage::RaftLog;
use parking_lot::Mutex;
use proto::raftpb::{LeaderId, LogId};
use std::collections::BTreeMap;
use std::time::Duration;
use support::{Bug, HandOver, InjectedBug};
use tokio::sync::Notify;
use tokio::sync::futures::Notified;
use tokio::time::Instant;

/// The pause between two measurements of the round trip to a member.
pub const PROBE_INTERVAL: Duration = Duration::from_secs(1);
/// After this many election timeouts without a quorum, a leader lets its followers elect another one.
const TIMEOUTS_TO_GIVE_UP: u32 = 4;

/// Tracks when this member last heard from its leader or its followers, and decides on votes and timeouts.
pub struct Contact {
    id: MemberId,
    log: RaftLog,
    /// The interval of heartbeats.
    pub heartbeat: Duration,
    pub injected_bug: InjectedBug,
    pub rounds: Mutex<Rounds>,
    pub hand_over: Mutex<HandOver>,
    pub links: Mutex<Links>,
    lease_reads: bool,
    started: Instant,
    state: Mutex<State>,
    responses: Notify,
}

struct State {
    pace: Pace,
    voter: Voter,
    followers: Followers,
    /// When each member last responded to a probe. Unlike a heartbeat, that doesn't wait for its disk.
    probed: BTreeMap<MemberId, Instant>,
    /// The term of the last leader, and the time of its last message.
    heard: Option<(u64, Instant)>,
    /// The term in which this member leads without a quorum, if it does.
    given_up: Option<u64>,
    /// The term whose leadership this member offers to the others, and the end of that offer.
    resigning: Option<(u64, Instant)>,
    may_lead: bool,
    /// When the current sync of the log began.
    syncing: Option<Instant>,
    /// The number of completed syncs.
    syncs: u64,
}

/// A leader's message that must not reach Raft, because this member is voting in a later term.
#[derive(Debug, thiserror::Error)]
#[error("this member is voting in a later term")]
pub struct Superseded;

/// Permission to cast one vote. Hold it until Raft has received the request.
pub struct Ballot<'a> {
    contact: &'a Contact,
    term: u64,
}

impl Drop for Ballot<'_> {
    fn drop(&mut self) {
        self.contact.state.lock().voter.close_ballot(self.term);
    }
}

impl Contact {
    pub fn new(id: MemberId, config: &MemberConfig, log: RaftLog, injected_bug: InjectedBug) -> Self {
        let now = Instant::now();
        let vote = log.vote().filter(|_| !injected_bug.is(Bug::VoteRightAfterAStart));
        // Before a restart, this member may have promised a leader not to vote, so it abstains until that
        // promise must have ended.
        let abstention = vote.map_or(Duration::ZERO, |_| MAX_PROMISE_DURATION);
        let term = vote.and_then(|vote| vote.leader).map_or(0, |leader| leader.term);
        let mut voter = Voter::new(term, abstention, now);
        voter.learn_committed(log.awaited().map(Into::into));
        Self {
            id,
            log,
            heartbeat: config.heartbeat,
            injected_bug,
            rounds: Mutex::default(),
            links: Mutex::default(),
            hand_over: Mutex::new(HandOver::new(config.stall_timeout())),
            // An early vote can only harm a leader that relies on promises.
            lease_reads: config.lease_reads
                || injected_bug.is(Bug::ReadsTrustTheClock)
                || injected_bug.is(Bug::VoteRightAfterAStart),
            started: now,
            responses: Notify::new(),
            state: Mutex::new(State {
                pace: Pace::new(config.election_timeout),
                voter,
                followers: Followers::new(0, now),
                probed: BTreeMap::new(),
                heard: None,
                given_up: None,
                resigning: None,
                may_lead: true,
                syncing: None,
                syncs: 0,
            }),
        }
    }

    /// The id of the last entry of this member's log.
    pub fn last_log(&self) -> Option<LogId> {
        self.log.last().or_else(|| self.log.purged())
    }

    /// The leader or candidate of the stored vote.
    /// It changes before any other member can learn of a new vote.
    pub fn follows(&self) -> Option<LeaderId> {
        self.log.vote()?.leader
    }

    fn myself(&self) -> Candidate {
        Candidate::new(self.id, self.last_log())
    }
}

/// Methods that record latencies and derive timeouts from them.
impl Contact {
    pub fn record_round_trip(&self, member: MemberId, took: Duration) {
        let mut state = self.state.lock();
        state.pace.record_round_trip(member, took);
        state.probed.insert(member, Instant::now());
    }

    /// Whether `member` responds to probes.
    pub fn reaches(&self, member: MemberId) -> bool {
        self.state.lock().reaches(member, Instant::now())
    }

    pub fn begin_sync(&self) {
        self.state.lock().syncing = Some(Instant::now());
    }

    pub fn end_sync(&self) {
        let mut state = self.state.lock();
        if let Some(begun) = state.syncing.take() {
            state.pace.record_sync(begun.elapsed());
            state.syncs += 1;
        }
    }

    /// The number of the sync that is running, if any.
    pub fn running_sync(&self) -> Option<u64> {
        let state = self.state.lock();
        state.syncing.map(|_| state.syncs)
    }

    /// Forgets the measurements of members that have left.
    pub fn retain(&self, is_member: impl Fn(MemberId) -> bool) {
        self.links.lock().retain(&is_member);
        let mut state = self.state.lock();
        state.probed.retain(|id, _| is_member(*id));
        state.pace.retain(is_member);
    }

    /// The election timeout: how long a leader may be silent.
    pub fn timeout(&self) -> Duration {
        self.state.lock().pace.timeout(Instant::now())
    }

    /// How long one election may take.
    pub fn round(&self) -> Duration {
        self.state.lock().pace.round()
    }

    /// How long it takes to notice the loss of a leader and to elect another, allowing for one
    /// failed election.
    pub fn failover_time(&self) -> Duration {
        (self.timeout() * 3).max(self.timeout() + self.round() * 2)
    }

    /// The timeout of a small request to another member.
    pub fn rpc_timeout(&self) -> Duration {
        self.state.lock().pace.rpc_timeout()
    }
}

/// Methods for a follower.
impl Contact {
    /// Records a message from the leader of `term`, before Raft sees it.
    /// Returns for how long this member promises not to vote.
    ///
    /// # Errors
    /// When this member is voting in a later term. The message must then not be passed to Raft.
    pub fn hear(&self, term: u64, committed: Option<LogId>) -> Result<Duration, Superseded> {
        let now = Instant::now();
        let mut state = self.state.lock();
        if state.voter.is_voting_against(term) {
            return Err(Superseded);
        }
        if !self.injected_bug.is(Bug::RevertedLogIgnored) {
            state.voter.learn_committed(committed.map(LogEnd::from));
        }
        let timeout = state.pace.timeout(now);
        if !state.voter.follow(term, now + timeout, now) {
            return Ok(Duration::ZERO);
        }
        if let Some((_, before)) = state.heard.replace((term, now)).filter(|(of, _)| *of == term) {
            state.pace.record_gap(now - before, now);
        }
        Ok(timeout.min(MAX_PROMISE_DURATION))
    }

    /// The index of the last entry that a leader has reported as committed.
    pub fn reported_commit(&self) -> u64 {
        self.state.lock().voter.committed_index()
    }

    /// Whether this member's log lacks an entry that a leader has reported as committed.
    pub fn lacks_committed(&self) -> bool {
        let myself = self.myself();
        self.state.lock().voter.lacks_committed(myself)
    }

    /// The time since the last message from a leader.
    pub fn silence(&self) -> Duration {
        let state = self.state.lock();
        state.heard.map_or(self.started, |(_, at)| at).elapsed()
    }
}

/// Methods for a voter or a candidate.
impl Contact {
    /// Whether this member would vote for `candidate`.
    ///
    /// It can't store a vote while its sync hangs.
    /// If it agreed, the new term would depose the leader once the disks work again.
    pub fn pre_vote(&self, candidate: Candidate) -> bool {
        let myself = self.myself();
        let can_store = !self.is_sync_late();
        let now = Instant::now();
        let mut state = self.state.lock();
        let round = state.pace.round();
        can_store && state.voter.pre_vote(candidate, myself, round, now)
    }

    /// Whether the running sync of the log has taken longer than the election timeout.
    pub fn is_sync_late(&self) -> bool {
        let now = Instant::now();
        let state = self.state.lock();
        state
            .syncing
            .is_some_and(|begun| now - begun > state.pace.timeout(now))
    }

    /// Permits a vote for `candidate` in `term`; `None` if this member must not vote for it now.
    pub fn ballot(&self, term: u64, candidate: Candidate) -> Option<Ballot<'_>> {
        let is_open = self
            .state
            .lock()
            .voter
            .open_ballot(term, candidate, Instant::now());
        is_open.then(|| Ballot { contact: self, term })
    }

    /// Records a vote for another member in `term`.
    pub fn voted(&self, term: u64) {
        let mut state = self.state.lock();
        let round = state.pace.round();
        state.voter.voted(term, round, Instant::now());
    }

    /// Records that this member has become a candidate.
    pub fn stood(&self) {
        let mut state = self.state.lock();
        let round = state.pace.round();
        state.voter.await_winner(round, Instant::now());
    }

    /// Sets whether this member starts elections.
    pub fn set_may_lead(&self, may_lead: bool) {
        self.state.lock().may_lead = may_lead;
    }

    pub fn may_lead(&self) -> bool {
        self.state.lock().may_lead
    }

    /// The earliest time at which this member may start an election.
    pub fn quiet_until(&self) -> Instant {
        let myself = self.myself();
        let state = self.state.lock();
        let listened = self.started + state.pace.timeout(Instant::now());
        state.voter.quiet_until(myself).max(listened)
    }

    /// Whether this member may start an election now.
    pub fn may_campaign(&self) -> bool {
        let vacancy = self.silence();
        let election = self.failover_time();
        let defers = self.links.lock().is_own_lossy && vacancy < election * 2;
        let is_in_turn = !defers && self.hand_over.lock().may_campaign(vacancy, election);
        is_in_turn && self.may_lead() && self.quiet_until() <= Instant::now() && self.pre_vote(self.myself())
    }

    /// Permits this member to vote for itself. The ballot has the maximum term, because Raft
    /// hasn't chosen one yet.
    pub fn own_ballot(&self) -> Option<Ballot<'_>> {
        self.ballot(u64::MAX, self.myself())
    }
}

/// Methods for the leader of `term`.
impl Contact {
    /// Records that `member` has accepted a request that was sent at `sent`, and has promised not to vote for
    /// `promise`.
    pub fn responded(&self, term: u64, member: MemberId, sent: Instant, promise: Duration) {
        let now = Instant::now();
        if let Some(followers) = self.state.lock().followers_in(term, now) {
            followers.record(member, sent, promise, now);
        }
    }

    /// Records that `member` still followed this leader when it got a request of `round`.
    pub fn confirmed(&self, term: u64, member: MemberId, round: Round) {
        if let Some(followers) = self.state.lock().followers_in(term, Instant::now()) {
            followers.confirm(member, round);
        }
        self.responses.notify_waiters();
    }

    /// Returns a future that completes when the next response from any follower arrives.
    pub fn next_response(&self) -> Notified<'_> {
        self.responses.notified()
    }

    /// The time since the last response of `member`, if there was one.
    pub fn silence_of(&self, term: u64, member: MemberId) -> Option<Duration> {
        let now = Instant::now();
        self.state.lock().followers_in(term, now)?.silence_of(member, now)
    }

    /// Whether a quorum has responded recently: no more than `timeouts` election timeouts later
    /// than expected.
    pub fn has_quorum(&self, term: u64, voters: Voters<'_>, timeouts: u32) -> bool {
        let now = Instant::now();
        let mut state = self.state.lock();
        let allowed = state.pace.timeout(now) * timeouts;
        let followers = state.followers_in(term, now);
        followers.is_some_and(|followers| followers.overdue(self.id, voters, now) <= allowed)
    }

    /// Whether this member was certainly the only leader when `read` began.
    /// The result is valid only if Raft has considered this member the leader ever since.
    pub fn confirms(&self, term: u64, voters: Voters<'_>, read: Read) -> bool {
        let now = Instant::now();
        let mut state = self.state.lock();
        let followers = state.followers_in(term, now);
        followers.is_some_and(|followers| {
            followers.confirms(self.id, voters, read)
                || self.lease_reads && followers.holds_lease(self.id, voters, now)
        })
    }

    /// Whether the leader's messages should say that it has no quorum. Otherwise, the followers that it still
    /// reaches would keep refusing to vote, and the rest might be unable to elect a new leader.
    pub fn has_given_up(&self, term: u64) -> bool {
        let state = self.state.lock();
        state.given_up == Some(term) || state.is_resigning(term)
    }

    /// Lets the followers elect another leader for the time `offer`. Unlike a transfer, this
    /// needs neither Raft's task, nor the disk, nor a follower with the whole log. If nobody is
    /// elected, this member goes on leading.
    pub fn resign(&self, term: u64, offer: Duration) {
        self.state.lock().resigning = Some((term, Instant::now() + offer));
    }

    pub fn is_resigning(&self, term: u64) -> bool {
        self.state.lock().is_resigning(term)
    }

    /// Whether every quorum needs a follower that is reachable but late.
    /// No other leader could do better then.
    fn waits_for_disks(&self, voters: Voters<'_>) -> bool {
        let now = Instant::now();
        let state = self.state.lock();
        let is_late = |id| state.followers.due_of(id, now) + state.pace.timeout(now) < now;
        !voters.is_quorum(|id| !(state.reaches(id, now) && is_late(id)))
    }

    /// Checks before each heartbeat whether the leader still has a quorum.
    pub fn review(&self, term: u64, voters: Voters<'_>) {
        let is_resigning = self.is_resigning(term);
        let is_followed = !is_resigning && self.has_quorum(term, voters, 1);
        let gives_up = !self.has_quorum(term, voters, TIMEOUTS_TO_GIVE_UP)
            && !self.waits_for_disks(voters)
            && !self.injected_bug.is(Bug::HeartbeatsWithoutQuorum);
        let now = Instant::now();
        let mut state = self.state.lock();
        if is_followed {
            // While it has a quorum, the leader doesn't vote for other members either. Without one, it must:
            // after a failed transfer it sends no heartbeats, and only an election ends its term.
            let until = now + state.pace.timeout(now);
            state.voter.follow(term, until, now);
            state.heard = Some((term, now));
        }
        let before = std::mem::replace(&mut state.given_up, gives_up.then_some(term));
        match (before == Some(term), gives_up) {
            (false, true) => tracing::warn!(
                term,
                "failed to reach a quorum; the other members may elect a new leader"
            ),
            (true, false) => tracing::info!(term, "reached a quorum again"),
            _ => {}
        }
    }
}

impl State {
    fn reaches(&self, member: MemberId, now: Instant) -> bool {
        let allowed = PROBE_INTERVAL + self.pace.timeout(now) * 2;
        self.probed.get(&member).is_some_and(|at| now - *at <= allowed)
    }

    fn is_resigning(&self, term: u64) -> bool {
        self.resigning
            .is_some_and(|(of, until)| of == term && Instant::now() < until)
    }

    /// The state of the followers in `term`; `None` if this member has led in a later term.
    fn followers_in(&mut self, term: u64, now: Instant) -> Option<&mut Followers> {
        if term > self.followers.term {
            self.followers = Followers::new(term, now + self.pace.round());
        }
        (term == self.followers.term).then_some(&mut self.followers)
    }
}
