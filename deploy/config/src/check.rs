//! The check that settings pass before they are stored.
//!
//! A process never runs it when it starts, and only findings that a change adds count. So a value that a
//! cluster already has neither stops a machine nor blocks another change.

mod node;
mod server;

pub use node::{NodeFacts, for_all_nodes, for_node};
pub use server::{ClusterFacts, Configured, for_server};

use crate::flags::{Agent, Server};
use crate::settings::{Range, TABLE, entries};
use serde::Serialize;
use std::path::Path;
use trireme_host::output::printable;

/// A mistake in `nodes` may have a finding for each node.
const MAX_SHOWN: usize = 20;

/// How sure it is that a value is a mistake.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Severity {
    /// A new cluster may be meant to have it, but it can harm a running one.
    Risky,
    /// It can't be meant.
    Implausible,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Finding {
    pub severity: Severity,
    /// It has the key and the values, so another wrong value is another finding.
    pub text: String,
}

#[derive(Debug, Clone, Default)]
pub struct Findings(pub Vec<Finding>);

#[derive(Debug, thiserror::Error)]
#[error("these settings are refused, and nothing was changed:\n  {}", .0.join("\n  "))]
pub struct Refused(Vec<String>);

/// Checks the server that `init` or `join` is about to save on this machine.
pub fn own_server(before: Option<&Server>, after: &Server) -> Result<(), Refused> {
    let read = &|path: &Path| trireme_host::files::read(path).ok();
    let configured = |server| Configured { server, read };
    for_server(
        before.map(configured),
        configured(after),
        &ClusterFacts::default(),
    )
    .refuse(Severity::Implausible)
}

/// Checks the agent that `init` or `join` is about to save on this machine, and that it can start here.
pub fn own_agent(before: Option<&Agent>, after: &Agent) -> anyhow::Result<()> {
    let findings = for_node(
        before.map(|agent| (agent, None)),
        (after, None),
        &NodeFacts::default(),
    );
    findings.refuse(Severity::Implausible)?;
    crate::configuration::check_agent(after)
}

/// Like [`own_agent`], for a machine that joins with the cluster's file. The cluster may have long had its
/// values, and gives the node its present ones anyway. So findings are only warnings.
pub fn joining_agent(agent: &Agent) -> anyhow::Result<()> {
    for_node(None, (agent, None), &NodeFacts::default()).warn();
    crate::configuration::check_agent(agent)
}

impl Findings {
    pub fn add(&mut self, severity: Severity, text: impl Into<String>) {
        let text = text.into();
        self.0.push(Finding { severity, text });
    }

    pub fn risk(&mut self, text: impl Into<String>) {
        self.add(Severity::Risky, text);
    }

    /// Adds the findings about a `subject`, such as `node w1`.
    pub fn include(&mut self, subject: &str, findings: Self) {
        for Finding { severity, text } in findings.0 {
            self.add(severity, format!("{subject}: {text}"));
        }
    }

    #[must_use]
    pub fn without(mut self, known: &Self) -> Self {
        self.0.retain(|finding| !known.0.contains(finding));
        self
    }

    /// Fails if a finding has at least this severity. Otherwise it prints the findings as warnings.
    pub fn refuse(&self, least: Severity) -> Result<(), Refused> {
        let refused = self.lines(least);
        if !refused.is_empty() {
            return Err(Refused(refused));
        }
        self.warn();
        Ok(())
    }

    pub fn warn(&self) {
        for line in self.lines(Severity::Risky) {
            eprintln!("warning: {line}");
        }
    }

    fn lines(&self, least: Severity) -> Vec<String> {
        let found = self.0.iter().filter(|finding| finding.severity >= least);
        let mut lines: Vec<_> = found.map(|finding| printable(&finding.text)).collect();
        if lines.len() > MAX_SHOWN {
            let more = lines.split_off(MAX_SHOWN).len();
            lines.push(format!("and {more} more"));
        }
        lines
    }

    /// Finds the values of a server or an agent that are outside of their ranges, or with which it can't start.
    fn from_values(flags: &impl Serialize, checks: impl IntoIterator<Item = anyhow::Result<()>>) -> Self {
        let mut findings = Self::default();
        let values = serde_json::to_value(flags).unwrap_or_else(|error| {
            findings.add(Severity::Implausible, error.to_string());
            serde_json::Value::Null
        });
        for setting in TABLE {
            let severity = match setting.range {
                Range::Usually(_) => Severity::Risky,
                _ => Severity::Implausible,
            };
            for entry in entries(&values[setting.key]) {
                let text = entry.as_str().map_or_else(|| entry.to_string(), str::to_owned);
                if !setting.range.contains(&text) {
                    findings.add(
                        severity,
                        format!("{} is `{text}`; expected {}", setting.key, setting.range),
                    );
                }
            }
        }
        for error in checks.into_iter().filter_map(Result::err) {
            findings.add(Severity::Implausible, format!("{error:#}"));
        }
        findings
    }
}
