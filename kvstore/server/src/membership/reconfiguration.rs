//! Rejects membership changes that would endanger the quorum (etcd `server/etcdserver/server.go`,
//! `mayAddMember` and similar functions; `api/membership/cluster.go`, `IsReadyTo…`).

use kvstore_core::{MemberId, Rejection};

/// A voter, or a learner that is to become one.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Voter {
    pub id: MemberId,
    /// Whether the member has been started at least once.
    pub started: bool,
    /// Whether the member is the leader, or in contact with it.
    pub active: bool,
    /// Whether the member has been active long enough to count as healthy.
    pub steady: bool,
}

const fn quorum(voters: usize) -> usize {
    voters / 2 + 1
}

fn count(voters: &[Voter], what: impl Fn(&Voter) -> bool) -> usize {
    voters.iter().filter(|voter| what(voter)).count()
}

/// Whether a member may be added. The new member isn't running yet, so the others must form a
/// quorum without it.
pub fn may_add(voters: &[Voter], learner: bool) -> Result<(), Rejection> {
    let started = count(voters, |voter| voter.started);
    // A single member may always add a second one. This is how a restored member grows into a cluster.
    let exempt = learner || (started == 1 && voters.len() == 1);
    if !exempt && started < quorum(voters.len() + 1) {
        return Err(Rejection::NotEnoughStarted);
    }
    if voters.len() > 1 && count(voters, |voter| voter.steady) < quorum(voters.len() + 1) {
        return Err(Rejection::UnhealthyCluster);
    }
    Ok(())
}

/// Whether this voter may be removed.
pub fn may_remove(voters: &[Voter], id: MemberId) -> Result<(), Rejection> {
    let left: Vec<Voter> = voters.iter().filter(|voter| voter.id != id).copied().collect();
    if count(&left, |voter| voter.started) < quorum(left.len()) {
        return Err(Rejection::NotEnoughStarted);
    }
    let down = voters.iter().any(|voter| voter.id == id && !voter.active);
    // A member that is down doesn't contribute to the quorum.
    let steady = count(voters, |voter| voter.steady);
    if !down && steady.saturating_sub(1) < quorum(left.len()) {
        return Err(Rejection::UnhealthyCluster);
    }
    Ok(())
}

/// Whether a learner may become a voter.
pub fn may_promote(voters: &[Voter]) -> Result<(), Rejection> {
    // The learner itself counts: it was started, or it wouldn't have caught up.
    if count(voters, |voter| voter.started) + 1 < quorum(voters.len() + 1) {
        return Err(Rejection::NotEnoughStarted);
    }
    Ok(())
}

/// Whether a learner's log is close enough to the leader's (etcd `readyPercentThreshold`, 0.9).
pub fn is_in_sync(learner_index: u64, leader_index: u64) -> bool {
    u128::from(learner_index) * 10 >= u128::from(leader_index) * 9
}

#[cfg(test)]
mod tests {
    use super::*;

    /// One letter for each voter: `a` active, `n` newly active, `d` down, `u` never started. Ids start at 1.
    fn voters(states: &str) -> Vec<Voter> {
        let voters = states.chars().zip(1..).map(|(state, id)| Voter {
            id: MemberId(id),
            started: state != 'u',
            active: matches!(state, 'a' | 'n'),
            steady: state == 'a',
        });
        voters.collect()
    }

    #[test]
    fn a_voter_is_added_only_if_the_others_carry_it() {
        assert_eq!(may_add(&voters("a"), false), Ok(()));
        assert_eq!(may_add(&voters("aa"), false), Ok(()));
        assert_eq!(may_add(&voters("aaa"), false), Ok(()));
        assert_eq!(may_add(&voters("au"), false), Err(Rejection::NotEnoughStarted));
        assert_eq!(may_add(&voters("aau"), false), Err(Rejection::NotEnoughStarted));
        assert_eq!(may_add(&voters("aad"), false), Err(Rejection::UnhealthyCluster));
        assert_eq!(may_add(&voters("aaaad"), false), Ok(()));
        assert_eq!(may_add(&voters("ann"), false), Err(Rejection::UnhealthyCluster));
        assert_eq!(may_add(&voters("ann"), true), Err(Rejection::UnhealthyCluster));
    }

    #[test]
    fn a_learner_needs_a_healthy_cluster_only() {
        assert_eq!(may_add(&voters("a"), true), Ok(()));
        assert_eq!(may_add(&voters("aaa"), true), Ok(()));
        assert_eq!(may_add(&voters("aau"), true), Err(Rejection::UnhealthyCluster));
    }

    #[test]
    fn a_voter_is_removed_only_if_the_rest_goes_on() {
        assert_eq!(may_remove(&voters("aaa"), MemberId(1)), Ok(()));
        assert_eq!(may_remove(&voters("aa"), MemberId(2)), Ok(()));
        assert_eq!(
            may_remove(&voters("a"), MemberId(1)),
            Err(Rejection::NotEnoughStarted)
        );
        assert_eq!(
            may_remove(&voters("au"), MemberId(1)),
            Err(Rejection::NotEnoughStarted)
        );
        assert_eq!(may_remove(&voters("au"), MemberId(2)), Ok(()));
        assert_eq!(
            may_remove(&voters("aad"), MemberId(1)),
            Err(Rejection::UnhealthyCluster)
        );
        assert_eq!(may_remove(&voters("aad"), MemberId(3)), Ok(()));
        assert_eq!(
            may_remove(&voters("ann"), MemberId(3)),
            Err(Rejection::UnhealthyCluster)
        );
        assert_eq!(
            may_remove(&voters("an"), MemberId(2)),
            Err(Rejection::UnhealthyCluster)
        );
    }

    #[test]
    fn a_learner_is_promoted_beside_enough_started_voters() {
        assert_eq!(may_promote(&voters("a")), Ok(()));
        assert_eq!(may_promote(&voters("au")), Ok(()));
        assert_eq!(may_promote(&voters("uu")), Err(Rejection::NotEnoughStarted));
        assert_eq!(may_promote(&voters("auu")), Err(Rejection::NotEnoughStarted));
    }

    #[test]
    fn a_learner_is_in_sync_from_nine_tenths_on() {
        assert!(is_in_sync(90, 100));
        assert!(!is_in_sync(89, 100));
        assert!(is_in_sync(0, 0));
    }
}
