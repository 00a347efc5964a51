//! The scenario files of an operator's test.

use super::{ApiFault, ApiKind, ApiTarget, Moment, RequestError, UnknownApiKind};
use crate::time::{parse_duration, written};
use serde::Deserialize;
use serde_json::json;
use std::time::Duration;

/// A request that waits for a fault to end must stay within the API server's timeout.
const MAX_DURATION: Duration = Duration::from_secs(30);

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
    #[error("`{0}` takes no `{1}`")]
    ForeignKey(ApiKind, &'static str),
    #[error("`missed-step` needs a step that another one follows, and no `write` or `resource`")]
    MissedStep,
    #[error("`rewind` needs an earlier step in `to`, and no `write`")]
    Rewind,
    #[error("`early-step` needs `write`, from 1, a later step in `to`, and no `resource`")]
    EarlyStep,
    #[error("`error` must be 500, 503 or reset")]
    Error,
    #[error("`for` must be a duration with a unit, up to 30s")]
    Duration,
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
    name: Option<String>,
    to: Option<usize>,
    error: Option<String>,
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
    let lines = faults
        .iter()
        .map(|fault| format!("- {{{}}}\n", keys(fault).join(", ")));
    format!("faults:\n{}", lines.collect::<String>())
}

fn keys(fault: &ApiFault) -> Vec<String> {
    let text = |key: &str, value: &String| format!("{key}: {}", json!(value));
    let mut keys = vec![format!("fault: {}", fault.kind), format!("step: {}", fault.step)];
    match &fault.target {
        ApiTarget::Write(number) => keys.push(format!("write: {number}")),
        ApiTarget::Watches(resource) => keys.push(text("resource", resource)),
        ApiTarget::Reads { resource, name } => {
            keys.push(text("resource", resource));
            keys.extend(name.iter().map(|name| text("name", name)));
        }
        ApiTarget::AllWatches | ApiTarget::Operator => {}
        ApiTarget::OvertakenWrite { number, by } => keys.push(format!("write: {number}, to: {by}")),
        ApiTarget::Caches(Moment { step, terminating }) => {
            keys.push(format!("to: {step}"));
            keys.extend(terminating.iter().map(|resource| text("resource", resource)));
        }
    }
    keys.extend(
        fault
            .kind
            .fails_requests()
            .then(|| format!("error: {}", fault.error.name())),
    );
    keys.extend(
        fault
            .kind
            .takes_time()
            .then(|| format!("for: {}", written(fault.lasts))),
    );
    keys
}

impl Line {
    fn fault(self, steps: usize) -> Result<ApiFault, ApiFaultError> {
        let kind: ApiKind = self.fault.parse()?;
        if !(1..=steps).contains(&self.step) {
            return Err(ApiFaultError::Step { steps });
        }
        for (key, is_given, is_known) in [
            ("for", self.lasts.is_some(), kind.takes_time()),
            ("error", self.error.is_some(), kind.fails_requests()),
            ("name", self.name.is_some(), kind == ApiKind::FailedRead),
            (
                "to",
                self.to.is_some(),
                matches!(kind, ApiKind::Rewind | ApiKind::EarlyStep),
            ),
        ] {
            if is_given && !is_known {
                return Err(ApiFaultError::ForeignKey(kind, key));
            }
        }
        let lasts = match self.lasts.as_deref().map(parse_duration) {
            None => kind.default_duration(),
            Some(Ok(lasts)) if !lasts.is_zero() && lasts <= MAX_DURATION => lasts,
            Some(_) => return Err(ApiFaultError::Duration),
        };
        let given = self.error.as_deref().unwrap_or(RequestError::default().name());
        let error = RequestError::NAMES.into_iter().find(|(_, name)| *name == given);
        Ok(ApiFault {
            kind,
            step: self.step,
            lasts,
            error: error.ok_or(ApiFaultError::Error)?.0,
            target: self.target(kind, steps)?,
        })
    }

    fn target(self, kind: ApiKind, steps: usize) -> Result<ApiTarget, ApiFaultError> {
        let Self { step, name, to, .. } = self;
        match (kind, self.resource, self.write) {
            (ApiKind::MissedStep, None, None) if step < steps => Ok(ApiTarget::AllWatches),
            (ApiKind::MissedStep, ..) => Err(ApiFaultError::MissedStep),
            (ApiKind::Rewind, terminating, None) => {
                let is_earlier = |to: &usize| *to < step || (*to == step && terminating.is_some());
                let step = to.filter(is_earlier).ok_or(ApiFaultError::Rewind)?;
                Ok(ApiTarget::Caches(Moment { step, terminating }))
            }
            (ApiKind::Rewind, ..) => Err(ApiFaultError::Rewind),
            (ApiKind::Downtime, None, None) => Ok(ApiTarget::Operator),
            (ApiKind::Downtime, Some(_), _) => Err(ApiFaultError::ForeignKey(kind, "resource")),
            (ApiKind::Downtime, ..) => Err(ApiFaultError::ForeignKey(kind, "write")),
            (ApiKind::EarlyStep, None, Some(number @ 1..)) => {
                let by = Some(to.unwrap_or(step + 1)).filter(|by| (step + 1..=steps).contains(by));
                let by = by.ok_or(ApiFaultError::EarlyStep)?;
                Ok(ApiTarget::OvertakenWrite { number, by })
            }
            (ApiKind::EarlyStep, ..) => Err(ApiFaultError::EarlyStep),
            (ApiKind::FailedRead, Some(resource), None) => Ok(ApiTarget::Reads { resource, name }),
            (_, Some(resource), None) if kind.hits_watches() => Ok(ApiTarget::Watches(resource)),
            _ if kind.hits_watches() || kind == ApiKind::FailedRead => {
                Err(ApiFaultError::NeedsResource(kind))
            }
            (_, None, Some(number @ 1..)) => Ok(ApiTarget::Write(number)),
            _ => Err(ApiFaultError::NeedsWrite(kind)),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::{ApiKind, read_scenario, write_scenario};

    #[test]
    fn a_scenario_is_written_as_it_is_read() {
        let text = "faults:\n- {fault: kill, step: 1, write: 2}\n\
                    - {fault: late-watch, step: 2, resource: \"deployments.apps\", for: 1500ms}\n\
                    - {fault: failed-read, step: 1, resource: \"secrets\", name: \"db\", error: 503, for: 1s}\n\
                    - {fault: rewind, step: 2, to: 1, resource: \"pods\", for: 3s}\n\
                    - {fault: missed-step, step: 1, for: 1s}\n\
                    - {fault: downtime, step: 2, for: 1s}\n\
                    - {fault: early-step, step: 1, write: 3, to: 2, for: 1s}\n";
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
            (
                "fault: failed-write, step: 1, write: 1, error: 404",
                "500, 503 or reset",
            ),
            ("fault: failed-read, step: 1", "needs `resource`"),
            ("fault: rewind, step: 2, to: 2", "an earlier step"),
            ("fault: missed-step, step: 2", "another one follows"),
            ("fault: downtime, step: 1, write: 1", "takes no `write`"),
            ("fault: early-step, step: 2, write: 1", "a later step"),
            ("fault: early-step, step: 1, write: 1, to: 1", "a later step"),
        ] {
            let error = read_scenario(format!("faults: [{{{line}}}]").as_bytes(), 2).unwrap_err();
            assert!(error.to_string().contains(message), "{line}: {error}");
        }
    }
}
