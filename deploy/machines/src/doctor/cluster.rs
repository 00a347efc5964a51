//! Checks the state of a running cluster, and the versions of its machines.

use super::Subject;
use super::finding::{Check, Finding};
use crate::access::Access;
use crate::overview::{AFTER_REMOVAL, Overview, Section};
use crate::setup::as_node;
use anyhow::Context as _;
use apiserver_server::store_health::{Quorum, host};
use k8s_openapi::api::core::v1::Node;
use kube::api::Api;
use std::collections::BTreeMap;
use std::path::Path;
use support::Env;
use trireme_config::api;
use trireme_config::configuration::AGENT_PORT;
use trireme_config::flags::Agent;
use trireme_config::simulated_nodes::real_nodes;
use trireme_host::output::explain;

const STORE: Check = Check("store");
const SERVERS: Check = Check("servers");
const NODES: Check = Check("nodes");
const ON_IT: &str = "run `trireme doctor` on that machine";

/// Checks the cluster. Returns the findings and `subject`, which describes this machine. The other machines that this
/// one must be able to reach are added to `subject`.
pub async fn examine(kubeconfig: &Path, mut subject: Subject) -> anyhow::Result<(Vec<Finding>, Subject)> {
    let access = Access::by_kubeconfig(kubeconfig)?;
    let overview = Overview::of(&access, &[]).await;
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
    let mut findings = evaluate(&overview);
    if let Some(own) = own.filter(|own| !subject.listen.is_empty() && overview.lacks(own)) {
        findings.push(SERVERS.error(
            format!("this server, {own}, isn't part of the cluster"),
            AFTER_REMOVAL,
        ));
    }
    Ok((findings, subject))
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
            .context("failed to get this machine's Node object")
    };
    match asking.await {
        Ok(Ok(())) => NODES.ok(format!("{} is ready", agent.name)),
        Ok(Err(reason)) => NODES.error(
            format!("{} isn't ready: {reason}", agent.name),
            "`journalctl -u trireme-agent` shows more",
        ),
        Err(error) => NODES.error(
            explain(&error),
            "check the servers with `trireme doctor` on one of them",
        ),
    }
}

fn evaluate(overview: &Overview) -> Vec<Finding> {
    let mut findings = store(overview);
    for (check, section, parts) in [
        (SERVERS, Section::Servers, &overview.servers),
        (NODES, Section::Nodes, &overview.nodes),
    ] {
        let unwell = parts.iter().filter(|part| !part.healthy);
        let unwell = unwell.map(|part| {
            format!(
                "{}: {}",
                part.name,
                part.message.as_deref().unwrap_or("not ready")
            )
        });
        let unwell: Vec<Finding> = unwell.map(|message| check.error(message, ON_IT)).collect();
        match overview.unknown.get(&section) {
            Some(reason) if section == Section::Servers => {
                findings.push(check.error(
                    format!("none is known to work: {reason}"),
                    "run `trireme doctor` on a server",
                ));
            }
            Some(reason) => findings.push(check.unknown(reason)),
            None if unwell.is_empty() => {
                findings.push(check.ok(format!("{0} of {0} are ready", parts.len())))
            }
            None => findings.extend(unwell),
        }
    }
    findings.push(versions(overview));
    findings
}

fn store(overview: &Overview) -> Vec<Finding> {
    if let Some(reason) = overview.unknown.get(&Section::Store) {
        return vec![STORE.unknown(reason)];
    }
    let mut findings = Vec::new();
    if overview.quorum == Quorum::Lost {
        let repair = "start or reconnect the missing members; if they are lost for good, run `trireme server reset-quorum`";
        findings.push(STORE.error("it has no quorum", repair));
    }
    for member in overview
        .store
        .iter()
        .filter(|member| !member.healthy && !member.was_skipped)
    {
        let message = format!(
            "{} at {}: {}",
            member.name,
            member.endpoint,
            member.message.as_deref().unwrap_or("down")
        );
        findings.push(STORE.error(
            message,
            format!("{ON_IT}, or `trireme server remove NAME` if it is gone"),
        ));
    }
    for alarm in &overview.alarms {
        findings.push(STORE.error(
            format!("it has the alarm {alarm}"),
            "remove the cause, then run `etcdctl alarm disarm`",
        ));
    }
    let voters = overview.store.iter().filter(|member| !member.learner).count();
    if voters == 2 {
        findings.push(STORE.warning("it has two members and needs both", "join a third server"));
    }
    if findings.is_empty() {
        findings.push(STORE.ok(format!("{0} of {0} members are healthy", overview.store.len())));
    }
    findings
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
        overview.unknown = [Section::Store, Section::Nodes]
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
                ("versions", Unknown)
            ]
        );
    }
}
