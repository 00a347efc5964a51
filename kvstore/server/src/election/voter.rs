//! Decides whether this member votes for a candidate, including itself.
//!
//! The promises not to vote, which followers give their leader, and [`Voter::lacks_committed`] are needed for
//! safety. Everything else only avoids split votes, which cost seconds between regions: members that lose
//! their leader at the same moment agree on one candidate in the pre-vote.

use kvstore_core::MemberId;
use proto::raftpb::LogId;
use std::cmp::Reverse;
use std::fmt;
use std::time::Duration;
use tokio::time::Instant;

/// The longest time for which a member promises not to vote. After a restart, a member doesn't vote for this
/// long, because it has forgotten its promises. This value must never become shorter in a later release.
pub const MAX_PROMISE_DURATION: Duration = Duration::from_millis(750);

/// The wait before the next election doubles after each election without a winner, at most this many times.
const DOUBLINGS: u32 = 4;

/// The term and index of a log's last entry, ordered as Raft compares logs.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct LogEnd {
    term: u64,
    index: u64,
}

impl fmt::Display for LogEnd {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "entry {} of term {}", self.index, self.term)
    }
}

impl From<LogId> for LogEnd {
    fn from(LogId { term, index }: LogId) -> Self {
        Self { term, index }
    }
}

/// A member that asks for votes. Candidates are ordered by preference: the longer log, then the lower id.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct Candidate {
    log: Option<LogEnd>,
    id: Reverse<MemberId>,
}

impl Candidate {
    pub fn new(id: MemberId, log: Option<LogId>) -> Self {
        Self {
            log: log.map(LogEnd::from),
            id: Reverse(id),
        }
    }
}

#[derive(Debug)]
pub struct Voter {
    /// The latest term in which this member has heard from a leader or has voted.
    term: u64,
    promised_until: Instant,
    /// The terms of the vote requests that have been passed to Raft and that it hasn't answered yet.
    ballots: Vec<u64>,
    /// Until this time, the last election may still produce a winner, so no new one starts.
    undecided_until: Instant,
    /// The number of elections since this member last had a leader.
    elections: u32,
    /// The best candidate of the current pre-vote, and the time until which worse ones are rejected.
    favourite: Option<(Candidate, Instant)>,
    /// The last entry that a leader has reported as committed.
    committed: Option<LogEnd>,
}

impl Voter {
    /// Creates a voter whose stored vote has `term`, and which doesn't vote during `abstention`.
    pub fn new(term: u64, abstention: Duration, now: Instant) -> Self {
        Self {
            term,
            promised_until: now + abstention,
            ballots: Vec::new(),
            undecided_until: now,
            elections: 0,
            favourite: None,
            committed: None,
        }
    }

    /// Whether a message from the leader of `term` must be rejected.
    /// Raft may be about to vote in a later term, so this member can't promise that leader not to vote.
    pub fn is_voting_against(&self, term: u64) -> bool {
        self.ballots.iter().any(|ballot| *ballot > term)
    }

    /// Promises the leader of `term` not to vote before `until`. Returns `false` if that term is over.
    pub fn follow(&mut self, term: u64, until: Instant, now: Instant) -> bool {
        if term < self.term {
            return false;
        }
        self.term = term;
        self.promised_until = self.promised_until.max(until);
        (self.undecided_until, self.elections, self.favourite) = (now, 0, None);
        true
    }

    pub fn learn_committed(&mut self, committed: Option<LogEnd>) {
        self.committed = self.committed.max(committed);
    }

    /// The index of the last entry that a leader has reported as committed.
    pub fn committed_index(&self) -> u64 {
        self.committed.map_or(0, |end| end.index)
    }

    /// Whether `candidate` lacks an entry that is known to be committed. Raft only compares the
    /// candidate's log with this member's own log, which isn't enough if this member's disk was
    /// restored from an older copy.
    pub fn lacks_committed(&self, candidate: Candidate) -> bool {
        candidate.log < self.committed
    }

    /// The earliest time at which this member, `myself`, may ask for pre-votes.
    pub fn quiet_until(&self, myself: Candidate) -> Instant {
        let until = self.promised_until.max(self.undecided_until);
        match self.favourite {
            Some((favourite, preferred)) if favourite != myself => until.max(preferred),
            _ => until,
        }
    }

    /// Whether this member, `myself`, would vote for `candidate`. If so, it rejects less
    /// preferred candidates for the duration `round`. That time isn't extended, so that a
    /// candidate that can't win doesn't block one that can.
    pub fn pre_vote(
        &mut self,
        candidate: Candidate,
        myself: Candidate,
        round: Duration,
        now: Instant,
    ) -> bool {
        let is_bound = now < self.promised_until.max(self.undecided_until) || !self.ballots.is_empty();
        if is_bound || candidate.log < myself.log || self.lacks_committed(candidate) {
            return false;
        }
        let (favourite, until) = self.favourite.get_or_insert((candidate, now + round));
        if now < *until && *favourite > candidate {
            return false;
        }
        *favourite = candidate;
        true
    }

    /// Whether a vote request of `candidate` in `term` may be passed to Raft.
    /// After a `true`, the caller must call [`Voter::close_ballot`].
    pub fn open_ballot(&mut self, term: u64, candidate: Candidate, now: Instant) -> bool {
        let may_vote = now >= self.promised_until && !self.lacks_committed(candidate);
        if may_vote {
            self.ballots.push(term);
        }
        may_vote
    }

    pub fn close_ballot(&mut self, term: u64) {
        if let Some(at) = self.ballots.iter().position(|ballot| *ballot == term) {
            self.ballots.swap_remove(at);
        }
    }

    /// Records a vote for another member in `term`.
    pub fn voted(&mut self, term: u64, round: Duration, now: Instant) {
        self.term = self.term.max(term);
        self.await_winner(round, now);
    }

    /// Postpones the next election. The delay doubles after each election without a winner, because other
    /// members' disks may be slower than this member's, on which `round` is based.
    pub fn await_winner(&mut self, round: Duration, now: Instant) {
        self.undecided_until = now + round * (1 << self.elections.min(DOUBLINGS));
        self.elections = self.elections.saturating_add(1);
        self.favourite = None;
    }
}

#[cfg(test)]
mod tests;
