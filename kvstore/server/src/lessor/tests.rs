use super::term::{GRACE_PERIOD, HORIZON};
use super::{Lessor, NotLeader, opening};
use crate::store::{Committed, Store};
use futures::FutureExt as _;
use kvstore_core::{Command, LeaseId, Overlay, state_hash};
use kvstore_storage::{Engine, MemoryDisk};
use prost::Message as _;
use proto::etcdserverpb::{LeaseClockRequest, LeaseGrantRequest, LeaseRevokeRequest};
use proto::raftpb::LogId;
use std::sync::Arc;
use std::time::Duration;
use support::InjectedBug;
use tokio::time::advance;

const SECOND: Duration = Duration::from_secs(1);

/// Two members that apply the same log. The first one leads.
struct Pair {
    members: [Store; 2],
    last: LogId,
}

fn open(engine: Arc<dyn Engine>) -> Store {
    Store::open(engine, SECOND, InjectedBug::NONE).unwrap()
}

impl Pair {
    fn new() -> Self {
        let mut pair = Self {
            members: [(); 2].map(|()| open(Arc::new(MemoryDisk::new().open(Duration::ZERO)))),
            last: LogId::default(),
        };
        pair.elect_the_other();
        pair
    }

    fn leader(&self) -> &Lessor {
        &self.members[0].lessor
    }

    fn append(&mut self, entry: impl Fn() -> Committed) {
        self.last.index += 1;
        for member in &self.members {
            member.apply(vec![(self.last, entry())], drop).unwrap();
        }
    }

    fn commit(&mut self, command: &Command) {
        self.append(|| Committed::Command(Box::new(command.clone())));
    }

    fn record(&mut self, reading: LeaseClockRequest) {
        self.commit(&Command {
            lease_clock: Some(reading),
            ..Command::default()
        });
    }

    fn elect_the_other(&mut self) {
        self.leader().demote();
        self.members.swap(0, 1);
        self.last.term += 1;
        self.commit(&Command::decode(opening(self.last.term)).unwrap());
        self.leader().promote(self.last.term);
    }

    fn restart(&mut self) {
        for member in &mut self.members {
            *member = open(Arc::clone(member.engine()));
        }
        self.elect_the_other();
    }

    fn grant(&mut self, id: i64, ttl: i64) {
        self.commit(&Command {
            lease_grant: Some(LeaseGrantRequest { id, ttl }),
            ..Command::default()
        });
    }

    fn revoke(&mut self, id: i64) {
        self.commit(&Command {
            lease_revoke: Some(LeaseRevokeRequest { id }),
            ..Command::default()
        });
    }

    fn renew(&mut self, ids: &[LeaseId]) {
        self.record(self.leader().read_clock(ids).unwrap());
    }

    /// Lets time pass in a working cluster.
    async fn work(&mut self, seconds: u32) {
        self.renew(&[]);
        for _ in 0..seconds {
            advance(SECOND).await;
            self.renew(&[]);
            self.leader().confirm(false).unwrap();
        }
    }

    fn remaining(&self, id: i64) -> i64 {
        self.leader().remaining(LeaseId(id)).unwrap().unwrap().remaining
    }

    fn expired(&self) -> Vec<i64> {
        self.leader().expired(4).unwrap().iter().map(|id| id.0).collect()
    }

    /// Lets the follower skip an entry as a snapshot does: only the replicated state moves on.
    fn skip_at_follower(&mut self, reading: LeaseClockRequest) {
        self.last.index += 1;
        let command = Command {
            lease_clock: Some(reading),
            ..Command::default()
        };
        let [leader, follower] = &self.members;
        leader
            .apply(vec![(self.last, Committed::Command(Box::new(command)))], drop)
            .unwrap();
        let view = follower.view();
        let mut state = Overlay::new(&*view);
        crate::applied_state::advance(&mut state, self.last).unwrap();
        follower.state().write(&state.into_batch()).unwrap();
        follower.lessor.reload(&*follower.view()).unwrap();
    }
}

#[tokio::test(start_paused = true)]
async fn a_lease_keeps_its_age_through_elections_and_restarts() {
    let mut pair = Pair::new();
    pair.grant(1, 60);
    pair.work(20).await;
    pair.elect_the_other();
    assert_eq!(pair.remaining(1), 40);
    pair.work(20).await;
    advance(SECOND * 3600).await;
    pair.restart();
    pair.work(19).await;
    assert!(pair.expired().is_empty());
    pair.work(1).await;
    assert_eq!(pair.expired(), [1]);
}

#[tokio::test(start_paused = true)]
async fn the_next_leader_knows_of_the_last_renewal() {
    let mut pair = Pair::new();
    pair.grant(1, 10);
    pair.grant(2, 10);
    pair.work(6).await;
    pair.renew(&[LeaseId(1)]);
    pair.restart();
    pair.work(9).await;
    assert_eq!(pair.expired(), [2]);
    pair.work(1).await;
    assert_eq!(pair.expired(), [2, 1]);
}

#[tokio::test(start_paused = true)]
async fn an_outage_stops_the_clock_and_is_followed_by_a_grace_period() {
    let mut pair = Pair::new();
    pair.grant(1, 11);
    pair.grant(2, 60);
    pair.work(10).await;
    advance(SECOND * 100).await;
    pair.renew(&[]);
    pair.leader().confirm(true).unwrap();
    assert_eq!(pair.remaining(2), (SECOND * 50 - HORIZON).as_secs().cast_signed());
    assert_eq!(pair.remaining(1), GRACE_PERIOD.as_secs().cast_signed());
    pair.work(2).await;
    assert!(pair.expired().is_empty());
    pair.work(1).await;
    assert_eq!(pair.expired(), [1]);
}

#[tokio::test(start_paused = true)]
async fn grace_periods_do_not_add_up_when_leaders_change_every_second() {
    let mut pair = Pair::new();
    pair.grant(1, 10);
    for _ in 0..13 {
        pair.work(1).await;
        assert!(pair.expired().is_empty());
        pair.elect_the_other();
    }
    assert_eq!(pair.expired(), [1]);
}

#[tokio::test(start_paused = true)]
async fn a_reading_that_was_taken_before_a_grant_does_not_start_the_lease() {
    let mut pair = Pair::new();
    pair.grant(1, 10);
    pair.work(5).await;
    let early = pair.leader().read_clock(&[LeaseId(1)]).unwrap();
    advance(SECOND * 2).await;
    pair.revoke(1);
    pair.grant(1, 10);
    pair.record(early);
    pair.work(9).await;
    assert!(pair.expired().is_empty());
}

#[tokio::test(start_paused = true)]
async fn a_renewal_that_reaches_the_log_in_a_later_term_is_not_acknowledged() {
    let mut pair = Pair::new();
    pair.grant(1, 10);
    pair.work(5).await;
    let late = pair.leader().read_clock(&[LeaseId(1)]).unwrap();
    let term = late.term;
    pair.elect_the_other();
    pair.elect_the_other();
    pair.record(late);
    assert_eq!(pair.leader().renewed(term, &[LeaseId(1)]).await, Err(NotLeader));
    assert_eq!(pair.remaining(1), 5);
}

#[tokio::test(start_paused = true)]
async fn a_renewal_does_not_save_a_lease_that_is_being_revoked() {
    let mut pair = Pair::new();
    let ids = [1, 2].map(LeaseId);
    pair.grant(1, 5);
    pair.grant(2, 5);
    pair.work(5).await;
    let mut expired = pair.leader().expired(9).unwrap();
    pair.renew(&ids[1..]);
    pair.leader().begin_revoking(&mut expired).unwrap();
    assert_eq!(expired, ids[..1]);
    pair.renew(&ids);
    assert_eq!(pair.leader().renewed(pair.last.term, &ids).now_or_never(), None);
    assert_eq!(pair.expired(), [1], "a failed revocation is repeated");
    pair.revoke(1);
    assert_eq!(pair.leader().renewed(pair.last.term, &ids).await, Ok(vec![0, 5]));
}

#[tokio::test(start_paused = true)]
async fn a_leader_of_0_4_0_may_have_renewed_every_lease() {
    let mut pair = Pair::new();
    pair.grant(1, 60);
    pair.work(50).await;
    pair.last.term += 1;
    pair.append(|| Committed::Blank);
    pair.restart();
    pair.work(59).await;
    assert!(pair.expired().is_empty());
}

#[tokio::test(start_paused = true)]
async fn deadlines_are_not_part_of_the_hashed_state() {
    let mut pair = Pair::new();
    let hash = |pair: &Pair| state_hash(&*pair.members[0].view(), &mut || true).unwrap();
    pair.grant(1, 60);
    let before = hash(&pair);
    pair.work(5).await;
    pair.renew(&[LeaseId(1)]);
    assert_eq!(hash(&pair), before);
}

#[tokio::test(start_paused = true)]
async fn after_a_snapshot_deadlines_come_from_another_member() {
    for asks in [false, true] {
        let mut pair = Pair::new();
        for id in 1..=3 {
            pair.grant(id, 60);
        }
        pair.work(30).await;
        pair.skip_at_follower(pair.leader().read_clock(&[LeaseId(1)]).unwrap());
        pair.work(10).await;
        let page = pair.leader().page(None, 9);
        pair.renew(&[LeaseId(3)]);
        if asks {
            pair.members[1].lessor.merge(&page);
        }
        pair.work(5).await;
        pair.restart();
        let expected = [45, if asks { 15 } else { 45 }, 55];
        assert_eq!([1, 2, 3].map(|id| pair.remaining(id)), expected);
    }
}

#[tokio::test(start_paused = true)]
async fn a_short_lease_does_not_wait_behind_a_mass_expiry() {
    let mut pair = Pair::new();
    for id in 100..200 {
        pair.grant(id, 10);
    }
    pair.grant(2, 16);
    pair.work(15).await;
    pair.grant(1, 3);
    pair.work(3).await;
    assert_eq!(pair.expired(), [1, 100, 2, 101]);
}
