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
//! the others wait for it, but only for a while: as in etcd, a quorum can start a cluster. If that member has
//! data after all, the [epoch](super::epoch) keeps the two clusters apart.
//!
//! Members that were restored from the same backup also found a cluster. Their operator has decided that it
//! replaces any other, so they wait only for a quorum of their own kind.

use crate::identity::{Epoch, is_unattached};
use kvstore_core::{ClusterId, MemberId};
use proto::raftpb::{DescribeResponse, Founder, Standing};

/// A member with an empty or restored data directory, which may bootstrap a cluster.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct BootstrapCandidate {
    /// The cluster's provisional id.
    pub cluster: ClusterId,
    pub member: MemberId,
    pub incarnation: u64,
    /// The number of members in the initial cluster, including this one.
    pub size: usize,
    /// Whether this member has waited long enough for members that aren't running.
    pub wait_over: bool,
    pub is_restored: bool,
}

impl BootstrapCandidate {
    pub fn as_founder(&self) -> Founder {
        Founder {
            member: self.member.0,
            incarnation: self.incarnation,
        }
    }

    /// Whether the response comes from a cluster that was founded with this member's flags and initial state.
    pub fn is_founded_by(&self, response: &DescribeResponse) -> bool {
        matches!(response.standing(), Standing::Founder | Standing::Admitted)
            && ClusterId(response.cluster) == Epoch(response.epoch()).cluster_id(self.cluster)
    }

    fn was_seen_by(&self, response: &DescribeResponse) -> bool {
        self.is_founded_by(response) && response.founders.contains(&self.as_founder())
    }

    /// Whether this member may found the cluster together with the one that has responded.
    pub fn may_found_with(&self, response: &DescribeResponse) -> bool {
        let is_alike = is_unattached(response.standing()) && ClusterId(response.cluster) == self.cluster;
        is_alike || self.was_seen_by(response)
    }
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
#[derive(Debug, Clone, PartialEq)]
pub enum Step {
    /// Bootstrap the cluster. Contains the responses of the other members that are ready.
    Bootstrap(Vec<DescribeResponse>),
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
    let responses = &others.responses;
    let ready = responses
        .iter()
        .filter(|response| candidate.may_found_with(response));
    let ready: Vec<DescribeResponse> = ready.cloned().collect();
    let has_quorum = ready.len() >= candidate.size / 2;
    if candidate.is_restored {
        return if has_quorum {
            Step::Bootstrap(ready)
        } else if responses.iter().any(|response| candidate.is_founded_by(response)) {
            Step::AskAdmission
        } else {
            Step::Wait
        };
    }
    let has_seen_me = |response: &&DescribeResponse| candidate.was_seen_by(response);
    if responses
        .iter()
        .any(|response| response.standing() != Standing::Fresh && !has_seen_me(&response))
    {
        return Step::AskAdmission;
    }
    if !has_quorum {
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
        is_restored: false,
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

    /// Stands for a bootstrap with these members; see [`by_id`].
    fn found(members: &[u64]) -> Step {
        let ready = members
            .iter()
            .map(|member| response(*member, Standing::Fresh, &[]));
        Step::Bootstrap(ready.collect())
    }

    /// Reduces the members that are ready to their ids.
    fn by_id(step: Step) -> Step {
        match step {
            Step::Bootstrap(ready) => found(&ready.iter().map(|other| other.member).collect::<Vec<_>>()),
            other => other,
        }
    }

    /// The step for these responses if no other member may be alive.
    fn step(candidate: &BootstrapCandidate, responses: &[DescribeResponse]) -> Step {
        let others = Others {
            responses: responses.to_vec(),
            silent: Vec::new(),
        };
        by_id(next_step(candidate, &others))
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
        assert_eq!(by_id(next_step(&THREE, &silent(vec![founder]))), found(&[2]));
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
    fn restored_members_found_beside_another_cluster_and_join_only_their_own() {
        let restored = BootstrapCandidate {
            is_restored: true,
            wait_over: false,
            ..THREE
        };
        let original = || DescribeResponse {
            cluster: 8,
            ..response(3, Standing::Founder, &[])
        };
        let alike = response(2, Standing::Restored, &[]);
        let from_another_backup = DescribeResponse {
            cluster: 9,
            ..alike.clone()
        };
        let running = DescribeResponse {
            cluster: Epoch(5).cluster_id(restored.cluster).0,
            epoch: Some(5),
            ..response(2, Standing::Founder, &[(3, 13)])
        };
        assert_eq!(step(&restored, &[alike, original()]), found(&[2]));
        assert_eq!(step(&restored, &[from_another_backup, original()]), Step::Wait);
        assert_eq!(step(&restored, &[running]), Step::AskAdmission);
    }

    #[test]
    fn five_need_three() {
        let five = BootstrapCandidate { size: 5, ..THREE };
        let fresh = |member| response(member, Standing::Fresh, &[]);
        assert_eq!(step(&five, &[fresh(2)]), Step::Wait);
        assert_eq!(step(&five, &[fresh(2), fresh(3)]), found(&[2, 3]));
    }
}
