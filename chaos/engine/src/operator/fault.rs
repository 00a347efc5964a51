//! The faults of the API, and their scenario files.

use crate::time::{parse_duration, shown, written};
use serde::{Deserialize, Serialize, Serializer};
use serde_json::json;
use std::fmt;
use std::str::FromStr;
use std::time::Duration;

pub(super) const DEFAULT_DURATION: Duration = Duration::from_secs(1);
/// A request that waits for a fault to end must stay within the API server's timeout.
const MAX_DURATION: Duration = Duration::from_secs(30);

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum ApiKind {
    /// Each event comes late.
    LateWatch,
    /// The watch stays open and silent, and lists that accept any revision get an old one.
    StaleWatch,
    /// The watch is closed, and the next one has to wait.
    EndedWatch,
    /// The same, but the next watch gets 410.
    ExpiredWatch,
    /// Somebody else changes the object just before a conditional write, which therefore gets 409.
    Conflict,
    /// The write and the requests after it get 429.
    Throttle,
    /// The write is stored, but gets 500.
    LostResponse,
    /// The write is stored, and the operator is killed before it gets the response.
    Kill,
}

/// What a fault hits.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ApiTarget {
    /// The operator's write that would be stored as this one of the step, from 1.
    /// If that write can't have the fault, the next one gets it.
    Write(usize),
    /// The operator's watches of this resource.
    Watches(String),
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ApiFault {
    pub kind: ApiKind,
    /// The number of the user's step, from 1.
    pub step: usize,
    pub target: ApiTarget,
    pub lasts: Duration,
}

#[derive(Debug, thiserror::Error)]
pub enum ScenarioError {
    #[error(transparent)]
    Syntax(#[from] yaml::Error),
    #[error("fault {number}: {reason}")]
    Fault { number: usize, reason: ApiFaultError },
    #[error("the scenario has no faults")]
    Empty,
}

/// A mistake in one fault of a scenario.
#[derive(Debug, thiserror::Error)]
pub enum ApiFaultError {
    #[error(transparent)]
    Kind(#[from] UnknownApiKind),
    #[error("`step` must be between 1 and {steps}")]
    Step { steps: usize },
    #[error("`{0}` needs `resource`, and no `write`")]
    NeedsResource(ApiKind),
    #[error("`{0}` needs `write`, from 1, and no `resource`")]
    NeedsWrite(ApiKind),
    #[error("`{0}` takes no `for`")]
    TakesNoTime(ApiKind),
    #[error("`for` must be a duration of up to 30s")]
    Duration,
}

#[derive(Debug, PartialEq, Eq, thiserror::Error)]
#[error("unknown fault `{name}`; faults: {}", ApiKind::names())]
pub struct UnknownApiKind {
    name: String,
}

impl ApiKind {
    const NAMES: [(Self, &str); 8] = [
        (Self::LateWatch, "late-watch"),
        (Self::StaleWatch, "stale-watch"),
        (Self::EndedWatch, "ended-watch"),
        (Self::ExpiredWatch, "expired-watch"),
        (Self::Conflict, "conflict"),
        (Self::Throttle, "throttle"),
        (Self::LostResponse, "lost-response"),
        (Self::Kill, "kill"),
    ];

    pub fn all() -> Vec<Self> {
        Self::NAMES.map(|(kind, _)| kind).into()
    }

    fn names() -> String {
        Self::NAMES.map(|(_, name)| name).join(", ")
    }

    pub(super) fn hits_watches(self) -> bool {
        self <= Self::ExpiredWatch
    }

    pub(super) fn takes_time(self) -> bool {
        self.hits_watches() || self == Self::Throttle
    }
}

impl fmt::Display for ApiKind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(Self::NAMES[*self as usize].1)
    }
}

impl FromStr for ApiKind {
    type Err = UnknownApiKind;

    fn from_str(text: &str) -> Result<Self, UnknownApiKind> {
        let found = Self::NAMES.iter().find(|(_, name)| *name == text);
        found.map(|(kind, _)| *kind).ok_or_else(|| UnknownApiKind {
            name: text.to_owned(),
        })
    }
}

impl fmt::Display for ApiFault {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.target {
            ApiTarget::Write(number) => write!(f, "{} at write {number} of step {}", self.kind, self.step)?,
            ApiTarget::Watches(resource) => write!(f, "{} of {resource} in step {}", self.kind, self.step)?,
        }
        if self.kind.takes_time() {
            write!(f, " for {}", shown(self.lasts))?;
        }
        Ok(())
    }
}

impl Serialize for ApiFault {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_str(self)
    }
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Scenario {
    faults: Vec<Line>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Line {
    fault: String,
    step: usize,
    write: Option<usize>,
    resource: Option<String>,
    #[serde(rename = "for")]
    lasts: Option<String>,
}

/// Parses a scenario for a test with this many steps.
///
/// # Errors
/// When the text isn't such a scenario.
pub fn read_scenario(text: &[u8], steps: usize) -> Result<Vec<ApiFault>, ScenarioError> {
    let scenario: Scenario = yaml::from_slice_strict(text)?;
    if scenario.faults.is_empty() {
        return Err(ScenarioError::Empty);
    }
    let fault = |(number, line): (usize, Line)| {
        line.fault(steps)
            .map_err(|reason| ScenarioError::Fault { number, reason })
    };
    (1..).zip(scenario.faults).map(fault).collect()
}

pub fn write_scenario(faults: &[ApiFault]) -> String {
    let line = |ApiFault {
                    kind,
                    step,
                    target,
                    lasts,
                }: &ApiFault| {
        let target = match target {
            ApiTarget::Write(number) => format!("write: {number}"),
            ApiTarget::Watches(resource) => format!("resource: {}", json!(resource)),
        };
        let lasts = kind.takes_time().then(|| format!(", for: {}", written(*lasts)));
        format!(
            "- {{fault: {kind}, step: {step}, {target}{}}}\n",
            lasts.unwrap_or_default()
        )
    };
    format!("faults:\n{}", faults.iter().map(line).collect::<String>())
}

impl Line {
    fn fault(self, steps: usize) -> Result<ApiFault, ApiFaultError> {
        let kind: ApiKind = self.fault.parse()?;
        if !(1..=steps).contains(&self.step) {
            return Err(ApiFaultError::Step { steps });
        }
        let target = match (kind.hits_watches(), self.resource, self.write) {
            (true, Some(resource), None) => ApiTarget::Watches(resource),
            (true, ..) => return Err(ApiFaultError::NeedsResource(kind)),
            (false, None, Some(number @ 1..)) => ApiTarget::Write(number),
            (false, ..) => return Err(ApiFaultError::NeedsWrite(kind)),
        };
        let lasts = match self.lasts.as_deref().map(parse_duration) {
            None => DEFAULT_DURATION,
            Some(_) if !kind.takes_time() => return Err(ApiFaultError::TakesNoTime(kind)),
            Some(Ok(lasts)) if !lasts.is_zero() && lasts <= MAX_DURATION => lasts,
            Some(_) => return Err(ApiFaultError::Duration),
        };
        Ok(ApiFault {
            kind,
            step: self.step,
            target,
            lasts,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::{ApiKind, read_scenario, write_scenario};

    #[test]
    fn a_scenario_is_written_as_it_is_read() {
        let text = "faults:\n- {fault: kill, step: 1, write: 2}\n\
                    - {fault: late-watch, step: 2, resource: \"deployments.apps\", for: 1500ms}\n";
        assert_eq!(write_scenario(&read_scenario(text.as_bytes(), 2).unwrap()), text);
        assert!(
            ApiKind::all()
                .iter()
                .all(|kind| kind.to_string().parse() == Ok(*kind))
        );
    }

    #[test]
    fn mistakes_are_named() {
        for (line, message) in [
            ("fault: pause, step: 1, write: 1", "unknown fault `pause`"),
            ("fault: kill, step: 3, write: 1", "between 1 and 2"),
            ("fault: kill, step: 1, write: 0", "needs `write`"),
            ("fault: kill, step: 1, write: 1, for: 1s", "takes no `for`"),
            ("fault: late-watch, step: 1, write: 1", "needs `resource`"),
            ("fault: late-watch, step: 1, resource: pods, for: 1m", "up to 30s"),
        ] {
            let error = read_scenario(format!("faults: [{{{line}}}]").as_bytes(), 2).unwrap_err();
            assert!(error.to_string().contains(message), "{line}: {error}");
        }
    }
}
