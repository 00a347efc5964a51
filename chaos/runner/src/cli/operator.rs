//! The flags of `trireme chaos operator`.

use super::limit;
use chaos_engine::operator::ApiKind;
use chaos_engine::parse_duration;
use clap::Args;
use clap::builder::NonEmptyStringValueParser;
use kuberules::names::{is_dns1123_label, is_dns1123_subdomain};
use std::path::PathBuf;
use std::time::Duration;

#[derive(Debug, Args)]
#[command(group = clap::ArgGroup::new("operator").required(true).multiple(true))]
pub struct Operator {
    /// Shell command that runs the operator on this machine; it gets its own KUBECONFIG
    #[arg(long, value_name = "COMMAND", group = "operator", value_parser = NonEmptyStringValueParser::new())]
    pub command: Option<String>,
    /// The operator's ServiceAccount; without --command, the operator runs in its pods [default:
    /// one with all permissions]
    #[arg(long, value_name = "NAMESPACE/NAME", group = "operator", value_parser = account)]
    pub service_account: Option<(String, String)>,
    /// The user of an operator that runs elsewhere, and so can't be killed
    #[arg(long, value_name = "NAME", group = "operator", conflicts_with_all = ["command", "service_account"])]
    pub user: Option<String>,
    /// Shell command that gives the operator work, in a new namespace that its KUBECONFIG selects; repeatable
    #[arg(long = "step", value_name = "COMMAND", required = true, value_parser = NonEmptyStringValueParser::new())]
    pub steps: Vec<String>,
    /// Run this shell command twice a second, with the steps' KUBECONFIG; it must never fail, and exits with
    /// 75 if it can't tell; repeatable
    #[arg(long = "invariant", value_name = "COMMAND", value_parser = NonEmptyStringValueParser::new())]
    pub invariants: Vec<String>,
    /// Start no new trial after this time, unless a possible fault hasn't been tried
    #[arg(long = "for", value_name = "DURATION", default_value = "2m", value_parser = parse_duration)]
    pub duration: Duration,
    /// Seed for the random choice of faults [default: a random one, which is printed]
    #[arg(long, value_name = "N")]
    pub seed: Option<u64>,
    /// Kinds of faults to inject: late-watch, stale-watch, ended-watch, expired-watch, conflict, throttle,
    /// lost-response, kill, failed-write, failed-read, rewind, missed-step, downtime, early-step [default: all]
    #[arg(long, value_name = "KIND,...", value_delimiter = ',')]
    pub faults: Vec<ApiKind>,
    /// Take the faults of a single trial from this YAML file
    #[arg(long, value_name = "FILE", conflicts_with_all = ["seed", "faults", "duration"])]
    pub scenario: Option<PathBuf>,
    /// Don't compare this field, such as `status.attempts` or `status.conditions[*].message`; repeatable
    #[arg(long = "ignore", value_name = "PATH")]
    pub ignored: Vec<String>,
    /// Time without a change after which the operator has finished a step
    #[arg(long, value_name = "DURATION", default_value = "1s", value_parser = limit)]
    pub settle: Duration,
    /// Maximum time from the end of a fault until the state is the expected one
    #[arg(long, value_name = "DURATION", default_value = "20s", value_parser = limit)]
    pub max_recovery: Duration,
    /// After a failure, repeat the trial with fewer faults to find those that cause it
    #[arg(long)]
    pub shrink: bool,
    /// Directory for report.json, junit.xml and operator.log
    #[arg(long, value_name = "DIRECTORY", default_value = "chaos-report")]
    pub report: PathBuf,
}

#[derive(Debug, thiserror::Error)]
#[error("expected NAMESPACE/NAME")]
struct InvalidAccount;

fn account(text: &str) -> Result<(String, String), InvalidAccount> {
    let parts = text.split_once('/');
    let parts = parts.filter(|(namespace, name)| is_dns1123_label(namespace) && is_dns1123_subdomain(name));
    let (namespace, name) = parts.ok_or(InvalidAccount)?;
    Ok((namespace.to_owned(), name.to_owned()))
}
