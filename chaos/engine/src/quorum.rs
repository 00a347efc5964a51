//! Determines when a cluster must accept writes. It must do so while a majority of the store members and one
//! API server are up and can all reach each other, and clients can reach that API server. Slow machines and
//! links count as working.

use crate::fault::{Effect, End, Link};
use crate::journal::Incident;
use crate::layout::Layout;
use crate::series::gaps;
use crate::time::Period;
use std::collections::BTreeSet;
use std::time::Duration;

/// A link with more packet loss than this counts as cut, because TCP hardly gets anything through.
const BEARABLE_LOSS_PERCENT: u8 = 20;

/// Returns the longest period within `whole` in which the cluster should have accepted writes but
/// acknowledged none.
pub fn longest_stall(
    layout: &Layout,
    incidents: &[Incident],
    acknowledged: impl Iterator<Item = Duration>,
    whole: Period,
) -> Period {
    let stalls = stalls(layout, incidents, &gaps(acknowledged, whole), whole);
    let longest = stalls.into_iter().max_by_key(|stall| stall.length());
    longest.unwrap_or_default()
}

/// The parts of `gaps` in which the cluster should have accepted writes.
pub(crate) fn stalls(layout: &Layout, incidents: &[Incident], gaps: &[Period], whole: Period) -> Vec<Period> {
    let writable = writable_periods(layout, incidents, whole);
    let parts = |&gap: &Period| writable.iter().filter_map(move |period| period.within(gap));
    gaps.iter().flat_map(parts).collect()
}

fn writable_periods(layout: &Layout, incidents: &[Incident], whole: Period) -> Vec<Period> {
    let changes = incidents
        .iter()
        .flat_map(|incident| [Some(incident.at), incident.until]);
    let mut periods: Vec<Period> = Vec::new();
    for part in gaps(changes.flatten(), whole) {
        let active = incidents.iter().filter(|incident| incident.is_active(part.from));
        if !is_writable(
            layout,
            active.flat_map(|incident| incident.effects.iter().copied()),
        ) {
            continue;
        }
        match periods.last_mut() {
            Some(last) if last.to == part.from => last.to = part.to,
            _ => periods.push(part),
        }
    }
    periods
}

fn is_writable(layout: &Layout, effects: impl Iterator<Item = Effect>) -> bool {
    let mut down = BTreeSet::new();
    let mut cut = BTreeSet::new();
    for effect in effects {
        down.extend(effect.downs());
        cut.extend(match effect {
            Effect::Drop(link) => Some(link),
            Effect::Loss(link, percent) if percent > BEARABLE_LOSS_PERCENT => Some(link),
            _ => None,
        });
    }
    let talk = |from, to| !cut.contains(&Link { from, to }) && !cut.contains(&Link { from: to, to: from });
    let reaches = |end: End, members: &[usize]| members.iter().all(|member| talk(end, End::Machine(*member)));
    let stores = layout.stores();
    let apis = layout.apis();
    let serves = |majority: &[usize]| {
        let is_up = |machine: &usize| !down.contains(machine) && reaches(End::Machine(*machine), majority);
        // Without API servers, the clients talk to the store.
        let entrances = if apis.is_empty() { majority } else { &apis[..] };
        majority.iter().all(is_up)
            && entrances
                .iter()
                .any(|entrance| is_up(entrance) && reaches(End::Clients, &[*entrance]))
    };
    // A store has at most nine members, so trying every subset is cheap.
    (0..1_u32 << stores.len())
        .filter(|subset| subset.count_ones() as usize == stores.len() / 2 + 1)
        .any(|subset| {
            let chosen = stores
                .iter()
                .enumerate()
                .filter(|(bit, _)| subset >> bit & 1 == 1);
            serves(&chosen.map(|(_, member)| *member).collect::<Vec<_>>())
        })
}

#[cfg(test)]
mod tests {
    use super::{is_writable, longest_stall};
    use crate::{Fault, Incident, Layout, Period};
    use std::time::Duration;

    fn writable(layout: &Layout, faults: &[(Fault, &[usize])]) -> bool {
        let effects = faults
            .iter()
            .flat_map(|(fault, victims)| fault.effects(&[victims.to_vec()], layout, 0).unwrap());
        is_writable(layout, effects)
    }

    #[test]
    fn a_connected_majority_with_a_server_must_work() {
        let three = Layout::stacked(3);
        for fault in [
            Fault::Kill,
            Fault::Cut,
            Fault::OneWay,
            Fault::Bridge,
            Fault::FullDisk,
        ] {
            assert!(writable(&three, &[(fault, &[0])]), "{fault}");
        }
        assert!(writable(&three, &[(Fault::Partition, &[0, 1])]));
        assert!(writable(&three, &[(Fault::SlowDisk(2), &[0, 1, 2])]));
        assert!(writable(&three, &[(Fault::Kill, &[0]), (Fault::Loss(20), &[1])]));
        assert!(!writable(&three, &[(Fault::Kill, &[0]), (Fault::Loss(21), &[1])]));
        assert!(!writable(&three, &[(Fault::Pause, &[0]), (Fault::OneWay, &[1])]));
        // The majority works, but no client reaches it.
        assert!(!writable(&three, &[(Fault::Cut, &[0, 1])]));
        let external = Layout::external(3);
        assert!(writable(&external, &[(Fault::Kill, &[0, 1, 3])]));
        assert!(!writable(&external, &[(Fault::Kill, &[0, 1, 2])]));
        assert!(!writable(&external, &[(Fault::Partition, &[3, 4])]));
    }

    #[test]
    fn only_time_with_a_majority_counts_as_a_stall() {
        let layout = Layout::stacked(3);
        let at = Duration::from_secs;
        let incidents = [
            Incident::kill(&layout, 1, 0, 2..16),
            Incident::kill(&layout, 2, 1, 4..18),
        ];
        let whole = Period {
            from: at(0),
            to: at(30),
        };
        let stall = longest_stall(&layout, &incidents, [1, 21, 25, 29].map(at).into_iter(), whole);
        assert_eq!((stall.from, stall.to), (at(16), at(21)));
    }
}
