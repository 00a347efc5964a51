//! Endpoints that a member serves from its own state: versions, the status of Raft, and metrics.

use super::{plain, respond};
use crate::metrics::Snapshot;
use crate::services::{self, ETCD_VERSION, STORAGE_VERSION, Shared};
use http::{Response, StatusCode};
use kvstore_core::{MemberId, Meta, ReadError, alarms, range};
use proto::etcdserverpb::RangeRequest;
use serde_json::json;
use std::error::Error;
use tonic::body::Body;

/// The cluster's version (`3.6`); `None` until the first log entry has been applied.
fn cluster_version(shared: &Shared) -> Option<&'static str> {
    (shared.store.applied.get() > 0).then(services::cluster_version)
}

pub fn version(shared: &Shared) -> Response<Body> {
    let cluster = match cluster_version(shared) {
        Some(minor) => format!("{minor}.0"),
        None => "not_decided".to_owned(),
    };
    // Keep etcd's order of fields, because some scripts read the output without a JSON parser.
    let body = format!(
        r#"{{"etcdserver":"{ETCD_VERSION}","etcdcluster":"{cluster}","storage":"{STORAGE_VERSION}"}}"#
    );
    respond("application/json", body)
}

/// Serves etcd's `/debug/vars`, without the variables of the Go runtime.
pub fn variables(shared: &Shared) -> Response<Body> {
    let view = shared.consensus.view();
    let leader = shared.consensus.connected_leader();
    let state = match (view.is_leader, leader) {
        (true, _) => "StateLeader",
        (false, Some(_)) => "StateFollower",
        (false, None) => "StateCandidate",
    };
    let status = json!({
        "id": shared.consensus.id.to_string(),
        "term": view.term,
        "commit": view.committed_index,
        "lead": leader.unwrap_or_default().to_string(),
        "raftState": state,
        "applied": shared.store.applied.get(),
    });
    let body = format!("{{\n\"raft.status\": {status}\n}}\n");
    respond("application/json; charset=utf-8", body)
}

pub fn metrics(shared: &Shared) -> Response<Body> {
    let metrics = &shared.store.metrics;
    let text = metrics
        .scrapes
        .count::<_, Box<dyn Error>>(|| Ok(metrics.text(&snapshot(shared)?)?));
    match text {
        Ok(text) => respond("text/plain; version=0.0.4; charset=utf-8", text),
        Err(error) => plain(StatusCode::INTERNAL_SERVER_ERROR, format!("{error}\n")),
    }
}

fn snapshot(shared: &Shared) -> Result<Snapshot, ReadError> {
    let consensus = &shared.consensus;
    let leader = consensus.view();
    let open_reads = shared.store.open_views();
    let view = shared.store.view();
    let meta = Meta::read(&*view)?;
    let every_key = RangeRequest {
        key: vec![0].into(),
        range_end: vec![0].into(),
        count_only: true,
        ..RangeRequest::default()
    };
    let raised = alarms(&*view)?;
    let maintenance = &shared.store.maintenance;
    let engine = shared.store.engine();
    let hub = shared.store.hub.sizes();
    Ok(Snapshot {
        member_id: consensus.id,
        server_version: ETCD_VERSION,
        cluster_version: cluster_version(shared),
        has_leader: consensus.connected_leader().is_some(),
        is_leader: leader.is_leader,
        is_learner: consensus.is_learner(consensus.id),
        committed_index: leader.committed_index,
        applied_index: shared.store.applied.get(),
        db_size: maintenance.file_bytes(&**engine),
        db_size_in_use: maintenance.in_use(),
        quota: shared.quota.limit(),
        // This range request is always valid, so the count falls back to 0 only after a read error.
        keys: range(&*view, &every_key).map_or(0, |all| all.count),
        revision: meta.revision,
        compact_revision: meta.compacted,
        open_reads,
        watchers: hub.watchers,
        watch_streams: hub.streams,
        slow_watchers: hub.behind,
        pending_messages: hub.pending,
        auth_revision: shared.store.auth.revision(),
        descriptors: descriptors(),
        alarms: raised
            .iter()
            .map(|alarm| (MemberId(alarm.member_id), alarm.alarm().as_str_name()))
            .collect(),
        members: consensus.members().into_keys().collect(),
        peers: consensus.peers_heard(),
    })
}

/// The number of open file descriptors of this process, and their limit; 0 if `/proc` can't be read.
fn descriptors() -> (u64, u64) {
    let open = std::fs::read_dir("/proc/self/fd").map_or(0, |open| open.count() as u64);
    let limits = std::fs::read_to_string("/proc/self/limits").unwrap_or_default();
    let limit = limits.lines().find_map(|line| {
        let soft = line.strip_prefix("Max open files")?.split_whitespace().next()?;
        soft.parse().ok()
    });
    (open, limit.unwrap_or(0))
}
