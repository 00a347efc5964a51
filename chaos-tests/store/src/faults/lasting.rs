//! Partitions that last longer than a majority may stall, so that the store has to make progress during them.

use super::Faults;
use crate::fault_kind::FaultKind;
use std::time::Duration;

type Pair = (&'static str, &'static str);

impl Faults {
    pub(super) fn lasting_time(&self) -> Duration {
        self.progress.limit() + Duration::from_millis(self.random.below(2_000..6_000))
    }

    /// The links that a fault of this kind cuts. Clients still reach everybody.
    pub(super) fn links_to_cut(&self, kind: FaultKind) -> Vec<Pair> {
        let members = self.members();
        match kind {
            FaultKind::Bridge => {
                let leader = self.run_state.leader().unwrap_or_else(|| self.one_of(&members));
                let mut others: Vec<&'static str> =
                    members.iter().copied().filter(|m| *m != leader).collect();
                others.sort_by_cached_key(|_| self.random.u64());
                bridge(leader, &others)
            }
            FaultKind::Strand => {
                let servers = if self.targets.fronts.is_empty() {
                    &members
                } else {
                    &self.targets.fronts
                };
                let stranded = self.one_of(servers);
                let others = members.iter().filter(|member| **member != stranded);
                others.map(|member| (stranded, *member)).collect()
            }
            FaultKind::LoseQuorum => pairs(&members).collect(),
            _ => {
                let percent = self.random.below(15..60);
                let all = pairs(&self.targets.victims);
                all.filter(|_| self.random.below(0..100) < percent).collect()
            }
        }
    }
}

fn pairs(hosts: &[&'static str]) -> impl Iterator<Item = Pair> {
    let after = |(place, a): (usize, &&'static str)| {
        let a = *a;
        hosts[place + 1..].iter().map(move |b| (a, *b))
    };
    hosts.iter().enumerate().flat_map(after)
}

/// Leaves a bare majority of `others` connected, and the leader connected to the first of them only.
fn bridge(leader: &'static str, others: &[&'static str]) -> Vec<Pair> {
    let members = [&[leader], others].concat();
    let majority = &others[..others.len().min(members.len() / 2 + 1)];
    let stays = |(a, b): &Pair| (*a == leader || majority.contains(a)) && majority.contains(b);
    let is_cut = |pair: &Pair| !stays(pair) || (pair.0 == leader && pair.1 != majority[0]);
    pairs(&members).filter(is_cut).collect()
}

#[cfg(test)]
mod tests {
    use super::{bridge, pairs};

    #[test]
    fn a_bridge_leaves_one_majority_which_needs_the_leaders_last_follower() {
        let cut = bridge("l", &["a", "b", "c", "d"]);
        let whole: Vec<_> = pairs(&["l", "a", "b", "c", "d"])
            .filter(|pair| !cut.contains(pair))
            .collect();
        assert_eq!(whole, [("l", "a"), ("a", "b"), ("a", "c"), ("b", "c")]);
    }
}
