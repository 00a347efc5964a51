//! Decides which members are corrupt by comparing their hashes at one position of the log (etcd
//! `server/etcdserver/corrupt.go`, `checkPeerHashes`).

use crate::ids::MemberId;
use std::collections::BTreeMap;

/// The result of a comparison.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Verdict {
    /// All members that responded have equal data.
    Equal,
    /// A majority of all members has equal data, and these members differ.
    Corrupt(Vec<MemberId>),
    /// There is no majority, so any of these members may be wrong.
    Suspects(Vec<MemberId>),
}

/// Compares the hashes of the members that responded. `members` is the total number.
pub fn compare_hashes(hashes: &BTreeMap<MemberId, u32>, members: usize) -> Verdict {
    let mut groups: BTreeMap<u32, Vec<MemberId>> = BTreeMap::new();
    for (id, hash) in hashes {
        groups.entry(*hash).or_default().push(*id);
    }
    if groups.len() <= 1 {
        return Verdict::Equal;
    }
    let majority = members / 2 + 1;
    let right = groups
        .iter()
        .find(|(_, ids)| ids.len() >= majority)
        .map(|(hash, _)| *hash);
    match right {
        Some(right) => {
            groups.remove(&right);
            Verdict::Corrupt(groups.into_values().flatten().collect())
        }
        None => Verdict::Suspects(hashes.keys().copied().collect()),
    }
}

#[cfg(test)]
mod tests {
    use super::{Verdict, compare_hashes};
    use crate::ids::MemberId;

    fn verdict(hashes: &[(u64, u32)], members: usize) -> Verdict {
        compare_hashes(
            &hashes.iter().map(|(id, hash)| (MemberId(*id), *hash)).collect(),
            members,
        )
    }

    #[test]
    fn the_majority_of_all_members_is_right() {
        assert_eq!(verdict(&[(1, 7), (2, 7), (3, 7)], 3), Verdict::Equal);
        assert_eq!(
            verdict(&[(1, 7), (2, 8), (3, 7)], 3),
            Verdict::Corrupt([2].map(MemberId).into())
        );
        assert_eq!(
            verdict(&[(1, 7), (2, 8), (3, 7), (4, 7), (5, 9)], 5),
            Verdict::Corrupt([2, 5].map(MemberId).into())
        );
    }

    #[test]
    fn without_a_majority_all_are_suspects() {
        assert_eq!(
            verdict(&[(1, 7), (2, 8)], 2),
            Verdict::Suspects([1, 2].map(MemberId).into())
        );
        assert_eq!(
            verdict(&[(1, 7), (2, 8), (3, 9)], 3),
            Verdict::Suspects([1, 2, 3].map(MemberId).into())
        );
        // Two of three members differ, and the third, which could decide, is silent.
        assert_eq!(
            verdict(&[(1, 7), (3, 8)], 3),
            Verdict::Suspects([1, 3].map(MemberId).into())
        );
    }

    #[test]
    fn who_did_not_answer_is_not_judged() {
        assert_eq!(verdict(&[(1, 7), (2, 7)], 3), Verdict::Equal);
        assert_eq!(verdict(&[], 3), Verdict::Equal);
    }
}
