//! Decides in which [`Epoch`] the members that are ready found their cluster.
//!
//! All of them must choose the same epoch, although they start at different times and may crash. So each one
//! first pledges itself to an epoch, durably and only once, and the others see that. An epoch is chosen when a
//! quorum has pledged it, or when all members have pledged. Two quorums share a member, so no two epochs are
//! chosen for the same data directories.
//!
//! The epoch is part of the cluster's id, so two foundings with the same flags never share an id. A stored
//! identity without an epoch keeps its id, which no founding with one has. A forced new cluster keeps its id
//! too.

use super::bootstrap::BootstrapCandidate;
use crate::identity::Epoch;
use proto::raftpb::{DescribeResponse, Standing};

/// What a member does next to agree on the epoch.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Choice {
    /// The epoch is chosen, so the member founds the cluster.
    Chosen(Epoch),
    /// Pledge the epoch of another member.
    Second(Epoch),
    /// Pledge a new, random epoch.
    Draw,
    /// It is another member's turn.
    Wait,
}

/// Decides for a `candidate` that may bootstrap, and that has pledged `own` unless that is [`Epoch::NONE`].
/// `ready` has the responses of the members that it may bootstrap with.
pub fn choose(candidate: &BootstrapCandidate, own: Epoch, ready: &[DescribeResponse]) -> Choice {
    let epoch_of = |response: &DescribeResponse| Epoch(response.epoch());
    let has_founded = |response: &&DescribeResponse| response.standing() == Standing::Founder;
    if let Some(founder) = ready.iter().find(has_founded) {
        return Choice::Chosen(epoch_of(founder));
    }
    // A member of 0.4.0 founds the cluster without waiting for pledges.
    if ready.iter().any(|response| response.epoch.is_none()) {
        return Choice::Chosen(Epoch::NONE);
    }
    let is_quorum = |members: usize| members > candidate.size / 2;
    let (pledged, undecided): (Vec<_>, Vec<_>) = ready
        .iter()
        .partition(|response| epoch_of(response) != Epoch::NONE);
    let all_are_here = ready.len() + 1 == candidate.size;

    if own != Epoch::NONE {
        let pledges: Vec<Epoch> = pledged.into_iter().map(epoch_of).chain([own]).collect();
        let support = |epoch: Epoch| pledges.iter().filter(|pledge| **pledge == epoch).count();
        let best = pledges.iter().map(|epoch| (support(*epoch), *epoch)).max();
        return match best {
            Some((support, epoch)) if is_quorum(support) || all_are_here && undecided.is_empty() => {
                Choice::Chosen(epoch)
            }
            _ => Choice::Wait,
        };
    }
    // A pledge that doesn't name this directory may be left over from a founding that went on without its member.
    let names_me = |response: &&DescribeResponse| response.founders.contains(&candidate.as_founder());
    if let Some(epoch) = pledged.into_iter().filter(names_me).map(epoch_of).max() {
        return Choice::Second(epoch);
    }
    let is_first = undecided.iter().all(|other| other.member > candidate.member.0);
    if is_first && (all_are_here || is_quorum(undecided.len() + 1)) {
        Choice::Draw
    } else {
        Choice::Wait
    }
}

#[cfg(test)]
mod tests {
    use super::{BootstrapCandidate, Choice, DescribeResponse, Epoch, Standing, choose};
    use kvstore_core::{ClusterId, MemberId};

    fn candidate(member: u64, size: usize) -> BootstrapCandidate {
        BootstrapCandidate {
            cluster: ClusterId(7),
            member: MemberId(member),
            incarnation: member + 10,
            size,
            wait_over: true,
            is_restored: false,
        }
    }

    /// A member that has pledged `epoch` together with the members `seen`.
    fn ready(member: u64, epoch: u64, seen: &[u64]) -> DescribeResponse {
        DescribeResponse {
            member,
            epoch: Some(epoch),
            founders: seen.iter().map(|id| candidate(*id, 0).as_founder()).collect(),
            ..DescribeResponse::default()
        }
    }

    fn choice(member: u64, size: usize, own: u64, others: &[DescribeResponse]) -> Choice {
        choose(&candidate(member, size), Epoch(own), others)
    }

    #[test]
    fn a_sole_member_draws_and_founds() {
        assert_eq!(choice(1, 1, 0, &[]), Choice::Draw);
        assert_eq!(choice(1, 1, 5, &[]), Choice::Chosen(Epoch(5)));
    }

    #[test]
    fn the_first_member_draws_and_a_quorum_of_pledges_chooses() {
        assert_eq!(choice(1, 3, 0, &[ready(2, 0, &[])]), Choice::Draw);
        assert_eq!(choice(2, 3, 0, &[ready(1, 0, &[])]), Choice::Wait);
        assert_eq!(choice(1, 3, 5, &[ready(2, 0, &[])]), Choice::Wait);
        assert_eq!(choice(2, 3, 0, &[ready(1, 5, &[2])]), Choice::Second(Epoch(5)));
        assert_eq!(choice(2, 3, 5, &[ready(1, 5, &[2])]), Choice::Chosen(Epoch(5)));
    }

    #[test]
    fn split_pledges_are_settled_alike_once_all_are_known() {
        let all = [
            ready(1, 5, &[]),
            ready(2, 5, &[]),
            ready(3, 6, &[]),
            ready(4, 6, &[]),
        ];
        for (at, myself) in all.iter().enumerate() {
            let mut others = all.to_vec();
            others.remove(at);
            let own = myself.epoch();
            assert_eq!(choice(myself.member, 4, own, &others), Choice::Chosen(Epoch(6)));
            assert_eq!(choice(myself.member, 5, own, &others), Choice::Wait);
        }
    }

    #[test]
    fn a_pledge_to_other_directories_isnt_seconded() {
        let stale = || ready(1, 5, &[8, 9]);
        assert_eq!(choice(2, 3, 0, &[stale()]), Choice::Wait);
        assert_eq!(choice(2, 3, 0, &[stale(), ready(3, 0, &[])]), Choice::Draw);
        assert_eq!(choice(2, 2, 0, &[stale()]), Choice::Draw);
    }

    #[test]
    fn a_founder_overrules_the_own_pledge() {
        let founder = DescribeResponse {
            standing: Standing::Founder.into(),
            ..ready(2, 6, &[1])
        };
        assert_eq!(choice(1, 3, 5, &[founder]), Choice::Chosen(Epoch(6)));
    }

    #[test]
    fn a_founding_with_a_member_of_0_4_0_has_no_epoch() {
        let earlier = DescribeResponse {
            epoch: None,
            ..ready(2, 0, &[])
        };
        assert_eq!(choice(1, 3, 0, &[earlier]), Choice::Chosen(Epoch::NONE));
    }
}
