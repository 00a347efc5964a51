//! When a member supports a candidate, itself included.
//!
//! Promises and [`Voter::lacks_committed`] are needed for safety. Everything else only avoids split votes, which cost
//! seconds between regions: members that lose their leader at the same moment agree on one candidate in the pre-vote.

use proto::raftpb::LogId;
use std::cmp::Reverse;
use std::time::Duration;
use tokio::time::Instant;

/// The longest promise that a member states. After a start it abstains for as long, because it has forgotten its
/// promises. This must never become shorter in a later release.
pub const LONGEST_PROMISE: Duration = Duration::from_millis(750);

/// How often the time for an election doubles while elections have no winner.
const DOUBLINGS: u32 = 4;

/// The last entry of a log. Raft prefers the greater one.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct LogEnd {
    term: u64,
    index: u64,
}

impl From<LogId> for LogEnd {
    fn from(LogId { term, index }: LogId) -> Self {
        Self { term, index }
    }
}

/// A member that asks for votes. The greater one is preferred.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct Candidate {
    log: Option<LogEnd>,
    id: Reverse<u64>,
}

impl Candidate {
    pub fn new(id: u64, log: Option<LogId>) -> Self {
        Self {
            log: log.map(LogEnd::from),
            id: Reverse(id),
        }
    }
}

#[derive(Debug)]
pub struct Voter {
    /// The latest term whose leader this member has heard, or in which it has voted.
    term: u64,
    promised_until: Instant,
    /// The terms of votes that Raft is deciding on.
    ballots: Vec<u64>,
    /// Until then, the last election may still have a winner.
    undecided_until: Instant,
    /// The number of elections since this member last had a leader.
    elections: u32,
    /// The best candidate of the current pre-vote, and until when no worse one is supported.
    favourite: Option<(Candidate, Instant)>,
    /// The last entry that a leader has reported as committed.
    committed: Option<LogEnd>,
}

impl Voter {
    /// A member whose stored vote is of `term`, and that votes for nobody during `abstention`.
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

    /// Whether a message of the leader of `term` has to be refused, because Raft may be about to vote against that
    /// leader without waiting for a new promise.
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

    /// Raft compares a candidate's log with the voter's. That isn't enough if the voter's disk went back in time.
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

    /// Whether this member, `myself`, would vote for `candidate`. If so, it supports no worse one for a `round`. That
    /// time isn't extended, or a candidate that can't win would hold back one that can.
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

    /// Lets Raft decide on a vote for `candidate` in `term`, unless this member must not give it. Each `true` has to be
    /// followed by [`Voter::close_ballot`].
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

    /// Leaves an election its time. Slower disks than this member's own may be the reason that the last one failed.
    pub fn await_winner(&mut self, round: Duration, now: Instant) {
        self.undecided_until = now + round * (1 << self.elections.min(DOUBLINGS));
        self.elections = self.elections.saturating_add(1);
        self.favourite = None;
    }
}

#[cfg(test)]
mod tests;
