//! Evaluates the members' reports.

use super::machine::Machine;
use super::probe::{Endpoint, MemberReport, Observation, addresses};
use super::topology::{StoreKind, Topology};
use crate::config::host;
use crate::store::{MIN_ROOM, own_error};
use proto::etcdserverpb::Member;
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct StoreHealth {
    /// One entry for each queried endpoint and for each member that wasn't queried, sorted by name.
    pub members: Vec<MemberHealth>,
    pub quorum: Quorum,
    /// The active alarms, such as `NOSPACE`.
    pub alarms: Vec<String>,
    /// The servers and store machines of the cluster, including dead ones.
    pub machines: Vec<Machine>,
    /// What the cluster is meant to consist of, if its servers have recorded that.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub topology: Option<Topology>,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase", tag = "state")]
pub enum Quorum {
    /// The store accepts writes, and `spare` more members may fail.
    Kept {
        spare: usize,
    },
    Lost,
    /// No member responds, or the quorum depends on members that weren't queried.
    #[default]
    Unknown,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct MemberHealth {
    /// The member ID in hexadecimal, or the endpoint's address if no member is known there.
    pub id: String,
    pub name: String,
    /// The `host:port` at which the member was queried, if it was.
    pub endpoint: Option<String>,
    /// The host of the member's peer URL. `None` for an endpoint at which no member is known.
    pub peer: Option<String>,
    /// `None` if the member wasn't queried.
    pub healthy: Option<bool>,
    pub learner: bool,
    pub leader: bool,
    pub term: Option<u64>,
    pub applied: Option<u64>,
    /// The number of committed entries that the member hasn't applied yet.
    pub lag: Option<u64>,
    pub bytes: Option<i64>,
    /// Whether the member has reached its quota or the end of its disk.
    /// It may still vote and serve small updates.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub full: bool,
    /// The etcd version that the member reports.
    pub version: Option<String>,
    /// Why the member is unhealthy or its health is unknown.
    pub error: Option<String>,
}

/// The quorum of a store with this many voters.
pub fn majority(voters: usize) -> usize {
    voters / 2 + 1
}

pub fn evaluate(observation: &Observation) -> StoreHealth {
    let newest = observation.newest();
    let listed = newest.map_or(&[][..], |report| &report.members);
    let mut members: Vec<MemberHealth> = (observation.endpoints.iter())
        .map(|endpoint| from_endpoint(endpoint, listed, observation))
        .collect();
    for member in listed {
        let other = from_member_list(member);
        if members.iter().all(|asked| asked.id != other.id) {
            members.push(other);
        }
    }
    members.sort_by(|a, b| (&a.name, &a.endpoint).cmp(&(&b.name, &b.endpoint)));
    let is_listed = |machine: &Machine| {
        members
            .iter()
            .any(|member| member.peer.as_ref() == Some(&machine.address))
    };
    let mut machines = newest.map(|report| report.machines.clone()).unwrap_or_default();
    let topology = newest.and_then(|report| report.topology);
    // A server's record follows a moment after it has given up its member, or got one.
    let may_lack_member =
        topology.is_some_and(|topology| topology.moving.is_some() || topology.store == StoreKind::External);
    machines
        .retain(|machine| !machine.member || is_listed(machine) || may_lack_member && machine.api.is_some());
    let errors = newest.into_iter().flat_map(|report| &report.status.errors);
    let alarms = errors.filter_map(|error| Some(error.split_once("alarm:")?.1.trim().to_owned()));
    StoreHealth {
        quorum: quorum(&members, observation),
        alarms: alarms.collect::<BTreeSet<_>>().into_iter().collect(),
        members,
        machines,
        topology,
    }
}

fn quorum(members: &[MemberHealth], observation: &Observation) -> Quorum {
    // In etcd, a member votes from the moment that it is added. In our store, it first has to catch up.
    let is_own_store = observation.newest().is_some_and(|report| {
        report.topology.is_some() && report.machines.iter().any(|machine| machine.member)
    });
    let is_joining =
        |member: &MemberHealth| is_own_store && member.endpoint.is_none() && member.name.is_empty();
    // Voters are counted by ID, because a member may have several endpoints.
    let voters = |wanted: fn(Option<bool>) -> bool| {
        let voters = members
            .iter()
            .filter(|member| member.peer.is_some() && !member.learner && !is_joining(member));
        let ids = voters
            .filter(|member| wanted(member.healthy))
            .map(|member| &member.id);
        ids.collect::<BTreeSet<_>>().len()
    };
    let all = voters(|_| true);
    let healthy = voters(|healthy| healthy == Some(true));
    let possibly_healthy = voters(|healthy| healthy != Some(false));
    let has_committed = |report: &MemberReport| report.has_written && observation.is_ours(report);
    match healthy.checked_sub(majority(all)) {
        Some(spare) => Quorum::Kept { spare },
        None if all == 0 || possibly_healthy >= majority(all) => Quorum::Unknown,
        // Members that didn't respond may be unreachable only from this machine.
        None if observation.reports().any(has_committed) => Quorum::Kept { spare: 0 },
        None => Quorum::Lost,
    }
}

fn from_endpoint(endpoint: &Endpoint, listed: &[Member], observation: &Observation) -> MemberHealth {
    let found = endpoint
        .report
        .as_ref()
        .map_err(ToString::to_string)
        .and_then(|report| {
            let member = listed
                .iter()
                .find(|member| member.id == report.id() && observation.is_ours(report));
            Ok((
                report,
                member.ok_or("this endpoint isn't a member of this store")?,
            ))
        });
    let (report, member) = match found {
        Ok(found) => found,
        Err(error) => {
            let is_here = |member: &&Member| addresses(member).any(|address| address == endpoint.address);
            let stranger = MemberHealth {
                id: endpoint.address.clone(),
                ..MemberHealth::default()
            };
            return MemberHealth {
                endpoint: Some(endpoint.address.clone()),
                healthy: Some(false),
                error: Some(error),
                ..listed.iter().find(is_here).map_or(stranger, from_member_list)
            };
        }
    };
    let status = &report.status;
    let leader = observation.leader();
    let lag = leader.map(|_| observation.committed.saturating_sub(status.raft_applied_index));
    let error = unhealthy_reason(report, lag.unwrap_or(0));
    MemberHealth {
        endpoint: Some(endpoint.address.clone()),
        healthy: Some(error.is_none()),
        leader: leader.is_some_and(|leader| leader.id() == member.id),
        term: Some(status.raft_term),
        applied: Some(status.raft_applied_index),
        lag,
        bytes: Some(status.db_size),
        full: is_full(report, observation),
        version: Some(status.version.clone()),
        error,
        ..from_member_list(member)
    }
}

/// A member reports the quota of the whole store, which the disks of other members may have lowered.
/// It then isn't the one to make room on.
fn is_full(report: &MemberReport, observation: &Observation) -> bool {
    let has_full_disk = |report: &MemberReport| report.headroom.is_some_and(|headroom| headroom < MIN_ROOM);
    let status = &report.status;
    let free = status.db_size_quota.saturating_sub(status.db_size_in_use);
    let is_at_quota = status.db_size_quota > 0 && u64::try_from(free).unwrap_or(0) < MIN_ROOM;
    has_full_disk(report) || is_at_quota && !observation.reports().any(has_full_disk)
}

/// Returns why a responding member is unhealthy, if it is.
fn unhealthy_reason(report: &MemberReport, lag: u64) -> Option<String> {
    let status = &report.status;
    if let Some(error) = own_error(status) {
        return Some(error.clone());
    }
    if status.leader == 0 {
        return Some("has no leader".to_owned());
    }
    if lag > 0 {
        return Some(format!("doesn't catch up: {lag} entries behind"));
    }
    if report.lacks_read() {
        return Some("doesn't complete a linearizable read".to_owned());
    }
    report.lacks_write().then(|| "doesn't commit a write".to_owned())
}

/// Describes a member from the member list alone.
fn from_member_list(member: &Member) -> MemberHealth {
    let (healthy, error) = match addresses(member).next() {
        Some(_) => (None, "unknown: it isn't among the endpoints"),
        None => (Some(false), "hasn't been started"),
    };
    MemberHealth {
        id: format!("{:x}", member.id),
        name: member.name.clone(),
        peer: Some(member.peer_ur_ls.first().map_or("", |url| host(url)).to_owned()),
        healthy,
        learner: member.is_learner,
        error: Some(error.to_owned()),
        ..MemberHealth::default()
    }
}
