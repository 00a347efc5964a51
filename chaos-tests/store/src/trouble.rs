//! Which faults happen in a world and for how long, and the arguments that describe them.

use crate::environment::Environment;
use crate::fault_kind::FaultKind;
use crate::numbers::one_of;
use anyhow::Context as _;
use std::collections::BTreeMap;
use std::fmt;
use std::time::Duration;
use support::Random;

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Trouble {
    pub environment: Environment,
    /// Faults happen for this long after the world is up.
    pub lasts: Duration,
    /// The mean time between two faults.
    pub pace: Duration,
    /// The weight of each kind of fault. Kinds that are missing don't happen.
    pub faults: BTreeMap<FaultKind, u64>,
    /// The name of a known bug that is added, to see whether it is found.
    pub injected_bug: Option<&'static str>,
}

impl Trouble {
    /// Extends the period of faults in slow environments, and when a partition must outlast `limit`, the time
    /// for which a majority may stall.
    pub fn make_room(&mut self, limit: Duration) {
        self.lasts += self.environment.slack() * 4;
        if self.faults.keys().any(|kind| kind.is_lasting()) {
            self.lasts += limit;
        }
    }

    /// The arguments that turn `usual` into this, each after a space.
    pub fn arguments_beside(&self, usual: &Self) -> String {
        let mut text = String::new();
        if self.environment != usual.environment {
            text += &format!(" --environment {}", self.environment);
        }
        if self.faults != usual.faults {
            text += &format!(" --faults {}", self.list(","));
        }
        if self.lasts != usual.lasts {
            text += &format!(" --trouble-ms {}", self.lasts.as_millis());
        }
        if self.pace != usual.pace {
            text += &format!(" --fault-pace-ms {}", self.pace.as_millis());
        }
        if let Some(injected_bug) = self.injected_bug {
            text += &format!(" --sabotage {injected_bug}");
        }
        text
    }

    fn list(&self, between: &str) -> String {
        let list: Vec<String> = self
            .faults
            .iter()
            .map(|(kind, weight)| format!("{kind}={weight}"))
            .collect();
        if list.is_empty() {
            "none".to_owned()
        } else {
            list.join(between)
        }
    }
}

impl fmt::Display for Trouble {
    /// Writes a description for people to read.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "environment [{}], {:?} with a fault every {:?} of [{}], injected bug {}",
            self.environment,
            self.lasts,
            self.pace,
            self.list(" "),
            self.injected_bug.unwrap_or("none")
        )
    }
}

/// Draws one of `weights` for each of `kinds`. Returns the kinds with a weight above zero.
pub fn draw(
    random: &Random,
    kinds: impl IntoIterator<Item = FaultKind>,
    weights: &[u64],
) -> impl Iterator<Item = (FaultKind, u64)> {
    let drawn = kinds.into_iter().map(|kind| (kind, one_of(random, weights)));
    drawn.filter(|(_, weight)| *weight > 0)
}

/// Parses `crash=2,pause=1` or `none`.
///
/// # Errors
/// When a kind is unknown or a weight isn't a number.
pub fn parse_faults(text: &str) -> anyhow::Result<BTreeMap<FaultKind, u64>> {
    let mut faults = BTreeMap::new();
    for part in text.split(',').filter(|part| !part.is_empty() && *part != "none") {
        let (name, weight) = part.split_once('=').unwrap_or((part, "1"));
        let kind = FaultKind::from_name(name).with_context(|| format!("unknown fault `{name}`"))?;
        let weight = weight
            .parse()
            .with_context(|| format!("`{weight}` isn't a number"))?;
        faults.insert(kind, weight);
    }
    Ok(faults)
}
