//! The state of a cluster: store with quorum, leader and lag, API servers, leaders, nodes, certificates, the last backup.
//!
//! Each component is asked directly, so that an unreachable one is shown as such. What can't be found out stays empty.

use super::access::Access;
use super::backup;
use super::leaders::{self, Leader};
use crate::api;
use crate::founding::members::{Known, Members};
use crate::output::explain;
use crate::pki::Pki;
use k8s_openapi::api::core::v1::Node;
use kube::api::{Api, ListParams};
use proto::etcdserverpb::StatusResponse;
use serde::Serialize;
use std::path::PathBuf;
use std::time::Duration;
use tokio::time::timeout;

/// A component that doesn't answer for this long counts as down.
const ANSWER: Duration = Duration::from_secs(2);

#[derive(Debug, Default, Serialize)]
pub struct Overview {
    /// Members of the store. Empty if it can't be reached from here.
    pub store: Vec<StoreMember>,
    pub servers: Vec<Part>,
    pub leaders: Vec<Leader>,
    pub nodes: Vec<Part>,
    /// The certificates on this machine, by expiry.
    pub certificates: Vec<Certificate>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub last_backup: Option<backup::Record>,
}

#[derive(Debug, Serialize)]
pub struct StoreMember {
    pub name: String,
    pub endpoint: String,
    pub healthy: bool,
    pub leads: bool,
    /// The number of log entries that it has yet to apply.
    pub lag: u64,
    pub bytes: i64,
    pub version: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub message: Option<String>,
}

#[derive(Debug, Serialize)]
pub struct Part {
    pub name: String,
    pub healthy: bool,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub message: Option<String>,
}

#[derive(Debug, Serialize)]
pub struct Certificate {
    pub name: String,
    pub ends: String,
}

impl Overview {
    /// Asks all components. `keys` are the folders of further servers whose certificates are checked.
    pub async fn of(access: &Access, keys: &[PathBuf]) -> Self {
        let mut overview = Self {
            certificates: certificates(access.keys.iter().chain(keys)),
            ..Self::default()
        };
        if let Ok(Some(members)) = access.members() {
            overview.store = store(&members, known(access)).await;
        }
        let servers = timeout(ANSWER, access.api_servers()).await;
        for server in servers.ok().and_then(Result::ok).unwrap_or_default() {
            let said = answers(access, &server).await;
            overview.servers.push(Part::new(server, said));
        }
        if overview.servers.is_empty() {
            return overview;
        }
        overview.leaders = leaders::within(&access.client, leaders::HANDOVER).await;
        overview.nodes = nodes(&access.client).await;
        overview.last_backup = backup::last(&access.client).await.unwrap_or_default();
        overview
    }

    /// Whether the cluster is healthy.
    pub fn is_healthy(&self) -> bool {
        let mut parts = self.servers.iter().chain(&self.nodes);
        !self.servers.is_empty()
            && parts.all(|part| part.healthy)
            && self.has_working_leaders()
            && self.store.iter().all(|member| member.healthy)
    }

    /// False also if that is unknown.
    pub fn has_working_leaders(&self) -> bool {
        !self.leaders.is_empty() && self.leaders.iter().all(|leader| leader.healthy)
    }

    /// How many more members of the store may fail before it stops. `None` if it has stopped, or if its state is unknown.
    pub fn spare_members(&self) -> Option<usize> {
        let healthy = self.store.iter().filter(|member| member.healthy).count();
        healthy
            .checked_sub(self.store.len() / 2 + 1)
            .filter(|_| healthy > 0)
    }

    /// As text, one line for each component.
    pub fn lines(&self) -> Vec<String> {
        let mut lines = Vec::new();
        if !self.store.is_empty() {
            let healthy = self.store.iter().filter(|member| member.healthy).count();
            let rest = match self.spare_members() {
                None => "NO QUORUM: nothing can be written".to_owned(),
                Some(0) => "no other may fail".to_owned(),
                Some(spare) => format!("{spare} more may fail"),
            };
            lines.push(format!(
                "store: {healthy} of {} members are healthy; {rest}",
                self.store.len()
            ));
        }
        for member in &self.store {
            let said = match &member.message {
                Some(message) => message.clone(),
                None => format!(
                    "{}, {} behind, {} MB, version {}",
                    if member.leads { "leads" } else { "follows" },
                    member.lag,
                    member.bytes >> 20,
                    member.version
                ),
            };
            lines.push(format!("  {:<30} {:<22} {said}", member.name, member.endpoint));
        }
        lines.push(part_line("API servers", &self.servers));
        lines.extend(self.leaders.iter().map(Leader::to_string));
        lines.push(part_line("nodes", &self.nodes));
        if let Some(first) = self.certificates.first() {
            lines.push(format!(
                "certificates: the first one expires {} ({})",
                first.ends, first.name
            ));
        }
        lines.push(match &self.last_backup {
            Some(record) => format!("last backup: {}, {}", record.time, record.file),
            None => "last backup: none; `trireme backup save FILE` creates one".to_owned(),
        });
        lines
    }
}

impl Part {
    fn new(name: String, said: Result<(), String>) -> Self {
        Self {
            name,
            healthy: said.is_ok(),
            message: said.err(),
        }
    }
}

fn part_line(what: &str, parts: &[Part]) -> String {
    let ready = parts.iter().filter(|part| part.healthy).count();
    let mut line = format!("{what}: {ready} of {} ready", parts.len());
    for part in parts.iter().filter(|part| !part.healthy) {
        let reason = part.message.as_deref().unwrap_or("not ready");
        line.push_str(&format!("\n  {}: {reason}", part.name));
    }
    line
}

/// Asks all members of the store. `known` are the members of the last known list.
pub async fn store(members: &Members, known: Vec<Known>) -> Vec<StoreMember> {
    // Without a quorum, the member list can't be read; use the last known one.
    let listed = match timeout(ANSWER, members.list()).await {
        Ok(Ok(listed)) => listed.iter().map(Known::from).collect(),
        _ => known,
    };
    let mut found = Vec::new();
    for member in listed {
        let endpoint = member.endpoint().unwrap_or_default();
        let status = match timeout(ANSWER, members.status(&endpoint)).await {
            Ok(Ok(status)) if status.leader == 0 => Err("has no leader".to_owned()),
            Ok(Ok(status)) => Ok(status),
            Ok(Err(error)) => Err(explain(&error)),
            Err(_) => Err("doesn't answer".to_owned()),
        };
        found.push((member.name, endpoint, status));
    }
    let applied =
        |status: &Result<StatusResponse, String>| status.as_ref().map_or(0, |s| s.raft_applied_index);
    let newest = found
        .iter()
        .map(|(_, _, status)| applied(status))
        .max()
        .unwrap_or(0);
    let member = |(name, endpoint, status): (String, String, Result<StatusResponse, String>)| {
        let own_id = |status: &StatusResponse| status.header.as_ref().map(|header| header.member_id);
        let good = status.as_ref().ok();
        StoreMember {
            name,
            endpoint,
            healthy: good.is_some(),
            leads: good.is_some_and(|status| own_id(status) == Some(status.leader)),
            lag: good.map_or(0, |status| newest - status.raft_applied_index),
            bytes: good.map_or(0, |status| status.db_size),
            version: good.map_or_else(String::new, |status| status.version.clone()),
            message: status.err(),
        }
    };
    found.into_iter().map(member).collect()
}

/// The saved members of a server, or only its own if it was configured by hand.
fn known(access: &Access) -> Vec<Known> {
    let kept = access
        .keys
        .as_deref()
        .and_then(|keys| crate::founding::members::known(keys).ok());
    let kept = kept.unwrap_or_default();
    if !kept.is_empty() {
        return kept;
    }
    let known = |endpoint: &String| Known {
        name: endpoint.clone(),
        peer_urls: Vec::new(),
        client_urls: vec![format!("https://{endpoint}")],
    };
    access.stores.iter().map(known).collect()
}

async fn answers(access: &Access, server: &str) -> Result<(), String> {
    let client = access.client_of(server).map_err(|error| explain(&error))?;
    match timeout(ANSWER, api::healthy(&client)).await {
        Ok(said) => said.map_err(|error| explain(&error)),
        Err(_) => Err("doesn't answer".to_owned()),
    }
}

async fn nodes(client: &kube::Client) -> Vec<Part> {
    let nodes: Api<Node> = Api::all(client.clone());
    let listed = api::bounded(nodes.list(&ListParams::default())).await;
    let nodes = match listed {
        Ok(list) => list.items,
        Err(error) => return vec![Part::new("the list of nodes".to_owned(), Err(explain(&error)))],
    };
    let part = |node: Node| {
        let conditions = node
            .status
            .and_then(|status| status.conditions)
            .unwrap_or_default();
        let ready = conditions
            .into_iter()
            .find(|condition| condition.type_ == "Ready");
        let said = match ready {
            Some(ready) if ready.status == "True" => Ok(()),
            Some(ready) => Err(ready.message.or(ready.reason).unwrap_or(ready.status)),
            None => Err("has not reported yet".to_owned()),
        };
        Part::new(node.metadata.name.unwrap_or_default(), said)
    };
    nodes.into_iter().map(part).collect()
}

fn certificates<'a>(folders: impl Iterator<Item = &'a PathBuf>) -> Vec<Certificate> {
    let mut ends = Vec::new();
    for folder in folders {
        for end in Pki::new(folder).ends() {
            let file = folder.join(format!("{}.crt", end.name));
            ends.push((end.until, file.display().to_string()));
        }
    }
    ends.sort();
    ends.dedup();
    ends.into_iter()
        .map(|(end, name)| Certificate {
            name,
            ends: end.strftime("%Y-%m-%d").to_string(),
        })
        .collect()
}

#[cfg(test)]
mod tests {
    use super::{Leader, Overview, Part, StoreMember};

    fn store(healthy: usize, all: usize) -> Overview {
        let member = |number| StoreMember {
            name: format!("m{number}"),
            endpoint: String::new(),
            healthy: number < healthy,
            leads: false,
            lag: 0,
            bytes: 0,
            version: String::new(),
            message: None,
        };
        Overview {
            store: (0..all).map(member).collect(),
            ..Overview::default()
        }
    }

    #[test]
    fn a_quorum_is_more_than_half() {
        let spare = |healthy, all| store(healthy, all).spare_members();
        assert_eq!([spare(3, 3), spare(2, 3), spare(1, 3)], [Some(1), Some(0), None]);
        assert_eq!([spare(5, 5), spare(3, 5), spare(2, 5)], [Some(2), Some(0), None]);
        assert_eq!([spare(1, 1), spare(0, 1), spare(2, 4)], [Some(0), None, None]);
        assert!(store(1, 3).lines()[0].contains("NO QUORUM"));
    }

    #[test]
    fn a_cluster_without_working_leaders_is_not_healthy() {
        let mut overview = store(1, 1);
        overview.servers.push(Part::new("a".to_owned(), Ok(())));
        assert!(!overview.is_healthy());
        for healthy in [false, true] {
            overview.leaders = vec![Leader {
                of: "scheduler",
                holder: Some("a".to_owned()),
                healthy,
                message: None,
            }];
            assert_eq!(overview.is_healthy(), healthy);
        }
    }
}
