//! The rules for the servers' settings that need more than one value.

use super::node::CLUSTER_PORTS;
use super::{Findings, Severity};
use crate::flags::{Server, period};
use crate::settings::entries;
use apiserver_server::{AuthorizerConfig, Plugin, Plugins};
use scheduler_server::Configuration;
use serde_json::Value;
use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::path::{Path, PathBuf};

const MIN_NODE_PORTS: usize = 16;

/// What is known of a cluster.
#[derive(Debug, Clone, Default)]
pub struct ClusterFacts {
    /// The names of machines, by their addresses.
    pub machines: BTreeMap<IpAddr, String>,
    pub node_ports: BTreeSet<u16>,
    pub store_bytes: u64,
    /// An image that pods use, and that comes from no registry.
    pub local_image: Option<String>,
}

/// A server's settings, and the contents of the files that they name.
#[derive(Clone, Copy)]
pub struct Configured<'a> {
    pub server: &'a Server,
    pub read: &'a dyn Fn(&Path) -> Option<String>,
}

/// Returns what is wrong `after` a change, and wasn't `before`. A new cluster has no `before`.
pub fn for_server(before: Option<Configured<'_>>, after: Configured<'_>, facts: &ClusterFacts) -> Findings {
    let mut findings = after.findings(facts);
    if let Some(before) = before {
        findings = findings.without(&before.findings(facts));
        lost_clients(before.server, after.server, &mut findings);
        findings.0.extend(waivers(after).without(&waivers(before)).0);
    }
    findings
}

impl Configured<'_> {
    fn findings(self, facts: &ClusterFacts) -> Findings {
        let server = self.server;
        let checks = [
            server.api.check(),
            server.timers.check(),
            server.protection.check(),
        ];
        let mut findings = Findings::from_values(server, checks);
        addresses(server, facts, &mut findings);
        for checked in [self.authorizers(&mut findings), self.profiles(&mut findings)] {
            if let Err(error) = checked {
                findings.add(Severity::Implausible, format!("{error:#}"));
            }
        }
        // Objects may get only half of a quota.
        if let Ok(Some(quota)) = server.api.budgets.store_quota_bytes()
            && quota / 2 < facts.store_bytes
        {
            let (quota, used) = (quota >> 20, facts.store_bytes >> 20);
            findings.risk(format!(
                "store-quota is {quota}Mi, but the store already holds {used}Mi"
            ));
        }
        if let Some(image) = &facts.local_image
            && server
                .api
                .enable_admission_plugins
                .contains(&Plugin::AlwaysPullImages)
        {
            findings.risk(format!(
                "enable-admission-plugins has AlwaysPullImages, but {image} comes from no registry"
            ));
        }
        let protection = &server.protection;
        if protection.audit_log_path.is_some() && protection.audit_log_path == protection.audit_policy_file {
            findings.add(
                Severity::Implausible,
                "audit-log-path is the file with the audit policy",
            );
        }
        for prefix in protection
            .oidc_username_prefix
            .iter()
            .chain(&protection.oidc_groups_prefix)
        {
            if prefix.starts_with("system:") {
                findings.risk(format!(
                    "the OIDC prefix `{prefix}` lets users pose as parts of the cluster"
                ));
            }
        }
        findings
    }

    fn content(self, file: Option<&PathBuf>) -> Option<String> {
        (self.read)(file?)
    }

    fn authorizers(self, findings: &mut Findings) -> anyhow::Result<()> {
        let reviewers = &self.server.protection.reviewers;
        let (key, all) = match self.content(reviewers.authorization_config.as_ref()) {
            Some(text) => ("authorization-config", AuthorizerConfig::read_all(&text)),
            None if reviewers.authorization_mode.is_empty() => return Ok(()),
            None => ("authorization-mode", reviewers.authorizers()),
        };
        let all = all.map_err(|error| error.context(key))?;
        let has = |is_it: fn(&AuthorizerConfig) -> bool| all.iter().any(is_it);
        if has(|one| matches!(one, AuthorizerConfig::AlwaysAllow)) {
            findings.risk(format!(
                "{key} has AlwaysAllow, which makes every client an administrator"
            ));
            return Ok(());
        }
        if !has(|one| matches!(one, AuthorizerConfig::Node)) {
            findings.risk(format!("{key} lacks Node, which the nodes need"));
        }
        if !has(|one| matches!(one, AuthorizerConfig::Rbac)) {
            findings.risk(format!("{key} lacks RBAC, which the controllers need"));
        }
        Ok(())
    }

    fn profiles(self, findings: &mut Findings) -> anyhow::Result<()> {
        let Some(text) = self.content(self.server.scheduling.scheduler_config.as_ref()) else {
            return Ok(());
        };
        let read = || {
            anyhow::Ok(Configuration::read(
                &yaml::Document::parse(text.as_bytes())?.root,
            )?)
        };
        let configuration = read().map_err(|error| error.context("scheduler-config"))?;
        if !configuration.profiles.serves("default-scheduler") {
            findings.risk("scheduler-config has no profile default-scheduler, so ordinary pods stay pending");
        }
        Ok(())
    }
}

fn addresses(server: &Server, facts: &ClusterFacts, findings: &mut Findings) {
    if let Some(address) = server.virtual_ip.virtual_ip {
        let own = (server.address == address).then_some(&server.name);
        let mut owners: Vec<_> = facts
            .machines
            .get(&address.into())
            .or(own)
            .map(String::as_str)
            .into_iter()
            .collect();
        owners.extend(
            server
                .network
                .pod_cidr
                .v4
                .contains(&address)
                .then_some("pod-cidr"),
        );
        owners.extend(
            server
                .network
                .service_cidr
                .v4
                .contains(&address)
                .then_some("service-cidr"),
        );
        for owner in owners {
            findings.add(
                Severity::Implausible,
                format!("virtual-ip {address} belongs to {owner}; choose an unused address"),
            );
        }
    }
    let ports = server.api.node_ports();
    let range = format!("service-node-port-range {}-{}", ports.start(), ports.end());
    if let Some(port) = CLUSTER_PORTS.iter().find(|port| ports.contains(port)) {
        findings.risk(format!("{range} has the cluster's own port {port}"));
    }
    if let Some(port) = facts.node_ports.iter().find(|port| !ports.contains(port)) {
        findings.risk(format!("{range} lacks the port {port}, which a Service has"));
    }
    if ports.len() < MIN_NODE_PORTS {
        findings.risk(format!("{range} has room for few Services"));
    }
}

/// Finds the changes after which clients can no longer connect or log in, or others can.
fn lost_clients(before: &Server, after: &Server, findings: &mut Findings) {
    let issuers = |server: &Server| match server.api.service_account_issuer.as_slice() {
        [] => vec![server.api.issuer(&server.network.cluster_domain)],
        given => given.to_vec(),
    };
    let audiences = |server: &Server| match server.api.api_audiences.as_slice() {
        [] => issuers(server),
        given => given.to_vec(),
    };
    let issuer = before.api.issuer(&before.network.cluster_domain);
    if !issuers(after).contains(&issuer) {
        findings.risk(format!("service-account-issuer lacks {issuer}, which has issued the tokens of all pods; keep it behind the new one"));
    } else if !audiences(before).iter().any(|one| audiences(after).contains(one)) {
        findings.risk(format!(
            "api-audiences lacks {}, which the tokens of all pods have",
            audiences(before).join(", ")
        ));
    }
    if let (Some(old), Some(new)) = (before.virtual_ip.virtual_ip, after.virtual_ip.virtual_ip)
        && old != new
    {
        findings.risk(format!(
            "virtual-ip changes, so the clients of {old} lose the cluster"
        ));
    }
    let (old, new) = (&before.protection, &after.protection);
    if old.oidc_issuer_url.is_some()
        && new.oidc_issuer_url.is_some()
        && (&old.oidc_issuer_url, &old.oidc_client_id) != (&new.oidc_issuer_url, &new.oidc_client_id)
    {
        findings.risk("oidc-issuer-url or oidc-client-id changes, so the users' tokens are refused");
    }
    if (old.reviewers.anonymous_auth, new.reviewers.anonymous_auth) == (Some(false), Some(true)) {
        findings.risk("anonymous-auth admits requests without credentials again");
    }
}

/// Finds what a new cluster may well do without, but a running one may rely on.
fn waivers(configured: Configured<'_>) -> Findings {
    let Server {
        api,
        protection,
        monitoring,
        ..
    } = configured.server;
    let mut findings = Findings::default();
    for plugin in &api.disable_admission_plugins {
        if Plugins::default().has(*plugin) {
            findings.risk(format!(
                "disable-admission-plugins has {plugin}, on which pods and policies rely"
            ));
        }
    }
    for part in &api.disable {
        findings.risk(format!(
            "disable has {part}; in a running cluster, use `trireme addons disable {part}`"
        ));
    }
    let is_zero = |text: &String| period(text).is_ok_and(|period| period.is_zero());
    let mut history = api
        .history
        .history_retention
        .iter()
        .chain(&api.history.history_max_size);
    let audit = protection.audit_retention;
    let is_unbounded = audit.audit_log_maxsize == Some(0)
        || audit.audit_log_maxbackup == Some(0) && audit.audit_log_maxage.unwrap_or(0) == 0;
    let admission = configured.content(protection.admission_control_config_file.as_ref());
    let admission: Value = admission
        .and_then(|text| yaml::from_slice(text.as_bytes()).ok())
        .unwrap_or_default();
    let enforces = |level: &str| {
        entries(&admission["plugins"])
            .iter()
            .any(|plugin| plugin["configuration"]["defaults"]["enforce"] == level)
    };
    for (applies, text) in [
        (api.api_faults, "api-faults is only for test clusters"),
        (
            api.kubelet_insecure_tls,
            "kubelet-insecure-tls lets any machine pose as a node",
        ),
        (
            monitoring.node_eviction_rate == 0.0,
            "node-eviction-rate is 0, so the pods of a lost node are never replaced",
        ),
        (
            history.any(is_zero),
            "history-retention or history-max-size is 0, so nothing can be undone",
        ),
        (
            is_unbounded,
            "audit-log-maxsize or audit-log-maxbackup is 0, so the audit log fills the disk",
        ),
        (
            enforces("restricted"),
            "admission-control-config-file enforces `restricted`, which refuses most pods",
        ),
        (
            protection.hardened && enforces("privileged"),
            "admission-control-config-file admits privileged pods to a hardened cluster",
        ),
    ] {
        if applies {
            findings.risk(text);
        }
    }
    findings
}
