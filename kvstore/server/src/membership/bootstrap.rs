//! Decides whether a member with an empty data directory may bootstrap its cluster, based on the
//! responses of the others.
//!
//! One thing must never happen: a cluster has acknowledged writes, some members lose their data,
//! and they bootstrap an empty cluster in its place. A member with an empty data directory
//! therefore bootstraps only if
//! - enough others for a quorum are also empty, or saw this same directory (identified by its incarnation)
//!   empty when they bootstrapped. In that case this member hasn't taken part in Raft since, because its
//!   directory would no longer be empty;
//! - every responding member that belongs to a cluster has seen this directory empty. Otherwise a cluster
//!   exists already, whatever was restored, replaced or lost before, and only its leader may admit this
//!   member (see [`super::admission`]); and
//! - every member that doesn't respond is certainly not running. Only a machine that refuses connections
//!   proves that no member runs there. A machine that accepts connections without responding is slow, and an
//!   unreachable one may be partitioned.
//!
//! A member that isn't running may be about to start, or may return with the cluster's data, so
//! the others wait for it.

use kvstore_core::{ClusterId, MemberId};
use proto::raftpb::{DescribeResponse, Founder, Standing};

/// A member with an empty data directory, which may bootstrap a cluster.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct BootstrapCandidate {
    pub cluster: ClusterId,
    pub member: MemberId,
    pub incarnation: u64,
    /// The number of members in the initial cluster, including this one.
    pub size: usize,
    /// Whether this member has waited long enough for members that aren't running.
    pub wait_over: bool,
}

/// The responses of the other members of the initial cluster.
/// Members that certainly aren't running are left out.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct Others {
    pub responses: Vec<DescribeResponse>,
    /// The ids of the members that may be alive but didn't respond.
    pub silent: Vec<MemberId>,
}

/// What a member with an empty data directory does next.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Step {
    /// Bootstrap the cluster. Contains the other members that were seen to be ready.
    Bootstrap(Vec<Founder>),
    /// The cluster is running: ask its leader for admission, and check again.
    AskAdmission,
    /// Too few members have responded for a quorum.
    Wait,
    /// A quorum has responded, but some member hasn't responded, and that member may have the cluster's data.
    WaitForSilent,
    /// A quorum has responded. The other members aren't running, but may be about to start.
    WaitForAll,
}

/// Decides whether to bootstrap, to ask for admission or to wait.
pub fn next_step(candidate: &BootstrapCandidate, others: &Others) -> Step {
    let me = Founder {
        member: candidate.member.0,
        incarnation: candidate.incarnation,
    };
    let responses = &others.responses;
    let is_fresh = |response: &&DescribeResponse| response.standing() == Standing::Fresh;
    let has_seen_me = |response: &&DescribeResponse| {
        ClusterId(response.cluster) == candidate.cluster
            && response.standing() == Standing::Founder
            && response.founders.contains(&me)
    };
    if responses
        .iter()
        .any(|response| !is_fresh(&response) && !has_seen_me(&response))
    {
        return Step::AskAdmission;
    }
    let ready = responses
        .iter()
        .filter(|response| ClusterId(response.cluster) == candidate.cluster);
    let ready: Vec<Founder> = ready
        .map(|response| Founder {
            member: response.member,
            incarnation: response.incarnation,
        })
        .collect();
    if ready.len() < candidate.size / 2 {
        return Step::Wait;
    }
    // A member that was empty when this cluster was bootstrapped can't belong to another cluster,
    // so don't wait for it.
    let founders = responses.iter().filter(has_seen_me);
    let seen: Vec<MemberId> = founders
        .flat_map(|response| response.founders.iter().map(|founder| MemberId(founder.member)))
        .collect();
    if others.silent.iter().any(|id| !seen.contains(id)) {
        return Step::WaitForSilent;
    }
    let all = ready.len() + 1 == candidate.size;
    // If another member has bootstrapped the cluster, that member has already waited for those
    // that aren't running.
    if all || candidate.wait_over || !seen.is_empty() {
        Step::Bootstrap(ready)
    } else {
        Step::WaitForAll
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const THREE: BootstrapCandidate = BootstrapCandidate {
        cluster: ClusterId(7),
        member: MemberId(1),
        incarnation: 11,
        size: 3,
        wait_over: true,
    };

    fn response(member: u64, standing: Standing, founders: &[(u64, u64)]) -> DescribeResponse {
        let founders = founders.iter().map(|(member, incarnation)| Founder {
            member: *member,
            incarnation: *incarnation,
        });
        DescribeResponse {
            cluster: 7,
            member,
            incarnation: member + 10,
            standing: standing.into(),
            founders: founders.collect(),
            ..DescribeResponse::default()
        }
    }

    fn found(members: &[u64]) -> Step {
        let founders = members.iter().map(|member| Founder {
            member: *member,
            incarnation: member + 10,
        });
        Step::Bootstrap(founders.collect())
    }

    /// The step for these responses if no other member may be alive.
    fn step(candidate: &BootstrapCandidate, responses: &[DescribeResponse]) -> Step {
        let others = Others {
            responses: responses.to_vec(),
            silent: Vec::new(),
        };
        next_step(candidate, &others)
    }

    #[test]
    fn one_alone_founds_at_once() {
        let alone = BootstrapCandidate { size: 1, ..THREE };
        assert_eq!(step(&alone, &[]), found(&[]));
    }

    #[test]
    fn two_fresh_of_three_are_enough() {
        assert_eq!(step(&THREE, &[]), Step::Wait);
        assert_eq!(step(&THREE, &[response(2, Standing::Fresh, &[])]), found(&[2]));
    }

    #[test]
    fn the_third_is_waited_for_until_patience_is_over() {
        let patient = BootstrapCandidate {
            wait_over: false,
            ..THREE
        };
        let fresh = |member| response(member, Standing::Fresh, &[]);
        assert_eq!(step(&patient, &[fresh(2)]), Step::WaitForAll);
        assert_eq!(step(&patient, &[fresh(2), fresh(3)]), found(&[2, 3]));
        // A member that has bootstrapped has done the waiting already.
        let founder = response(2, Standing::Founder, &[(1, 11)]);
        assert_eq!(step(&patient, &[founder]), found(&[2]));
    }

    #[test]
    fn who_may_be_alive_keeps_others_from_founding() {
        let fresh = response(2, Standing::Fresh, &[]);
        let silent = |responses: Vec<DescribeResponse>| Others {
            responses,
            silent: vec![MemberId(3)],
        };
        assert_eq!(next_step(&THREE, &silent(vec![fresh])), Step::WaitForSilent);
        // A silent member doesn't matter if it was empty when the cluster was bootstrapped.
        let founder = response(2, Standing::Founder, &[(1, 11)]);
        assert_eq!(next_step(&THREE, &silent(vec![founder])), Step::WaitForSilent);
        let founder = response(2, Standing::Founder, &[(1, 11), (3, 13)]);
        assert_eq!(next_step(&THREE, &silent(vec![founder])), found(&[2]));
    }

    /// Two of three members lose their directories, while the third one was restored, was
    /// admitted, or has another token.
    #[test]
    fn fresh_folders_dont_found_beside_one_that_belongs_to_a_cluster() {
        let fresh = || response(2, Standing::Fresh, &[]);
        let restored = response(3, Standing::Founder, &[]);
        let admitted = response(3, Standing::Admitted, &[]);
        let removed = response(3, Standing::Removed, &[]);
        let foreign = DescribeResponse {
            cluster: 8,
            ..response(3, Standing::Founder, &[(1, 11)])
        };
        for other in [restored, admitted, removed, foreign] {
            assert_eq!(
                step(&THREE, &[fresh(), other.clone()]),
                Step::AskAdmission,
                "{other:?}"
            );
            let five = BootstrapCandidate { size: 5, ..THREE };
            let more = [
                fresh(),
                response(4, Standing::Fresh, &[]),
                response(5, Standing::Fresh, &[]),
                other,
            ];
            assert_eq!(step(&five, &more), Step::AskAdmission);
        }
    }

    #[test]
    fn a_lost_folder_doesnt_found_beside_a_fresh_one() {
        let knows_another = response(2, Standing::Founder, &[(1, 99)]);
        let fresh = response(3, Standing::Fresh, &[]);
        assert_eq!(step(&THREE, &[knows_another, fresh]), Step::AskAdmission);
    }

    #[test]
    fn a_founder_that_saw_this_folder_fresh_counts() {
        let founder = response(2, Standing::Founder, &[(1, 11)]);
        assert_eq!(step(&THREE, &[founder]), found(&[2]));
    }

    #[test]
    fn a_wiped_folder_doesnt_found_beside_its_old_cluster() {
        // The initial member saw an earlier data directory of this member, or none.
        for known in [&[(1, 99)][..], &[(3, 13)][..]] {
            let founder = response(2, Standing::Founder, known);
            assert_eq!(step(&THREE, &[founder]), Step::AskAdmission);
        }
        let admitted = response(2, Standing::Admitted, &[]);
        assert_eq!(step(&THREE, &[admitted]), Step::AskAdmission);
    }

    #[test]
    fn who_is_to_found_another_cluster_doesnt_count() {
        let mut other = response(2, Standing::Fresh, &[]);
        other.cluster = 8;
        assert_eq!(step(&THREE, &[other]), Step::Wait);
    }

    #[test]
    fn five_need_three() {
        let five = BootstrapCandidate { size: 5, ..THREE };
        let fresh = |member| response(member, Standing::Fresh, &[]);
        assert_eq!(step(&five, &[fresh(2)]), Step::Wait);
        assert_eq!(step(&five, &[fresh(2), fresh(3)]), found(&[2, 3]));
    }
}
