//! The flags of `trireme chaos`.

mod operator;
pub mod url;

pub use operator::Operator;

use crate::cli::url::Url;
use chaos_engine::{DurationError, Kind, Rules, Target, parse_duration};
use clap::Args;
use clap::builder::NonEmptyStringValueParser;
use std::path::PathBuf;
use std::time::Duration;

/// The exit code when the run couldn't start or ended early. Invalid flags give the same code.
pub const NO_VERDICT: u8 = 2;
/// The exit code with which an invariant says that it can't tell. It is `EX_TEMPFAIL`.
pub const CANT_TELL: i32 = 75;
const MAX_OUTAGE: Duration = Duration::from_secs(5);

#[derive(Debug, Args)]
pub struct Run {
    /// Length of the run; a scenario is repeated as often as it fits [default: 10m, or a scenario once]
    #[arg(long = "for", value_name = "DURATION", value_parser = parse_duration)]
    pub duration: Option<Duration>,
    /// Seed for the random choice of faults [default: a random one, which is printed]
    #[arg(long, value_name = "N")]
    pub seed: Option<u64>,
    /// Kinds of faults to inject: kill, restart, pause, cut, partition, one-way, bridge, delay, loss,
    /// slow-disk, full-disk, hung-disk, power-cut, dns, clock, kill-all, roll, drain, rollout, cpu, memory
    /// [default: all up to dns that are possible]
    #[arg(long, value_name = "KIND,...", value_delimiter = ',')]
    pub faults: Vec<Kind>,
    /// Inject only faults that hit this target, such as `pod:app=db` or `lease:NAMESPACE/NAME`; repeatable
    /// [default: the machines]
    #[arg(long = "target", value_name = "TARGET")]
    pub targets: Vec<Target>,
    /// Inject one fault at a time
    #[arg(long)]
    pub no_overlap: bool,
    /// Take the faults from this YAML file
    #[arg(long, value_name = "FILE", conflicts_with_all = ["seed", "faults", "targets", "no_overlap"])]
    pub scenario: Option<PathBuf>,
    /// Request this http, https or tcp URL five times a second; the host NAME.NAMESPACE.svc means that Service on
    /// all nodes; repeatable
    #[arg(long = "probe", value_name = "URL")]
    pub probes: Vec<Url>,
    /// Run this shell command every second; it must exit with 0; repeatable
    #[arg(long = "check", value_name = "COMMAND", value_parser = NonEmptyStringValueParser::new())]
    pub checks: Vec<String>,
    /// Run this shell command twice a second; it must never fail, and exits with 75 if it can't tell; repeatable
    #[arg(long = "invariant", value_name = "COMMAND", value_parser = NonEmptyStringValueParser::new())]
    pub invariants: Vec<String>,
    /// Minimum success rate of each probe and check during each fault [default: 40% outside of the longest
    /// outage, all in an orderly fault, and all once a fault is detected]
    #[arg(long, value_name = "PERCENT", value_parser = percentage)]
    pub min_success: Option<f64>,
    /// Maximum time for which a probe or a check may fail without a success in between [default: 5s]
    #[arg(long, value_name = "DURATION", value_parser = parse_duration)]
    pub max_outage: Option<Duration>,
    /// Maximum time without an acknowledged write while a majority of the store is connected
    #[arg(long, value_name = "DURATION", default_value = "15s", value_parser = limit)]
    pub max_stall: Duration,
    /// Maximum time from the end of a fault until the whole cluster is healthy, the workloads are ready, and no probe or check fails
    #[arg(long, value_name = "DURATION", default_value = "2m", value_parser = limit)]
    pub max_recovery: Duration,
    /// Directory for report.html, report.json, junit.xml and the logs of pods
    #[arg(long, value_name = "DIRECTORY", default_value = "chaos-report")]
    pub report: PathBuf,
    /// Print the faults without injecting them
    #[arg(long)]
    pub dry_run: bool,
    /// After a failure, repeat the run with fewer faults to find those that cause it, and confirm them
    #[arg(long)]
    pub shrink: bool,
    /// Shell command that resets the application to its initial state before each repetition
    #[arg(long, value_name = "COMMAND", requires = "shrink", value_parser = NonEmptyStringValueParser::new())]
    pub reset: Option<String>,
}

#[derive(Debug, thiserror::Error)]
#[error("expected a percentage from 0 to 100")]
struct InvalidPercentage;

fn percentage(text: &str) -> Result<f64, InvalidPercentage> {
    let number = text.strip_suffix('%').unwrap_or(text).parse().ok();
    number
        .filter(|number| (0.0..=100.0).contains(number))
        .ok_or(InvalidPercentage)
}

impl Run {
    pub fn rules(&self) -> Rules {
        Rules {
            max_outage: self.max_outage.unwrap_or(MAX_OUTAGE),
            expects_outage: self.max_outage.is_some_and(|limit| limit > MAX_OUTAGE),
            max_stall: self.max_stall,
            max_recovery: self.max_recovery,
            min_success: self.min_success,
        }
    }
}

#[derive(Debug, thiserror::Error)]
enum LimitError {
    #[error(transparent)]
    Duration(#[from] DurationError),
    #[error("must be at least 1s")]
    TooShort,
}

/// Parses a time limit of at least one second. A shorter limit could be exceeded just by the
/// pauses between attempts.
fn limit(text: &str) -> Result<Duration, LimitError> {
    let limit = Some(parse_duration(text)?).filter(|limit| limit.as_secs() > 0);
    limit.ok_or(LimitError::TooShort)
}
