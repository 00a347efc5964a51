//! Judges a cluster's health, for all commands. These are the rules for the facts that only a command sees, and
//! their problems join those of the API server's diagnosis.
//!
//! The command reaches the store and the servers by other paths than an API server does.
//! And it is the only witness if no API server responds.

use super::{AFTER_REMOVAL, Overview, Section};
use diagnosis_core::{Problem, Severity};
use std::collections::BTreeSet;
use trireme_client::diagnosis::{Error, fails_cluster, failure};
use trireme_client::status::{Reports, add_unless_reported, gap};
use trireme_host::version::{OLDEST_PEER, is_too_old};

const ON_ITS_MACHINE: &str =
    "Check that the machine is up and can be reached, and run `trireme doctor` on it.";
const WITHOUT_RECORD: &str = "Run `trireme doctor` on that machine. If it has been removed, wait a minute: the Service \
                              `kubernetes` sends clients there until its lease expires.";
const ASK_THE_MAJORITY: &str =
    "First run `trireme status` on the silent members, which may be working together. ";
const MAX_NODES: usize = 10;

impl Overview {
    /// Whether the diagnosis finds no failure of the cluster, and has all the facts that it needs.
    ///
    /// It doesn't need store members that can't be queried from here, because the API servers are only ready if
    /// the store works.
    pub fn is_healthy(&self) -> bool {
        let needed = [Section::Leaders, Section::Nodes, Section::Diagnosis];
        let own = self.own_problems();
        needed.iter().all(|section| !self.unknown.contains_key(section))
            && !self.diagnosis.problems.iter().chain(&own).any(fails_cluster)
    }

    pub(super) fn add_reports(&mut self, reports: Reports) {
        match reports.merge() {
            Ok(report) => {
                self.diagnosed = Some(report.problems.len() + report.omitted);
                let own = std::mem::replace(&mut self.diagnosis, report).problems;
                add_unless_reported(&mut self.diagnosis, own);
            }
            Err(error) => self.lacks_diagnosis(&error),
        }
    }

    /// Another Kubernetes has no diagnosis, and is judged by its parts alone.
    pub(super) fn lacks_diagnosis(&mut self, error: &Error) {
        self.diagnosis.gaps.push(gap("the cluster's objects", error));
        if *error != Error::Unsupported {
            self.unknown.insert(Section::Diagnosis, error.to_string());
        }
    }

    /// Records that the overview was taken on the server with this IP address.
    /// A removed server can still query the others, whose health says nothing about its own.
    pub fn seen_from(&mut self, address: &str) {
        self.unlisted_server = self.lacks(address).then(|| address.to_owned());
        self.add_own_problems();
    }

    /// Applies the rules to the facts so far. It can be repeated.
    pub(crate) fn add_own_problems(&mut self) {
        if self.has_silent_majority()
            && let Some(lost) = self
                .diagnosis
                .problems
                .iter_mut()
                .find(|problem| problem.rule == "quorum")
            && !lost.remedy.starts_with(ASK_THE_MAJORITY)
        {
            "No quorum of the store can be reached from here. Pods keep running.".clone_into(&mut lost.cause);
            lost.remedy.insert_str(0, ASK_THE_MAJORITY);
        }
        let own = self.own_problems();
        add_unless_reported(&mut self.diagnosis, own);
    }

    fn own_problems(&self) -> Vec<Problem> {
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
            let evidence = evidence(&server.name, server.message.as_deref());
            own.push(failure("apiserver", cause, vec![evidence], remedy));
        }
        for leader in self.leaders.iter().filter(|leader| !leader.healthy) {
            let cause = format!("No leader of the {} is known to work.", leader.of);
            let remedy = "Read the log of the server that leads, and restart it.";
            own.push(failure(
                "leader",
                cause,
                leader.message.clone().into_iter().collect::<Vec<_>>(),
                remedy,
            ));
        }
        own.extend(self.unknown.get(&Section::Servers).map(|reason| {
            let cause = "No API server is known to work.".to_owned();
            failure(
                "apiserver",
                cause,
                vec![reason.clone()],
                "Run `trireme doctor` on a server.",
            )
        }));
        own.extend(self.unlisted_server.as_ref().map(|address| {
            let cause = format!("This server, {address}, isn't part of the cluster.");
            failure("membership", cause, Vec::new(), &format!("{AFTER_REMOVAL}."))
        }));
        own.extend(self.store_problem());
        own.extend(self.node_problem());
        own.extend(self.skew_problem());
        own.extend(self.settings.as_ref().and_then(|settings| settings.problem()));
        own
    }

    /// The API server's rule for the store says more, but finds no failure while the quorum is unknown.
    fn store_problem(&self) -> Option<Problem> {
        let failing = self
            .store
            .iter()
            .filter(|member| !member.healthy && !member.was_skipped);
        let failing = failing.map(|member| evidence(&member.endpoint, member.message.as_deref()));
        let evidence: Vec<_> = failing.chain(self.alarms.iter().cloned()).collect();
        let is_explained = self.diagnosis.problems.iter().any(|other| other.rule == "quorum");
        let cause = "A member of the store doesn't work.".to_owned();
        (!evidence.is_empty() && !is_explained).then(|| failure("store", cause, evidence, ON_ITS_MACHINE))
    }

    /// `trireme upgrade` prevents this, but a machine also gets a package's new binary at its next boot.
    fn skew_problem(&self) -> Option<Problem> {
        let members = self.store.iter().filter(|member| member.healthy);
        let parts = self.servers.iter().chain(&self.nodes).filter(|part| part.healthy);
        let too_old: BTreeSet<String> = members
            .map(|member| (&member.name, &member.release))
            .chain(parts.map(|part| (part.machine.as_ref().unwrap_or(&part.name), &part.release)))
            .filter_map(|(name, release)| {
                let release = release.as_deref().filter(|release| is_too_old(release))?;
                Some(format!("{name} runs {release}"))
            })
            .collect();
        if too_old.is_empty() {
            return None;
        }
        let cause =
            format!("Machines run a release before {OLDEST_PEER}, which can't work together with this one.");
        let remedy = format!(
            "Upgrade them to {OLDEST_PEER} with the binary of that release. Or stop all machines, and then start all \
             with the new binary."
        );
        Some(Problem {
            severity: Severity::Warning,
            ..failure(
                "skew",
                cause,
                too_old.into_iter().take(MAX_NODES).collect(),
                &remedy,
            )
        })
    }

    fn node_problem(&self) -> Option<Problem> {
        let unready = self.nodes.iter().filter(|node| !node.healthy);
        let (mut count, mut total) = (unready.clone().count(), self.nodes.len());
        for zone in self.simulated_nodes.values() {
            count += zone.total - zone.ready;
            total += zone.total;
        }
        let cause = format!("{count} of {total} nodes aren't ready.");
        let evidence = unready.map(|node| evidence(&node.name, node.message.as_deref()));
        (count > 0).then(|| failure("node", cause, evidence.take(MAX_NODES).collect(), ON_ITS_MACHINE))
    }
}

fn evidence(name: &str, message: Option<&str>) -> String {
    format!("{name}: {}", message.unwrap_or("not ready"))
}
