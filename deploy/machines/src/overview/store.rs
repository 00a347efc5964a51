//! Queries the store members: directly if the store's keys are on this machine, and otherwise
//! through an API server.

use crate::access::Access;
use anyhow::Context as _;
use apiserver_server::store_health::{MemberHealth, StoreHealth};
use serde::Serialize;
use std::time::Duration;
use trireme_config::flags::Location;
use trireme_config::members::{self, KnownMember, Members};

/// Timeout for a query through an API server. The API server may itself run into up to three timeouts for
/// each unresponsive member.
const API_QUERY_TIMEOUT: Duration = Duration::from_secs(15);

#[derive(Debug, Default, Serialize)]
pub struct StoreMember {
    pub name: String,
    /// The member id, in hexadecimal.
    pub id: String,
    pub endpoint: String,
    /// Whether the member is known to make progress.
    pub healthy: bool,
    pub leads: bool,
    /// Whether the member is a learner, which doesn't count towards the quorum.
    pub learner: bool,
    /// The number of log entries that the member has yet to apply.
    pub lag: Option<u64>,
    pub bytes: Option<i64>,
    /// The etcd version that the member reports.
    pub version: String,
    /// The version of Trireme.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub release: Option<String>,
    #[serde(flatten)]
    pub place: Location,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub message: Option<String>,
    /// Whether the member wasn't queried. With an external store, the API server queries only the members
    /// that are among its configured endpoints.
    #[serde(skip)]
    pub was_skipped: bool,
}

/// Queries all store members. `known` is the saved member list.
pub async fn store(members: &Members, known: Vec<KnownMember>) -> Vec<StoreMember> {
    self::members(&with_names(members.health().await, known))
}

pub(super) async fn health(access: &Access) -> anyhow::Result<StoreHealth> {
    if let (Some(members), Some(keys)) = (access.members()?, &access.keys) {
        return Ok(with_names(members.health().await, members::known(keys)?));
    }
    let request = http::Request::get("/console/api/store").body(Vec::new())?;
    let response = tokio::time::timeout(API_QUERY_TIMEOUT, access.client.request_text(request)).await;
    let text = response.ok().context("the API server doesn't answer")??;
    serde_json::from_str(&text).context("failed to decode the API server's report on the store")
}

/// Fills in missing member names from the saved member list. The names are missing if no member responds.
fn with_names(mut health: StoreHealth, known: Vec<KnownMember>) -> StoreHealth {
    for known in known {
        let is_meant =
            |member: &&mut MemberHealth| member.name.is_empty() && member.endpoint == known.endpoint();
        if let Some(member) = health.members.iter_mut().find(is_meant) {
            member.name = known.name;
        }
    }
    health
}

/// Returns one entry per member, leaving out the endpoints of former members.
pub(super) fn members(health: &StoreHealth) -> Vec<StoreMember> {
    let has_list = health.members.iter().any(|member| member.peer.is_some());
    let current = health
        .members
        .iter()
        .filter(|member| member.peer.is_some() || !has_list);
    let mut members: Vec<StoreMember> = current.map(|member| describe(member, health)).collect();
    members.sort_by(|a, b| (&a.name, &a.id, b.healthy).cmp(&(&b.name, &b.id, a.healthy)));
    members.dedup_by(|a, b| a.id == b.id);
    members
}

fn describe(member: &MemberHealth, health: &StoreHealth) -> StoreMember {
    let machine = health
        .machines
        .iter()
        .find(|machine| member.peer.as_ref() == Some(&machine.address));
    let by_peer = member
        .peer
        .as_ref()
        .map(|peer| format!("{peer}:{}", members::CLIENT_PORT));
    StoreMember {
        name: member.name.clone(),
        id: member.id.clone(),
        endpoint: member.endpoint.clone().or(by_peer).unwrap_or_default(),
        healthy: member.healthy == Some(true),
        leads: member.leader,
        learner: member.learner,
        lag: member.lag,
        bytes: member.bytes,
        version: member.version.clone().unwrap_or_default(),
        release: machine.map(|machine| machine.release.clone()),
        place: machine.map(Location::from).unwrap_or_default(),
        message: member.error.clone(),
        was_skipped: member.healthy.is_none(),
    }
}
