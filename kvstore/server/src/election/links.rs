//! Tells from the round trips of probes which links lose packets.
//!
//! TCP turns a lost packet into a delay, so a lossy link has late responses among quick ones, again and
//! again. A long link has no quick ones, and an outage is a single run of late ones.

use kvstore_core::MemberId;
use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

/// So many probes of each link are kept.
const WINDOW: usize = 20;
/// A response is late if it takes this much longer than one and a half round trips.
const MARGIN: Duration = Duration::from_millis(100);
/// A lossy link has so many late responses, in so many separate runs.
const MIN_LATE: usize = 4;
const MIN_RUNS: usize = 2;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Sample {
    RoundTrip(Duration),
    /// The time says nothing about the link, because this member lacked CPU time or sent much data.
    Busy,
    Failed,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Quality {
    Steady,
    Unclear,
    Lossy,
    Down,
}

#[derive(Debug, Default)]
pub struct Links {
    samples: BTreeMap<MemberId, VecDeque<Sample>>,
    /// Whether the losses have been traced to this member's own link.
    pub is_own_lossy: bool,
}

impl Links {
    pub fn record(&mut self, member: MemberId, sample: Sample) {
        let samples = self.samples.entry(member).or_default();
        if sample != Sample::Failed || samples.front() != Some(&sample) {
            samples.truncate(WINDOW - 1);
            samples.push_front(sample);
        }
    }

    pub fn retain(&mut self, is_member: impl Fn(MemberId) -> bool) {
        self.samples.retain(|id, _| is_member(*id));
    }

    /// The members whose links have this quality.
    pub fn with(&self, wanted: Quality) -> Vec<MemberId> {
        let matching = self
            .samples
            .iter()
            .filter(|(_, samples)| quality(samples) == wanted);
        matching.map(|(id, _)| *id).collect()
    }
}

/// `samples` begins with the newest.
fn quality(samples: &VecDeque<Sample>) -> Quality {
    let times: Vec<_> = samples
        .iter()
        .filter_map(|sample| match sample {
            Sample::RoundTrip(time) => Some(*time),
            Sample::Busy | Sample::Failed => None,
        })
        .collect();
    let limit = times.iter().min().map_or(MARGIN, |least| *least * 3 / 2 + MARGIN);
    let late = times.iter().filter(|time| **time > limit).count();
    let runs = times.split(|time| *time <= limit).filter(|run| !run.is_empty());
    if late >= MIN_LATE && runs.count() >= MIN_RUNS {
        Quality::Lossy
    } else if samples.front() == Some(&Sample::Failed) {
        Quality::Down
    } else if samples.len() >= WINDOW / 2 && late <= 1 && samples.len() - times.len() < MIN_LATE {
        Quality::Steady
    } else {
        Quality::Unclear
    }
}

#[cfg(test)]
mod tests {
    use super::Quality::{Down, Lossy, Steady, Unclear};
    use super::{Duration, Links, MemberId, Sample};

    /// A digit is a round trip in tenths of a second.
    #[test]
    fn loss_differs_from_distance_load_and_outages() {
        for (probes, expected) in [
            ("0000020490x2", Lossy),
            ("3337339738", Lossy),
            ("3434353434", Steady),
            ("0000900000", Steady),
            ("00000xxxxxxxx00000", Steady),
            ("2020202000000000000000000000", Steady),
            ("0000033333", Unclear),
            ("0009999000", Unclear),
            ("0b0bb0b00b", Unclear),
            ("000", Unclear),
            ("0000000000x", Down),
        ] {
            let mut links = Links::default();
            for probe in probes.chars() {
                let sample = match probe.to_digit(10) {
                    Some(tenths) => Sample::RoundTrip(Duration::from_millis(100) * tenths),
                    None if probe == 'b' => Sample::Busy,
                    None => Sample::Failed,
                };
                links.record(MemberId(1), sample);
            }
            assert_eq!(links.with(expected), [MemberId(1)], "{probes}");
        }
    }
}
