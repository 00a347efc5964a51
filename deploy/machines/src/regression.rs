//! Compares the cluster after a step of a roll-out with the cluster before it.
//!
//! Only new problems count, so an old one doesn't keep its own repair out. A check without a result is a
//! problem too.
//!
//! A step that makes the cluster worse is undone by its caller.

mod attempts;
mod silence;

use crate::setup::as_node;
use anyhow::{Context as _, bail};
use attempts::Subjects;
use diagnosis_core::plane::AUTHENTICATOR;
use diagnosis_core::{POD_NETWORK, Report, Scope, Severity};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;
use support::Env;
use tokio::time::{Instant, sleep};
use trireme_client::diagnosis;
use trireme_config::api;
use trireme_config::flags::{Agent, Server};
use trireme_host::output::explain;

/// A trial has failed if the machine isn't well this long after its start.
pub const TRIAL_TIMEOUT: Duration = Duration::from_secs(180);
/// How long a new problem may last. A restart causes some that pass, such as an election.
pub const GRACE_PERIOD: Duration = Duration::from_secs(60);
/// A refusal doesn't pass by itself, and nodes whose heartbeats are refused soon lose their pods.
const REFUSAL_GRACE_PERIOD: Duration = Duration::from_secs(5);
const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// The rules about machines. Others follow the health of some pod, such as a webhook's, and those that only
/// a new release has may find what was there before.
const RULES: [&str; 8] = [
    POD_NETWORK,
    "node",
    "unreachable",
    "store",
    "quorum",
    "leader",
    "unreadable",
    "certificate",
];
const MAX_SHOWN: usize = 3;
const WAY_FORWARD: &str = ". If you mean the change, first adapt what it breaks, such as a workload or the Pod Security label of its \
    namespace. To skip this check, make the change in server.yaml on every server and restart them";
const READINESS: &str = "readiness";

/// Something that is wrong, or that couldn't be checked.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Problem {
    pub description: String,
    grace_period: Duration,
}

/// Problems by a name that stays the same while they last.
pub type Problems = BTreeMap<String, Problem>;

impl Problem {
    fn new(description: String) -> Self {
        Self {
            description,
            grace_period: GRACE_PERIOD,
        }
    }

    fn refusal(description: String) -> Self {
        Self {
            description,
            grace_period: REFUSAL_GRACE_PERIOD,
        }
    }
}

/// What a machine has found before its restart. It has a token, so it doesn't implement `Debug`.
#[derive(Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Baseline {
    known: BTreeSet<String>,
    subjects: Subjects,
}

/// The machine on trial.
#[derive(Clone, Copy)]
pub enum Candidate<'a> {
    Server(&'a Env, &'a Server),
    /// It may only read the diagnosis of its own Node.
    Worker(&'a Env, &'a Agent),
}

impl Candidate<'_> {
    /// Returns `None` if a restart can't make it worse, because the server isn't ready. Also if its release
    /// has no diagnosis.
    ///
    /// # Errors
    /// Fails if there is no diagnosis now, which is a reason to wait.
    pub async fn baseline(self) -> anyhow::Result<Option<Baseline>> {
        let mut baseline = Baseline::default();
        if let Self::Server(env, server) = self {
            let admin = api::for_server(env, server)?;
            match api::ready(&admin).await {
                Err(error) if error.is::<kube::Error>() => return Ok(None),
                ready => ready?,
            }
            baseline.subjects = Subjects::choose(&admin).await;
        }
        let mut found = match self.examine(&baseline).await {
            // An agent may be the node of another Kubernetes, which has no diagnosis.
            Err(error) if error.downcast_ref() == Some(&diagnosis::Error::Unsupported) => return Ok(None),
            found => found?,
        };
        // A passing failure must not excuse a lasting one.
        if !found.is_empty() {
            let again = self.examine(&baseline).await?;
            found.retain(|name, _| again.contains_key(name));
        }
        baseline.known = found.into_keys().collect();
        if let Self::Server(env, server) = self {
            let admin = api::for_server(env, server)?;
            let is_unnoticed = |node: &str| !baseline.known.contains(&format!("Node {node}: node"));
            let silent =
                silence::silent_nodes(env.clock.now(), is_unnoticed, || silence::heartbeats(&admin)).await;
            for node in silent {
                baseline
                    .known
                    .extend(["node", "unreachable"].map(|rule| format!("Node {node}: {rule}")));
            }
        }
        Ok(Some(baseline))
    }

    /// Waits until the machine has been ready, and nothing worse than the baseline, for `period`.
    ///
    /// # Errors
    /// Describes what is worse.
    pub async fn observe(self, baseline: Option<&Baseline>, period: Duration) -> anyhow::Result<()> {
        observe(period, || self.new_problems(baseline)).await
    }

    async fn new_problems(self, baseline: Option<&Baseline>) -> Problems {
        if let Self::Server(env, server) = self
            && let Err(error) = async { api::ready(&api::for_server(env, server)?).await }.await
        {
            let description = format!("it didn't become ready: {}", explain(&error));
            return [(
                READINESS.to_owned(),
                Problem {
                    description,
                    grace_period: TRIAL_TIMEOUT,
                },
            )]
            .into();
        }
        let Some(baseline) = baseline else {
            return Problems::new();
        };
        let unknown = |error: anyhow::Error| [("diagnosis".to_owned(), Problem::new(explain(&error)))].into();
        let mut found = self.examine(baseline).await.unwrap_or_else(unknown);
        found.retain(|name, _| !baseline.known.contains(name));
        found
    }

    async fn examine(self, baseline: &Baseline) -> anyhow::Result<Problems> {
        match self {
            Self::Server(env, server) => {
                let admin = api::for_server(env, server)?;
                let mut found = attempts::run(env, server, &admin, &baseline.subjects).await;
                found.extend(problems(&diagnose(&admin, diagnosis::CLUSTER).await?));
                Ok(found)
            }
            Self::Worker(env, agent) => {
                let client = as_node(env, agent)?.context("the node has no certificate")?;
                let query = format!("group=&resource=nodes&name={}", agent.name);
                Ok(problems(&diagnose(&client, &query).await?))
            }
        }
    }
}

pub async fn diagnose(client: &kube::Client, query: &str) -> anyhow::Result<Report> {
    diagnosis::fetch(client, query)
        .await
        .context("failed to get the cluster's diagnosis")
}

/// Returns what a diagnosis says against the machines.
pub fn problems(report: &Report) -> Problems {
    let counts = |problem: &&diagnosis_core::Problem| {
        problem.scope == Scope::Cluster
            && problem.severity != Severity::Warning
            && RULES.contains(&problem.rule.as_str())
            || problem.rule == AUTHENTICATOR
    };
    let problems = report.problems.iter().filter(counts).map(|problem| {
        let about = problem
            .about
            .as_ref()
            .map(|about| format!("{about}: "))
            .unwrap_or_default();
        let description = format!("{about}{} {}", problem.cause, problem.evidence.join("; "));
        // Either end of a broken path may report it.
        let about = if problem.rule == POD_NETWORK { "" } else { &about };
        (
            format!("{about}{}", problem.rule),
            description.trim_end().to_owned(),
        )
    });
    let gaps = report.gaps.iter().filter(|gap| !gap.forbidden);
    let gaps = gaps.map(|gap| {
        (
            format!("gap: {}", gap.what),
            format!("failed to check {}: {}", gap.what, gap.reason),
        )
    });
    problems
        .chain(gaps)
        .map(|(name, description)| (name, Problem::new(description)))
        .collect()
}

async fn observe<F: Future<Output = Problems>>(
    period: Duration,
    examine: impl Fn() -> F,
) -> anyhow::Result<()> {
    let start = Instant::now();
    let mut well_since = None;
    let mut seen_since = BTreeMap::new();
    loop {
        let found = examine().await;
        seen_since.retain(|name, _| found.contains_key(name));
        well_since = found.is_empty().then(|| well_since.unwrap_or_else(Instant::now));
        if well_since.is_some_and(|since| since.elapsed() >= period) {
            return Ok(());
        }
        let now = Instant::now();
        let lasting: Vec<_> = found
            .into_iter()
            .filter_map(|(name, problem)| {
                let since = *seen_since.entry(name).or_insert(now);
                (now - since >= problem.grace_period || now - start >= TRIAL_TIMEOUT).then_some(problem)
            })
            .collect();
        if !lasting.is_empty() {
            let is_refusal = lasting
                .iter()
                .all(|problem| problem.grace_period == REFUSAL_GRACE_PERIOD);
            let shown: Vec<_> = lasting
                .into_iter()
                .take(MAX_SHOWN)
                .map(|problem| problem.description)
                .collect();
            bail!(
                "{}{}",
                shown.join("; "),
                if is_refusal { WAY_FORWARD } else { "" }
            );
        }
        sleep(POLL_INTERVAL).await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;
    use std::cell::Cell;

    #[test]
    fn machines_and_gaps_count_and_workloads_do_not() {
        let report = json!({"problems": [
            {"rule": "crash", "severity": "failing", "scope": "workload"},
            {"rule": "webhook", "severity": "failing", "scope": "cluster"},
            {"rule": "store", "severity": "unknown", "scope": "cluster"},
            {"rule": "node", "severity": "failing", "scope": "cluster", "about": {"kind": "Node", "name": "w"}},
        ], "gaps": [{"what": "nodes"}, {"what": "secrets", "forbidden": true}]});
        let found = problems(&serde_json::from_value(report).unwrap());
        assert_eq!(
            found.keys().collect::<Vec<_>>(),
            ["Node w: node", "gap: nodes", "store"]
        );
    }

    async fn passes(has_problem: fn(u32) -> bool) -> bool {
        let round = Cell::new(0);
        let examine = || async {
            let problem = (String::new(), Problem::new(String::new()));
            has_problem(round.replace(round.get() + 1))
                .then_some(problem)
                .into_iter()
                .collect::<Problems>()
        };
        observe(Duration::from_secs(5), examine).await.is_ok()
    }

    #[tokio::test(start_paused = true)]
    async fn a_problem_may_pass_but_neither_last_nor_keep_returning() {
        assert!(passes(|round| round < 20).await);
        assert!(!passes(|round| round > 2).await);
        assert!(!passes(|round| round % 3 == 0).await);
    }
}
