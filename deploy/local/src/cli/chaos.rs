//! The flags of `trireme chaos`.

use crate::cli::Selected;
use crate::cli::url::Url;
use chaos_engine::{Kind, Rules, parse_duration};
use clap::builder::NonEmptyStringValueParser;
use clap::{Args, Subcommand};
use std::path::PathBuf;
use std::time::Duration;

#[derive(Debug, Subcommand)]
pub enum Command {
    /// Inject a series of faults and judge the outcome; exits with 0 if passed, 1 if failed, 2 without a verdict
    Run(Run),
}

#[derive(Debug, Args)]
pub struct Run {
    #[command(flatten)]
    pub selected: Selected,
    /// Length of the run; a scenario is repeated as often as it fits [default: 10m, or a scenario once]
    #[arg(long = "for", value_name = "DURATION", value_parser = parse_duration)]
    pub duration: Option<Duration>,
    /// Draw the faults from this number [default: a random one, which is printed]
    #[arg(long, value_name = "N")]
    pub seed: Option<u64>,
    /// Kinds of faults to draw: kill, restart, pause, cut, partition, one-way, bridge, delay, loss, slow-disk, full-disk,
    /// kill-all, roll [default: all that are possible, except the last two]
    #[arg(long, value_name = "KIND,...", value_delimiter = ',')]
    pub faults: Vec<Kind>,
    /// Take the faults from this YAML file
    #[arg(long, value_name = "FILE", conflicts_with_all = ["seed", "faults"])]
    pub scenario: Option<PathBuf>,
    /// Request this URL five times a second; the host NAME.NAMESPACE.svc means that Service on all nodes; repeatable
    #[arg(long = "probe", value_name = "URL")]
    pub probes: Vec<Url>,
    /// Run this shell command every second; it must exit with 0; repeatable
    #[arg(long = "check", value_name = "COMMAND", value_parser = NonEmptyStringValueParser::new())]
    pub checks: Vec<String>,
    /// Longest time for which a probe or a check may fail without a success in between
    #[arg(long, value_name = "DURATION", default_value = "5s", value_parser = parse_duration)]
    pub max_outage: Duration,
    /// Longest time without an acknowledged write while a majority of the store is connected
    #[arg(long, value_name = "DURATION", default_value = "15s", value_parser = limit)]
    pub max_stall: Duration,
    /// Longest time from the end of a fault until the whole cluster is healthy
    #[arg(long, value_name = "DURATION", default_value = "2m", value_parser = limit)]
    pub max_recovery: Duration,
    /// Directory for report.html, report.json and junit.xml
    #[arg(long, value_name = "DIRECTORY", default_value = "chaos-report")]
    pub report: PathBuf,
    /// Print the faults without causing them
    #[arg(long)]
    pub dry_run: bool,
}

impl Run {
    pub fn rules(&self) -> Rules {
        Rules {
            max_outage: self.max_outage,
            max_stall: self.max_stall,
            max_recovery: self.max_recovery,
        }
    }
}

/// Parses a time limit of at least one second. A shorter limit could be exceeded just by the pauses between attempts.
fn limit(text: &str) -> Result<Duration, String> {
    let limit =
        Some(parse_duration(text).map_err(|error| error.to_string())?).filter(|limit| limit.as_secs() > 0);
    limit.ok_or_else(|| "must be at least 1s".to_owned())
}
