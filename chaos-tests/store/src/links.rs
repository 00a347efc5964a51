//! The state of the links between hosts, derived from the active faults.
//!
//! Faults can overlap: if two cut the same link, it works again only when both have ended.
//! The state of each link is therefore computed from all faults whenever one begins or ends.

use std::collections::BTreeMap;
use turmoil::Sim;

/// The effect of a fault on links.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Break {
    /// Nothing passes between the two groups.
    Cut(Vec<&'static str>, Vec<&'static str>),
    /// Nothing passes between the two hosts of each pair.
    Pairs(Vec<(&'static str, &'static str)>),
    /// Nothing passes from the first group to the second.
    OneWay(Vec<&'static str>, Vec<&'static str>),
    /// Messages between the two groups are held back until the fault ends.
    Hold(Vec<&'static str>, Vec<&'static str>),
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
enum Link {
    #[default]
    Whole,
    Held,
    Cut,
    /// From the host whose name sorts first to the other.
    CutForward,
    CutBackward,
}

/// All links of a world.
#[derive(Debug, Default)]
pub struct Links {
    hosts: Vec<&'static str>,
    breaks: BTreeMap<u64, Break>,
    links: BTreeMap<(&'static str, &'static str), Link>,
}

impl Links {
    pub fn new(hosts: &[&'static str]) -> Self {
        Self {
            hosts: hosts.to_vec(),
            ..Self::default()
        }
    }

    /// Begins the fault with this number.
    pub fn begin(&mut self, sim: &Sim<'_>, fault: u64, broken: Break) {
        self.breaks.insert(fault, broken);
        self.apply(sim);
    }

    /// Ends the fault with this number.
    pub fn end(&mut self, sim: &Sim<'_>, fault: u64) {
        if self.breaks.remove(&fault).is_some() {
            self.apply(sim);
        }
    }

    /// The links on which messages don't pass in both directions now.
    pub fn impaired(&self) -> impl Iterator<Item = (&'static str, &'static str)> {
        let impaired = self.links.iter().filter(|(_, link)| **link != Link::Whole);
        impaired.map(|(ends, _)| *ends)
    }

    fn apply(&mut self, sim: &Sim<'_>) {
        for (index, a) in self.hosts.iter().enumerate() {
            for b in &self.hosts[index + 1..] {
                let (a, b) = if a < b { (*a, *b) } else { (*b, *a) };
                let wanted = wanted(&self.breaks, a, b);
                let link = self.links.entry((a, b)).or_default();
                if *link != wanted {
                    change(sim, a, b, *link, wanted);
                    *link = wanted;
                }
            }
        }
    }
}

fn wanted(breaks: &BTreeMap<u64, Break>, a: &'static str, b: &'static str) -> Link {
    let mut forward = false;
    let mut backward = false;
    let mut held = false;
    for broken in breaks.values() {
        let between =
            |x: &[&str], y: &[&str]| (x.contains(&a) && y.contains(&b), x.contains(&b) && y.contains(&a));
        match broken {
            Break::Cut(x, y) => {
                let (one, other) = between(x, y);
                forward |= one || other;
                backward |= one || other;
            }
            Break::Pairs(pairs) => {
                let is_cut = pairs.contains(&(a, b)) || pairs.contains(&(b, a));
                forward |= is_cut;
                backward |= is_cut;
            }
            Break::OneWay(x, y) => {
                let (one, other) = between(x, y);
                forward |= one;
                backward |= other;
            }
            Break::Hold(x, y) => {
                let (one, other) = between(x, y);
                held |= one || other;
            }
        }
    }
    match (forward, backward) {
        (true, true) => Link::Cut,
        (true, false) => Link::CutForward,
        (false, true) => Link::CutBackward,
        (false, false) if held => Link::Held,
        (false, false) => Link::Whole,
    }
}

/// The simulator's states can't be combined, so each change first repairs the link.
fn change(sim: &Sim<'_>, a: &'static str, b: &'static str, from: Link, to: Link) {
    match from {
        Link::Whole => {}
        Link::Held => sim.release(a, b),
        Link::Cut | Link::CutForward | Link::CutBackward => sim.repair(a, b),
    }
    match to {
        Link::Whole => {}
        Link::Held => sim.hold(a, b),
        Link::Cut => sim.partition(a, b),
        Link::CutForward => sim.partition_oneway(a, b),
        Link::CutBackward => sim.partition_oneway(b, a),
    }
}

#[cfg(test)]
mod tests {
    use super::{Break, Link, wanted};
    use std::collections::BTreeMap;

    #[test]
    fn a_link_works_only_when_all_its_faults_have_ended() {
        let mut breaks = BTreeMap::from([
            (1, Break::Hold(vec!["a"], vec!["b", "c"])),
            (2, Break::OneWay(vec!["b"], vec!["a"])),
        ]);
        assert_eq!(wanted(&breaks, "a", "b"), Link::CutBackward);
        assert_eq!(wanted(&breaks, "a", "c"), Link::Held);
        assert_eq!(wanted(&breaks, "b", "c"), Link::Whole);
        breaks.remove(&2);
        assert_eq!(wanted(&breaks, "a", "b"), Link::Held);
        breaks.remove(&1);
        assert_eq!(wanted(&breaks, "a", "b"), Link::Whole);
    }
}
