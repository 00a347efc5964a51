//! Checks the state of a running cluster, and the versions of its machines.

use super::Subject;
use super::finding::{Check, Finding};
use crate::access::Access;
use crate::overview::{Overview, Section};
use crate::setup::as_node;
use anyhow::Context as _;
use apiserver_server::store_health::{StoreKind, host};
use diagnosis_core::{Problem, Severity};
use k8s_openapi::api::core::v1::Node;
use kube::api::Api;
use std::collections::BTreeMap;
use support::Env;
use trireme_client::diagnosis;
use trireme_config::api;
use trireme_config::configuration::AGENT_PORT;
use trireme_config::flags::Agent;
use trireme_config::kubeconfig::Source;
use trireme_config::members::DEDICATED;
use trireme_config::simulated_nodes::real_nodes;
use trireme_host::output::explain;

const STORE: Check = Check("store");
const SERVERS: Check = Check("servers");
const NODES: Check = Check("nodes");
const CLUSTER: Check = Check("cluster");

/// Checks the cluster. Returns the findings and `subject`, which describes this machine.
/// The other machines that this one must be able to reach are added to `subject`.
pub async fn examine(source: &Source, mut subject: Subject) -> anyhow::Result<(Vec<Finding>, Subject)> {
    let access = Access::from_source(source)?;
    let mut overview = Overview::read(&access, &[]).await;
    let own = subject.address.map(|address| address.to_string());
    let is_other = |address: &str| Some(address) != own.as_deref();
    let servers = overview.servers.iter().map(|server| server.name.clone());
    subject.servers = servers.filter(|server| is_other(host(server))).collect();
    // Only API servers connect to agents.
    if !subject.listen.is_empty() && !overview.nodes.is_empty() {
        let nodes = api::bounded(Api::<Node>::all(access.client.clone()).list(&real_nodes())).await;
        let addresses = nodes
            .iter()
            .flat_map(|nodes| &nodes.items)
            .filter_map(api::internal_address);
        let agents = addresses.filter(|address| is_other(address));
        subject
            .peers
            .extend(agents.map(|address| ("node agent", format!("{address}:{AGENT_PORT}"))));
    }
    if let Some(own) = own.filter(|_| !subject.listen.is_empty()) {
        overview.seen_from(&own);
    }
    Ok((evaluate(&overview), subject))
}

/// Checks a worker's own node, which is all that a worker can see of the cluster.
pub async fn own_node(agent: &Agent) -> Finding {
    let asking = async {
        let client = as_node(&Env::production(), agent)?;
        let Some(client) = client else {
            return Ok(Err(crate::setup::NOT_ADMITTED.to_owned()));
        };
        api::node_ready(&client, &agent.name)
            .await
            .map(|ready| ready.map_err(|reason| reason.to_string()))
            .context("failed to get this machine's Node object")
    };
    match asking.await {
        Ok(Ok(())) => NODES.ok(format!("{} is ready", agent.name)),
        Ok(Err(reason)) => NODES.error(
            format!("{} isn't ready: {reason}", agent.name),
            "`journalctl -u trireme-agent` shows more",
        ),
        Err(error) if api::is_status(&error, 401) => NODES.error(
            format!(
                "{} can't report, because its certificate isn't accepted",
                agent.name
            ),
            "see the check `certificates`",
        ),
        Err(error) => NODES.error(
            explain(&error),
            "check the servers with `trireme doctor` on one of them",
        ),
    }
}

fn evaluate(overview: &Overview) -> Vec<Finding> {
    let report = &overview.diagnosis;
    let mut problems: Vec<Finding> = report.problems.iter().map(finding).collect();
    if overview.store.iter().filter(|member| !member.learner).count() == 2 {
        let is_external = match overview.topology {
            Some(shape) => shape.wanted.store == StoreKind::External,
            None => overview
                .store
                .iter()
                .all(|member| member.name.starts_with(DEDICATED)),
        };
        let repair = match (is_external, overview.servers.len()) {
            (false, _) => "add a third with `trireme join --server`",
            (true, ..3) => "add a third with `trireme join --store`",
            (true, _) => "add a third with `trireme join --store`, or run `trireme store move --to stacked`",
        };
        problems.push(STORE.warning("it has two members and needs both", repair));
    }
    problems.extend(
        diagnosis::footer(report, usize::MAX)
            .into_iter()
            .map(|line| CLUSTER.unknown(line)),
    );
    let all = |count: usize, state| format!("{count} of {count} {state}");
    let mut findings = Vec::new();
    for (check, section, if_well) in [
        (
            STORE,
            Section::Store,
            all(overview.store.len(), "members are healthy"),
        ),
        (
            SERVERS,
            Section::Servers,
            all(overview.servers.len(), "are ready"),
        ),
        (NODES, Section::Nodes, all(overview.nodes.len(), "are ready")),
        (
            CLUSTER,
            Section::Diagnosis,
            "the diagnosis finds no other problem".to_owned(),
        ),
    ] {
        let before = findings.len();
        findings.extend(
            problems
                .iter()
                .filter(|problem| problem.check == check.0)
                .cloned(),
        );
        if findings.len() == before {
            findings.push(match overview.unknown.get(&section) {
                Some(reason) => check.unknown(reason),
                None => check.ok(if_well),
            });
        }
    }
    findings.push(versions(overview));
    findings
}

fn finding(problem: &Problem) -> Finding {
    let check = match &*problem.rule {
        "store" | "quorum" | "size" => STORE,
        "apiserver" | "membership" => SERVERS,
        "node" => NODES,
        _ => CLUSTER,
    };
    let message = format!("{} {}", diagnosis::cause(problem), problem.evidence.join("; "));
    let message = message.trim_end();
    let commands = problem.commands.iter().map(|command| format!(" `{command}`"));
    let repair = trireme_client::advice::text(&(problem.remedy.clone() + &commands.collect::<String>()));
    match problem.severity {
        Severity::Unknown => check.unknown(message),
        _ if diagnosis::fails_cluster(problem) => check.error(message, repair),
        _ => check.warning(message, repair),
    }
}

fn versions(overview: &Overview) -> Finding {
    let check = Check("versions");
    let members = overview
        .store
        .iter()
        .map(|member| (&member.release, &member.endpoint));
    let servers = overview
        .servers
        .iter()
        .map(|server| (&server.release, &server.name));
    let mut machines: BTreeMap<&str, Vec<&str>> = BTreeMap::new();
    for (release, address) in members.chain(servers) {
        let same = machines
            .entry(release.as_deref().unwrap_or("unknown"))
            .or_default();
        if !same.contains(&host(address)) {
            same.push(host(address));
        }
    }
    let listed = machines
        .iter()
        .map(|(release, machines)| format!("{release} on {}", machines.join(", ")));
    let message = listed.collect::<Vec<_>>().join("; ");
    let has_unknown = machines.remove("unknown").is_some();
    match machines.len() {
        0 if !has_unknown => check.unknown("no server tells its version"),
        0 | 1 if has_unknown => check.unknown(message),
        1 => check.ok(message),
        _ => check.warning(
            message,
            "finish the upgrade with `trireme upgrade` on the machines with the older version",
        ),
    }
}

#[cfg(test)]
mod tests {
    use super::super::finding::Verdict::{Error, Ok, Unknown, Warning};
    use super::{Overview, Section, evaluate, versions};
    use crate::overview::Part;

    fn servers(releases: &[Option<&str>]) -> Overview {
        let server = |(number, release): (usize, &Option<&str>)| Part {
            name: format!("10.0.0.{number}:6443"),
            healthy: release.is_some(),
            release: release.map(str::to_owned),
            ..Part::default()
        };
        Overview {
            servers: releases.iter().enumerate().map(server).collect(),
            ..Overview::default()
        }
    }

    #[test]
    fn different_and_unknown_versions_are_told_apart() {
        for (releases, verdict) in [
            ([Some("1"), Some("1")], Ok),
            ([Some("1"), Some("2")], Warning),
            ([Some("1"), None], Unknown),
        ] {
            assert_eq!(versions(&servers(&releases)).verdict, verdict, "{releases:?}");
        }
    }

    #[test]
    fn what_could_not_be_asked_is_not_reported_as_healthy() {
        let mut overview = servers(&[Some("1"), None]);
        overview.add_own_problems();
        overview.unknown = [Section::Store, Section::Nodes, Section::Diagnosis]
            .map(|section| (section, "no answer".to_owned()))
            .into();
        let verdicts: Vec<_> = evaluate(&overview)
            .iter()
            .map(|finding| (finding.check, finding.verdict))
            .collect();
        assert_eq!(
            verdicts,
            [
                ("store", Unknown),
                ("servers", Error),
                ("nodes", Unknown),
                ("cluster", Unknown),
                ("versions", Unknown)
            ]
        );
    }
}
