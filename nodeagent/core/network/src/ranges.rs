//! Sets of addresses or ports as sorted ranges that neither overlap nor touch.
//! The kernel rejects ranges that overlap.

use crate::family::Family;
use ipnet::IpNet;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

/// The first and the last number of a range.
pub(crate) type Range = (u128, u128);

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Ranges(Vec<Range>);

pub fn range_of(net: impl Into<IpNet>) -> Range {
    let net = net.into();
    (number(net.network()), number(net.broadcast()))
}

impl Ranges {
    pub fn contains(&self, address: IpAddr) -> bool {
        let wanted = number(address);
        let at = self.0.partition_point(|(_, last)| *last < wanted);
        self.0.get(at).is_some_and(|(first, _)| *first <= wanted)
    }

    /// The parts of `whole` that are not in this set.
    pub fn gaps_in(&self, whole: Range) -> Vec<Range> {
        let (mut next, end) = whole;
        let mut gaps = Vec::new();
        for &(first, last) in self.0.iter().take_while(|(first, _)| *first <= end) {
            if first > next {
                gaps.push((next, first - 1));
            }
            if last >= end {
                return gaps;
            }
            next = next.max(last + 1);
        }
        gaps.push((next, end));
        gaps
    }

    /// The elements of a set of addresses, in the notation of nftables.
    pub fn addresses(&self, family: Family) -> Vec<String> {
        self.elements(|number| match (family, number.to_be_bytes()) {
            (Family::V4, [.., a, b, c, d]) => Ipv4Addr::new(a, b, c, d).to_string(),
            (Family::V6, bytes) => Ipv6Addr::from(bytes).to_string(),
        })
    }

    /// The elements of a set of ports.
    pub fn ports(&self) -> Vec<String> {
        self.elements(|number| number.to_string())
    }

    fn elements(&self, text: impl Fn(u128) -> String) -> Vec<String> {
        let element = |&(first, last): &Range| {
            if first == last {
                text(first)
            } else {
                format!("{}-{}", text(first), text(last))
            }
        };
        self.0.iter().map(element).collect()
    }
}

impl FromIterator<Range> for Ranges {
    fn from_iter<T: IntoIterator<Item = Range>>(ranges: T) -> Self {
        let mut ranges: Vec<Range> = ranges.into_iter().collect();
        ranges.sort_unstable();
        ranges.dedup_by(|next, kept| {
            let joins = next.0 <= kept.1.saturating_add(1);
            if joins {
                kept.1 = kept.1.max(next.1);
            }
            joins
        });
        Self(ranges)
    }
}

/// A port from 1 to 65535.
pub fn port_number(port: i32) -> Option<u16> {
    u16::try_from(port).ok().filter(|port| *port != 0)
}

fn number(address: IpAddr) -> u128 {
    match address {
        IpAddr::V4(address) => address.to_bits().into(),
        IpAddr::V6(address) => address.to_bits(),
    }
}

#[cfg(test)]
mod tests {
    use super::{Range, Ranges};

    #[test]
    fn gaps_are_the_numbers_that_no_range_has_at_both_ends_of_the_address_space() {
        for base in [0, u128::MAX - 4] {
            let from = |first| (first..=base + 4).map(move |last| (first, last));
            let all: Vec<Range> = (base..=base + 4).flat_map(from).collect();
            for pair in all.iter().flat_map(|a| all.iter().map(|b| [*a, *b])) {
                let set: Ranges = pair.into_iter().collect();
                assert!(set.0.windows(2).all(|two| two[0].1 + 1 < two[1].0), "{set:?}");
                for &(first, last) in &all {
                    let is_free = |n: &u128| !pair.iter().any(|range| (range.0..=range.1).contains(n));
                    let gaps = set
                        .gaps_in((first, last))
                        .into_iter()
                        .flat_map(|gap| gap.0..=gap.1);
                    assert!(
                        gaps.eq((first..=last).filter(is_free)),
                        "{pair:?} in {first}-{last}"
                    );
                }
            }
        }
    }
}
