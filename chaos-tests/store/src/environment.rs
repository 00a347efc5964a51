//! The conditions that hold during a whole simulation: latency, disk speed, bandwidth and packet loss.

use crate::numbers::{one_of, parse_numbers};
use anyhow::bail;
use std::fmt;
use std::time::Duration;
use support::Random;

/// The latency, disk speed, bandwidth and packet loss of a simulation.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Environment {
    /// Hosts are spread over this many regions by the numbers in their names.
    pub regions: usize,
    /// The additional round-trip time between two regions.
    pub round_trip: Duration,
    /// The additional round-trip time between the first two regions, if they are closer.
    pub nearest: Option<Duration>,
    /// The duration of a sync on every disk.
    pub sync: Duration,
    /// The bandwidth from one machine to another. `None` is unlimited.
    pub kbit_per_second: Option<u64>,
    /// How many of 1,000 packets are lost and must be sent again.
    pub loss_permille: u64,
}

impl Environment {
    /// One fast network and fast disks.
    pub const LAN: Self = Self {
        regions: 3,
        round_trip: Duration::ZERO,
        nearest: None,
        sync: Duration::from_millis(1),
        kbit_per_second: None,
        loss_permille: 0,
    };

    /// Draws the environment of a seed. Half of all seeds get a LAN, which runs the most requests.
    /// The others may get one of the bandwidths in `narrow`, in kbit/s.
    pub fn from_seed(seed: u64, narrow: &[u64]) -> Self {
        // Use a separate generator, so that the environment doesn't change the other options.
        let random = Random::seeded(seed ^ 0x2545_f491_4f6c_dd1d);
        let one_of = |choices: &[u64]| one_of(&random, choices);
        if random.below(0..2) == 0 {
            return Self::LAN;
        }
        let round_trip = Duration::from_millis(one_of(&[0, 0, 20, 45, 80, 150, 300]));
        Self {
            regions: usize::try_from(one_of(&[2, 3, 3, 5])).unwrap_or(3),
            round_trip,
            nearest: (one_of(&[0, 0, 1]) == 1 && !round_trip.is_zero()).then(|| round_trip / 5),
            sync: Duration::from_millis(one_of(&[1, 1, 1, 10, 50, 100, 200])),
            kbit_per_second: (one_of(&[0, 0, 1]) == 1).then(|| one_of(narrow)),
            loss_permille: one_of(&[0, 0, 0, 2, 10]),
        }
    }

    /// Parses `lan`, or what differs from a LAN: `round-trip-ms=80,sync-ms=50`.
    ///
    /// # Errors
    /// When a name is unknown or a number is invalid.
    pub fn parse(text: &str) -> anyhow::Result<Self> {
        let mut parsed = Self::LAN;
        if text == "lan" {
            return Ok(parsed);
        }
        for (name, number) in parse_numbers(text)? {
            let millis = Duration::from_millis(number as u64);
            match (name, number) {
                ("regions", 1..) => parsed.regions = number,
                ("round-trip-ms", ..=10_000) => parsed.round_trip = millis,
                ("nearest-ms", ..=10_000) => parsed.nearest = Some(millis),
                ("sync-ms", ..=10_000) => parsed.sync = millis,
                ("kbit", 1..) => parsed.kbit_per_second = Some(number as u64),
                ("loss-permille", ..1_000) => parsed.loss_permille = number as u64,
                _ => bail!("an environment can't have `{name}={number}`"),
            }
        }
        Ok(parsed)
    }

    /// Whether nothing is slower than on a LAN.
    pub fn is_lan(&self) -> bool {
        self.slack().is_zero()
    }

    /// The additional round-trip time between two hosts.
    pub fn round_trip_between(&self, a: &str, b: &str) -> Duration {
        match (self.region_of(a), self.region_of(b)) {
            (a, b) if a == b => Duration::ZERO,
            (0, 1) | (1, 0) => self.nearest.unwrap_or(self.round_trip),
            _ => self.round_trip,
        }
    }

    /// The region of a host, by the number in its name.
    /// `store-1` and hosts without a number are in the first region.
    fn region_of(&self, host: &str) -> usize {
        let number = host.rsplit('-').next().and_then(|text| text.parse().ok());
        number.unwrap_or(1_usize).saturating_sub(1) % self.regions
    }

    /// How much longer than on a LAN a write may take. It needs two round trips to connect, one to the
    /// member, one to the leader and two to a quorum. On two disks, it waits for the sync in progress and
    /// then for its own.
    pub fn slack(&self) -> Duration {
        let farthest = self.round_trip.max(self.nearest.unwrap_or_default());
        let queues_and_repeats = [self.kbit_per_second.is_some(), self.loss_permille > 0];
        let waits = queues_and_repeats.map(|present| Duration::from_millis(300) * u32::from(present));
        farthest * 6 + self.sync.saturating_sub(Self::LAN.sync) * 4 + waits.iter().sum::<Duration>()
    }
}

impl fmt::Display for Environment {
    /// Writes the format of `--environment`.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if *self == Self::LAN {
            return f.write_str("lan");
        }
        write!(
            f,
            "regions={},round-trip-ms={}",
            self.regions,
            self.round_trip.as_millis()
        )?;
        if let Some(nearest) = self.nearest {
            write!(f, ",nearest-ms={}", nearest.as_millis())?;
        }
        write!(f, ",sync-ms={}", self.sync.as_millis())?;
        if let Some(kbit) = self.kbit_per_second {
            write!(f, ",kbit={kbit}")?;
        }
        write!(f, ",loss-permille={}", self.loss_permille)
    }
}

#[cfg(test)]
mod tests {
    use super::Environment;

    #[test]
    fn every_drawn_environment_can_be_given_as_an_argument() {
        for seed in 0..200 {
            let drawn = Environment::from_seed(seed, &[2_000]);
            assert_eq!(Environment::parse(&drawn.to_string()).unwrap(), drawn);
        }
    }

    #[test]
    fn distance_applies_between_regions_only() {
        let environment = Environment::parse("round-trip-ms=80,nearest-ms=10").unwrap();
        let between = |a, b| environment.round_trip_between(a, b).as_millis();
        assert_eq!(between("store-1", "store-2"), 10);
        assert_eq!(between("store-3", "store-2"), 80);
        assert_eq!(between("store-1", "store-4"), 0);
        assert_eq!(between("users", "plane-3"), 80);
    }

    #[test]
    fn impossible_environments_are_rejected() {
        for text in ["regions=0", "kbit=0", "loss-permille=1000", "fog=1", "sync-ms"] {
            assert!(Environment::parse(text).is_err(), "{text}");
        }
    }
}
