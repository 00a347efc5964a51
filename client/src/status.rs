//! The part of `trireme status` that needs only the API: its diagnosis, and the readiness of an API server.

use crate::diagnosis::{self, Error, fails_cluster};
use diagnosis_core::{Gap, Problem, Report, Scope, Verdict};
use std::time::Duration;
use tokio::time::timeout;
use trireme_host::output::explain;
use trireme_host::requests;

/// How many problems are listed.
const MAX_PROBLEMS: usize = 10;
/// The workloads of a large cluster must not hold up its verdict.
const WORKLOADS_TIMEOUT: Duration = Duration::from_secs(10);

/// The cluster has a report of its own, so that its verdict doesn't depend on the number or state
/// of the workloads.
pub struct Reports {
    pub cluster: Result<Report, Error>,
    pub everything: Option<Result<Report, Error>>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Depth {
    /// The control plane and the nodes.
    Cluster,
    /// Also the workloads.
    Status,
}

impl Reports {
    pub async fn request(client: &kube::Client, depth: Depth) -> Self {
        let everything = async {
            if depth == Depth::Cluster {
                return None;
            }
            let late = Error::Unavailable("no response yet; `trireme why -A` waits longer".to_owned());
            let report = timeout(WORKLOADS_TIMEOUT, diagnosis::fetch(client, diagnosis::EVERYTHING));
            Some(report.await.unwrap_or(Err(late)))
        };
        let (cluster, everything) = tokio::join!(diagnosis::fetch(client, diagnosis::CLUSTER), everything);
        Self { cluster, everything }
    }

    /// Whether these reports alone make the cluster unhealthy.
    pub fn fail_cluster(&self) -> bool {
        let is_missing = matches!(&self.cluster, Err(error) if *error != Error::Unsupported);
        let reports = self.cluster.iter().chain(self.everything.iter().flatten());
        is_missing || reports.flat_map(|report| &report.problems).any(fails_cluster)
    }

    /// Returns one report that has each problem once.
    pub fn merge(self) -> Result<Report, Error> {
        let mut report = self.cluster?;
        match self.everything {
            Some(Ok(everything)) => {
                // The larger report also says which workloads a problem affects.
                report.problems.retain(|problem| {
                    !everything
                        .problems
                        .iter()
                        .any(|other| other.about == problem.about && covers(other, problem))
                });
                report.problems.extend(everything.problems);
                report.omitted = report.omitted.max(everything.omitted);
                report.gaps.extend(everything.gaps);
                report.gaps.sort();
                report.gaps.dedup();
            }
            Some(Err(error)) => report.gaps.push(gap("workloads", &error)),
            None => {}
        }
        Ok(report)
    }
}

/// Adds the problems that a command has seen for itself, unless the report has them.
pub fn add_unless_reported(report: &mut Report, mut own: Vec<Problem>) {
    own.retain(|own| !report.problems.iter().any(|other| covers(other, own)));
    // The diagnosis only infers from a missing lease what the command has tried.
    if own.iter().any(|own| own.rule == "apiserver") {
        report.problems.retain(|other| other.rule != "apiserver");
    }
    report.problems.extend(own);
    diagnosis::conclude(report);
}

/// Only a failure of the cluster stands for another one, so that merging never improves a verdict.
fn covers(one: &Problem, other: &Problem) -> bool {
    one.rule == other.rule && one.severity <= other.severity && one.scope <= other.scope
}

pub fn gap(what: &str, error: &Error) -> Gap {
    Gap {
        what: what.to_owned(),
        forbidden: false,
        reason: error.to_string(),
    }
}

/// Formats the cluster's problems in full, and those of workloads with one line each.
/// `diagnosed` is the number of problems in the API server's diagnosis, if it gave one.
pub fn problem_lines(report: &Report, diagnosed: Option<usize>) -> Vec<String> {
    let count = report.problems.len() + report.omitted;
    let head = match (count, diagnosed) {
        (0, _) if report.verdict == Verdict::Healthy => "problems: none".to_owned(),
        (0, _) => "problems: unknown".to_owned(),
        (_, Some(diagnosed)) if diagnosed != count => format!(
            "problems: {count}; this command also asks each part directly, while `trireme why -A` shows only the \
             API server's diagnosis, which has {diagnosed}"
        ),
        _ => format!("problems: {count}; `trireme why -A` explains them"),
    };
    let mut lines = Vec::new();
    for problem in report.problems.iter().take(MAX_PROBLEMS) {
        lines.push(diagnosis::headline(problem));
        if problem.scope == Scope::Cluster {
            lines.extend(diagnosis::details(problem, &[]));
        }
    }
    lines.extend(diagnosis::footer(report, MAX_PROBLEMS));
    [head]
        .into_iter()
        .chain(lines.iter().map(|line| format!("  {line}")))
        .collect()
}

/// Checks that an API server is ready. The error is a one-line reason.
pub async fn answers(client: &kube::Client) -> Result<(), String> {
    requests::get(client, "/readyz").await.map(drop).map_err(|error| {
        match error.root_cause().downcast_ref::<std::io::Error>() {
            Some(cause) => format!("unreachable: {cause}"),
            None if requests::is_status(&error, 401) => {
                "Unauthorized; if the other servers accept this credential, check this one's clock".to_owned()
            }
            None => failed_checks(&explain(&error)),
        }
    })
}

/// Summarizes the failed checks in a `/readyz` response.
/// Text in any other format is returned on a single line.
fn failed_checks(response: &str) -> String {
    let failed = response
        .lines()
        .filter_map(|line| line.strip_prefix("[-]")?.split_once(" failed: "));
    let say = |(check, reason): (&str, &str)| {
        let what = match check {
            "etcd" => "can't use the store".to_owned(),
            "shutdown" => "is shutting down".to_owned(),
            "audit-log" => "can't write its audit log, whose disk doesn't respond".to_owned(),
            "memory" => {
                "has too little memory for the objects; give it as much as the other servers".to_owned()
            }
            "clock" => "has a wrong clock; set it, or turn on time synchronisation".to_owned(),
            "stored-objects" => "can't read a stored value; its log names the key".to_owned(),
            "informer-sync" => "is filling its caches".to_owned(),
            "poststarthook/start-up-objects" => "is starting".to_owned(),
            other => format!("fails the check {other}"),
        };
        match reason {
            "reason withheld" => what,
            reason => format!("{what} ({reason})"),
        }
    };
    let said: Vec<String> = failed.map(say).collect();
    if said.is_empty() {
        return response.split_whitespace().collect::<Vec<_>>().join(" ");
    }
    said.join("; ")
}

#[cfg(test)]
mod tests {
    use super::failed_checks;

    #[test]
    fn only_the_failed_checks_of_a_server_are_named() {
        let readyz = "[+]ping ok\n[-]etcd failed: reason withheld\n[+]shutdown ok\nreadyz check failed\n";
        assert_eq!(failed_checks(readyz), "can't use the store");
    }
}
