//! Combines the API server's diagnosis with what this command has seen for itself.
//!
//! The command reaches the store and the servers by other paths than an API server does.
//! And it is the only witness if no API server responds, or if they run an earlier release.

use super::{Depth, Overview, Part, Section};
use crate::diagnosis::{self, Error, fails_cluster, failure};
use diagnosis_core::{Gap, Problem, Report};
use std::time::Duration;
use tokio::time::timeout;

const ON_ITS_MACHINE: &str =
    "Check that the machine is up and can be reached, and run `trireme doctor` on it.";
const WITHOUT_RECORD: &str = "Run `trireme doctor` on that machine. If it has been removed, wait a minute: the Service \
                              `kubernetes` sends clients there until its lease expires.";
const ASK_THE_MAJORITY: &str =
    "First run `trireme status` on the silent members, which may be working together. ";
const MOST_NODES: usize = 10;
/// The workloads of a large cluster must not hold up its verdict.
const WORKLOADS_TIMEOUT: Duration = Duration::from_secs(10);

/// The cluster has a report of its own, so that its verdict doesn't depend on the number or state
/// of the workloads.
pub(super) struct Reports {
    pub cluster: Result<Report, Error>,
    pub everything: Option<Result<Report, Error>>,
}

pub(super) async fn request(client: &kube::Client, depth: Depth) -> Reports {
    let everything = async {
        match depth {
            Depth::Cluster => None,
            Depth::Status => {
                let late = |_| {
                    Err(Error::Unavailable(
                        "no response yet; `trireme why -A` waits longer".to_owned(),
                    ))
                };
                Some(
                    timeout(WORKLOADS_TIMEOUT, diagnosis::fetch(client, diagnosis::EVERYTHING))
                        .await
                        .unwrap_or_else(late),
                )
            }
        }
    };
    let (cluster, everything) = tokio::join!(diagnosis::fetch(client, diagnosis::CLUSTER), everything);
    Reports { cluster, everything }
}

impl Reports {
    /// Whether these reports alone would fail a cluster whose parts worked afterwards, as after a
    /// change of leaders.
    pub fn may_be_outdated(&self, later: &Overview) -> bool {
        let is_missing = self
            .cluster
            .as_ref()
            .is_err_and(|error| *error != Error::Unsupported);
        let reports = self.cluster.iter().chain(self.everything.iter().flatten());
        let fails = reports.flat_map(|report| &report.problems).any(fails_cluster);
        (is_missing || fails) && later.is_healthy()
    }
}

impl Overview {
    pub(super) fn add_reports(&mut self, reports: Reports) {
        let mut report = match reports.cluster {
            Ok(report) => report,
            Err(error) => return self.lacks_diagnosis(&error),
        };
        match reports.everything {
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
        let own = std::mem::replace(&mut self.diagnosis, report).problems;
        self.add_unless_reported(own);
    }

    /// Servers of earlier releases are judged by their parts alone.
    pub(super) fn lacks_diagnosis(&mut self, error: &Error) {
        self.diagnosis.gaps.push(gap("the cluster's objects", error));
        if *error != Error::Unsupported {
            self.unknown.insert(Section::Diagnosis, error.to_string());
        }
    }

    /// Adds a problem for the API servers, leaders and nodes that don't work.
    pub(crate) fn add_own_problems(&mut self) {
        if self.has_silent_majority()
            && let Some(lost) = self
                .diagnosis
                .problems
                .iter_mut()
                .find(|problem| problem.rule == "quorum")
        {
            "No quorum of the store can be reached from here. Pods keep running.".clone_into(&mut lost.cause);
            lost.remedy.insert_str(0, ASK_THE_MAJORITY);
        }
        let mut own = Vec::new();
        for server in self.servers.iter().filter(|server| !server.healthy) {
            let remedy = if server.machine.is_some() {
                ON_ITS_MACHINE
            } else {
                WITHOUT_RECORD
            };
            let cause = format!(
                "The API server {} isn't ready.",
                server.machine.as_ref().unwrap_or(&server.name)
            );
            own.push(failure("apiserver", cause, vec![evidence(server)], remedy));
        }
        for leader in self.leaders.iter().filter(|leader| !leader.healthy) {
            let cause = format!("No leader of the {} is known to work.", leader.of);
            let remedy = "Read the log of the server that leads, and restart it.";
            own.push(failure(
                "leader",
                cause,
                Vec::from_iter(leader.message.clone()),
                remedy,
            ));
        }
        let unready = || self.nodes.iter().filter(|node| !node.healthy);
        if unready().next().is_some() {
            let cause = format!(
                "{} of {} nodes aren't ready.",
                unready().count(),
                self.nodes.len()
            );
            own.push(failure(
                "node",
                cause,
                unready().take(MOST_NODES).map(evidence).collect(),
                ON_ITS_MACHINE,
            ));
        }
        own.extend(self.settings.as_ref().and_then(|settings| settings.problem()));
        self.add_unless_reported(own);
    }

    fn add_unless_reported(&mut self, mut own: Vec<Problem>) {
        let reported = &mut self.diagnosis.problems;
        own.retain(|own| !reported.iter().any(|other| covers(other, own)));
        // The diagnosis only infers from a missing lease what this command has tried.
        if own.iter().any(|own| own.rule == "apiserver") {
            reported.retain(|other| other.rule != "apiserver");
        }
        reported.extend(own);
        diagnosis::conclude(&mut self.diagnosis);
    }
}

fn covers(one: &Problem, other: &Problem) -> bool {
    one.rule == other.rule && one.severity <= other.severity
}

fn evidence(part: &Part) -> String {
    format!(
        "{}: {}",
        part.name,
        part.message.as_deref().unwrap_or("not ready")
    )
}

fn gap(what: &str, error: &Error) -> Gap {
    Gap {
        what: what.to_owned(),
        forbidden: false,
        reason: error.to_string(),
    }
}
