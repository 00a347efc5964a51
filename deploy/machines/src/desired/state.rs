//! The desired state, what machines report about it, and the rules by which it changes.

use super::settings::{Settings, Values};
use k8s_openapi::api::core::v1::Node;
use kube::ResourceExt as _;
use serde::{Deserialize, Serialize};
use serde_json::Value;
use std::collections::BTreeMap;
use trireme_config::settings::{Restored, Setting, entries};

/// A failure undoes a change only within this many seconds.
/// A server that was off for longer must not take settings away that the others have long been running with.
const UNDO_SECONDS: i64 = 3600;

/// The annotation of a Node with its machine's report.
pub const REPORT: &str = "trireme.io/machine";

/// Returns the report of a node's machine. Kubelets write none.
pub fn report_of(node: &Node) -> Option<Report> {
    serde_json::from_str(node.annotations().get(REPORT)?).ok()
}

/// Returns the address of the machine that has last reported as this node.
pub fn reporting_address(node: &Node) -> Option<String> {
    report_of(node).map(|report| report.address)
}

/// The record in the store.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct State {
    /// Grows with each change. The first one is 1.
    pub revision: u64,
    /// The last revision that `trireme apply` has written. It replaces the edits on single machines.
    pub enforced: u64,
    pub servers: Settings,
    /// The servers' settings to return to if these don't work.
    pub fallback: Settings,
    /// When the servers' settings changed, in seconds since the Unix epoch.
    pub changed_at: i64,
    /// The failure for which this revision has returned to earlier settings.
    pub undone: Option<Failure>,
    pub nodes: NodeSettings,
}

/// The part of the state that nodes may read. A key that it doesn't name is left to each node.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct NodeSettings {
    /// The revision that last concerned nodes, or 0 if none has.
    pub revision: u64,
    pub all: Values,
    /// Further values by the name of a node.
    pub machines: BTreeMap<String, Values>,
}

impl NodeSettings {
    pub fn for_node(&self, node: &str) -> Values {
        fn texts(value: &Value) -> Vec<&str> {
            entries(value).iter().filter_map(Value::as_str).collect()
        }
        let mut values = self.all.clone();
        for (key, own) in self.machines.get(node).into_iter().flatten() {
            let merged = Setting::named(key).zip(self.all.get(key));
            let merged = merged.and_then(|(setting, common)| setting.merge(&texts(common), &texts(own)));
            values.insert(key.clone(), merged.map_or_else(|| own.clone(), Value::from));
        }
        values
    }
}

/// Why a machine doesn't run with a revision.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Failure {
    pub revision: u64,
    pub machine: String,
    pub reason: String,
}

/// How a machine has carried out an order to upgrade.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Outcome {
    pub order: i64,
    pub failure: Option<String>,
    /// The machine whose failure has kept this one from trying.
    pub stopped_by: Option<String>,
}

/// What a server or an agent says about itself.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct Report {
    /// Chosen at random when the machine first runs. Unlike its name, no other machine gets it.
    pub id: String,
    pub address: String,
    pub release: String,
    /// The revision that the machine has taken over.
    pub revision: u64,
    /// The keys and files in which it differs from that revision.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub drift: Vec<String>,
    /// Why it doesn't take the next revision yet.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub waiting: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub failure: Option<Failure>,
    /// The last revision that an agent has checked for harm. Servers check none.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub checked: Option<u64>,
    /// How a worker has carried out the last order to upgrade.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub upgrade: Option<Outcome>,
    /// What a server runs with.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub running: Option<Settings>,
}

/// A server of the cluster. It has no report until it has written one with its present release.
#[derive(Debug, Clone)]
pub struct Reporter {
    pub name: String,
    pub address: String,
    pub release: String,
    pub report: Option<Report>,
}

impl State {
    /// Returns the first revision, which has the settings of the server that stores it.
    pub fn first(servers: Settings) -> Self {
        Self {
            revision: 1,
            fallback: servers.clone(),
            servers,
            ..Self::default()
        }
    }

    /// Returns the state of a restored copy whose server has these settings.
    /// No machine gets from it what would reach the original.
    #[must_use]
    pub fn for_copy(&self, servers: Settings) -> Self {
        let revision = self.revision + 1;
        let mut nodes = self.nodes.clone();
        for values in nodes.machines.values_mut().chain([&mut nodes.all]) {
            values.retain(|key, _| {
                Setting::named(key).is_some_and(|setting| setting.copy != Restored::Dropped)
            });
        }
        nodes.machines.retain(|_, values| !values.is_empty());
        if nodes != self.nodes {
            nodes.revision = revision;
        }
        Self {
            revision,
            nodes,
            enforced: self.enforced,
            ..Self::first(servers)
        }
    }

    /// Returns the next revision. The present settings become the fallback only if a server has
    /// started with them.
    pub fn next(&self, settings: Settings, servers: &[Reporter], now: i64) -> Self {
        let mut next = Self {
            revision: self.revision + 1,
            undone: None,
            ..self.clone()
        };
        if settings != self.servers {
            let mut reports = servers.iter().filter_map(|server| server.report.as_ref());
            if reports.any(|report| report.revision == self.revision) {
                next.fallback = self.servers.clone();
            }
            (next.servers, next.changed_at) = (settings, now);
        }
        next
    }

    /// Returns the revision that undoes this one, if the failure calls for it.
    pub fn undo(&self, failure: &Failure, now: i64) -> Option<Self> {
        let is_recent = now - self.changed_at <= UNDO_SECONDS;
        (failure.revision == self.revision && is_recent && self.servers != self.fallback).then(|| Self {
            revision: self.revision + 1,
            servers: self.fallback.clone(),
            undone: Some(failure.clone()),
            ..self.clone()
        })
    }

    /// Returns the revision that adopts `running`, if all servers have been edited to run with it.
    pub fn adopt(&self, running: &Settings, servers: &[Reporter]) -> Option<Self> {
        let agrees = |server: &Reporter| {
            let report = server.report.as_ref();
            report.is_some_and(|report| {
                report.revision == self.revision && report.running.as_ref() == Some(running)
            })
        };
        (*running != self.servers && !servers.is_empty() && servers.iter().all(agrees)).then(|| Self {
            revision: self.revision + 1,
            servers: running.clone(),
            fallback: running.clone(),
            undone: None,
            ..self.clone()
        })
    }
}
