//! The regions of a local cluster. Packets between machines of different regions are delayed.
//!
//! Each direction gets half of the round trip, from a process that needs no netem. So packets wait longer on
//! a busy host. The host and the balancer are near to all regions.

use crate::profile::Machine;
use serde::{Deserialize, Serialize};
use std::time::Duration;
use trireme_config::flags::location::{InvalidLabelValue, label_value};

/// The default round-trip time, about that between the coasts of North America.
pub const DEFAULT_RTT: Duration = Duration::from_millis(80);
const MAX_RTT: Duration = Duration::from_secs(2);
const MAX_REGIONS: usize = 9;

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Regions {
    pub names: Names,
    pub round_trip_ms: u64,
}

/// The names of two or more regions.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Names(Vec<String>);

#[derive(Debug, thiserror::Error)]
pub enum NamesError {
    #[error(transparent)]
    Invalid(#[from] InvalidLabelValue),
    #[error("expected 2 to {MAX_REGIONS} regions")]
    Count,
    #[error("`{name}` is given twice")]
    Repeated { name: String },
}

impl Regions {
    /// Returns a machine's region. The machines of each role are assigned to regions round-robin.
    pub fn region_of(&self, machine: &Machine) -> Option<&str> {
        let names = &self.names.0;
        let index = usize::from(machine.number.saturating_sub(1)).checked_rem(names.len())?;
        Some(&names[index])
    }

    /// The delay of a packet from one machine to another.
    pub fn delay(&self, from: &Machine, to: &Machine) -> Duration {
        if self.region_of(from) == self.region_of(to) {
            return Duration::ZERO;
        }
        Duration::from_millis(self.round_trip_ms) / 2
    }
}

impl Names {
    /// Parses a number of regions, or a comma-separated list of their names.
    ///
    /// # Errors
    /// When there are too few or too many, or a name is invalid or repeated.
    pub fn parse(text: &str) -> Result<Self, NamesError> {
        let names: Vec<String> = match text.parse::<usize>() {
            Ok(count) => (1..=count.min(MAX_REGIONS + 1))
                .map(|number| format!("region-{number}"))
                .collect(),
            Err(_) => text.split(',').map(label_value).collect::<Result<_, _>>()?,
        };
        if !(2..=MAX_REGIONS).contains(&names.len()) {
            return Err(NamesError::Count);
        }
        match (1..names.len()).find(|index| names[..*index].contains(&names[*index])) {
            Some(index) => Err(NamesError::Repeated {
                name: names[index].clone(),
            }),
            None => Ok(Self(names)),
        }
    }

    pub fn count(&self) -> u8 {
        u8::try_from(self.0.len()).unwrap_or(u8::MAX)
    }
}

#[derive(Debug, thiserror::Error)]
#[error("expected a duration from 0ms to 2s, such as 80ms")]
pub struct InvalidRoundTrip;

/// # Errors
/// When the text isn't a duration of at most two seconds.
pub fn round_trip(text: &str) -> Result<Duration, InvalidRoundTrip> {
    let round_trip = chaos_engine::parse_duration(text).ok();
    round_trip
        .filter(|round_trip| *round_trip <= MAX_RTT)
        .ok_or(InvalidRoundTrip)
}

#[cfg(test)]
mod tests {
    use super::Names;

    #[test]
    fn regions_are_counted_or_named() {
        assert_eq!(Names::parse("2").unwrap().0, ["region-1", "region-2"]);
        assert_eq!(Names::parse("eu,us").unwrap().0, ["eu", "us"]);
        for bad in ["", "0", "1", "10", "99999999999", "eu", "eu,", "eu,eu", "eu,u s"] {
            assert!(Names::parse(bad).is_err(), "{bad}");
        }
    }
}
