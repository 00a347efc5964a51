use super::{Candidate, Voter};
use kvstore_core::MemberId;
use proto::raftpb::LogId;
use std::time::Duration;
use tokio::time::Instant;

const ROUND: Duration = Duration::from_secs(1);

fn ms(count: u64) -> Duration {
    Duration::from_millis(count)
}

fn member(id: u64, index: u64) -> Candidate {
    Candidate::new(MemberId(id), Some(LogId { term: 1, index }))
}

#[test]
fn a_shorter_timeout_does_not_shorten_a_promise() {
    let now = Instant::now();
    let mut voter = Voter::new(1, ms(0), now);
    assert!(voter.follow(1, now + ms(700), now));
    assert!(voter.follow(1, now + ms(300), now + ms(50)));
    assert!(!voter.open_ballot(2, member(2, 5), now + ms(699)));
    assert!(!voter.pre_vote(member(2, 5), member(1, 5), ROUND, now + ms(699)));
    assert!(voter.open_ballot(2, member(2, 5), now + ms(700)));
}

#[test]
fn the_old_leader_is_refused_during_a_vote_and_gets_no_promise_after_it() {
    let now = Instant::now();
    let mut voter = Voter::new(1, ms(0), now);
    assert!(voter.open_ballot(2, member(2, 5), now));
    assert!(voter.is_voting_against(1));
    assert!(!voter.is_voting_against(2));
    voter.voted(2, ROUND, now);
    voter.close_ballot(2);
    assert!(!voter.is_voting_against(1));
    assert!(!voter.follow(1, now + ms(250), now));
}

#[test]
fn of_two_members_that_campaign_at_once_one_gives_way() {
    let now = Instant::now();
    let first = member(1, 5);
    let second = member(2, 5);
    let mut one = Voter::new(1, ms(0), now);
    let mut two = Voter::new(1, ms(0), now);
    assert!(one.pre_vote(first, first, ROUND, now));
    assert!(two.pre_vote(second, second, ROUND, now));
    assert!(!one.pre_vote(second, first, ROUND, now));
    assert!(two.pre_vote(first, second, ROUND, now));
    assert_eq!(
        (one.quiet_until(first), two.quiet_until(second)),
        (now, now + ROUND)
    );
}

#[test]
fn a_candidate_that_cannot_win_holds_back_others_for_one_round() {
    let now = Instant::now();
    let best = member(1, 9);
    let other = member(2, 5);
    let myself = member(3, 5);
    let mut voter = Voter::new(1, ms(0), now);
    for at in [0, 999, 1000] {
        assert!(voter.pre_vote(best, myself, ROUND, now + ms(at)));
        assert_eq!(voter.pre_vote(other, myself, ROUND, now + ms(at)), at == 1000);
    }
}

#[test]
fn elections_without_a_winner_get_more_time() {
    let now = Instant::now();
    let mut voter = Voter::new(1, ms(0), now);
    for rounds in [1, 2, 4, 8, 16, 16] {
        voter.await_winner(ROUND, now);
        assert_eq!(voter.quiet_until(member(1, 5)), now + ROUND * rounds);
    }
    assert!(voter.follow(7, now, now));
    voter.await_winner(ROUND, now);
    assert_eq!(voter.quiet_until(member(1, 5)), now + ROUND);
}

#[test]
fn a_member_whose_log_went_back_supports_nobody_who_lacks_committed_entries() {
    let now = Instant::now();
    let mut voter = Voter::new(1, ms(0), now);
    voter.learn_committed(Some(LogId { term: 1, index: 100 }.into()));
    let myself = member(1, 5);
    for behind in [myself, member(2, 99)] {
        assert!(!voter.pre_vote(behind, myself, ROUND, now));
        assert!(!voter.open_ballot(2, behind, now));
    }
    assert!(voter.open_ballot(2, member(3, 100), now));
}
