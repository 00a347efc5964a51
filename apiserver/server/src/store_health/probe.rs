//! Queries all members of the store concurrently and checks whether they make progress.
//!
//! A member that reports its status may still have a hung disk, so the verdict comes from an attempt: it must
//! read and commit.

use super::machine::{MACHINES, Machine};
use super::topology::{TOPOLOGY, Topology};
use crate::store::own_error;
use futures::TryFutureExt as _;
use futures::future::join_all;
use proto::etcdserverpb::cluster_client::ClusterClient;
use proto::etcdserverpb::kv_client::KvClient;
use proto::etcdserverpb::maintenance_client::MaintenanceClient;
use proto::etcdserverpb::{
    DeleteRangeRequest, Member, MemberListRequest, RangeRequest, StatusRequest, StatusResponse,
};
use std::time::Duration;
use tokio::time::{sleep, timeout};
use tonic::transport::Channel;
use tonic::{Code, Response, Status};

/// The timeout of each step in querying a member. A new connection or a read takes about 1.5 s with round
/// trips of 300 ms and syncs of 200 ms.
const STEP_TIMEOUT: Duration = Duration::from_secs(4);
/// The timeout for asking a member why it has made no progress.
const REASON_TIMEOUT: Duration = Duration::from_secs(1);
const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// The gRPC metadata of a status in which a member reports its headroom.
const HEADROOM_HEADER: &str = "trireme-headroom";
/// A key that is never written.
const ABSENT: &str = "/registry/trireme/absent";

/// The raw results of querying all endpoints of a store.
#[derive(Debug, Default)]
pub struct Observation {
    pub(super) endpoints: Vec<Endpoint>,
    /// The index that the leader had committed before the reads began.
    pub(super) committed: u64,
}

#[derive(Debug)]
pub(super) struct Endpoint {
    /// The endpoint's `host:port`.
    pub address: String,
    pub report: Result<MemberReport, ProbeError>,
}

/// Why an endpoint gave no report.
#[derive(Debug, thiserror::Error)]
pub(super) enum ProbeError {
    #[error("doesn't answer")]
    Timeout,
    #[error("unreachable: {}", root_cause(.0))]
    Unreachable(Status),
    #[error("{}", .0.message())]
    Refused(Status),
    /// The member named its own fault in its status.
    #[error("{message}")]
    Reported { message: String },
}

#[derive(Debug, Default)]
pub(super) struct MemberReport {
    /// The member's latest status, read after the linearizable read if that succeeded.
    pub status: StatusResponse,
    /// By how many bytes the member's own disk lets the store grow. etcd doesn't report it.
    pub headroom: Option<u64>,
    /// Whether a linearizable read succeeded.
    pub has_read: bool,
    /// Whether a write through this member was committed.
    pub has_written: bool,
    /// The members and machines in the member's local state, which is readable without a quorum.
    pub members: Vec<Member>,
    pub machines: Vec<Machine>,
    pub topology: Option<Topology>,
}

impl Observation {
    pub(super) fn reports(&self) -> impl Iterator<Item = &MemberReport> {
        self.endpoints
            .iter()
            .filter_map(|endpoint| endpoint.report.as_ref().ok())
    }

    /// Returns the report of the most up-to-date member.
    pub(super) fn newest(&self) -> Option<&MemberReport> {
        self.reports()
            .max_by_key(|report| (report.has_read, report.status.raft_applied_index))
    }

    /// Whether the report comes from the store that is being judged.
    pub(super) fn is_ours(&self, report: &MemberReport) -> bool {
        self.newest()
            .is_some_and(|newest| newest.cluster() == report.cluster())
    }

    /// Returns the report of the leader with the highest term.
    /// A deposed leader may still report itself as the leader of an older term.
    pub(super) fn leader(&self) -> Option<&MemberReport> {
        let leaders = self
            .reports()
            .filter(|report| report.status.leader == report.id());
        leaders.max_by_key(|report| report.status.raft_term)
    }
}

impl MemberReport {
    pub fn cluster(&self) -> u64 {
        self.status.header.as_ref().map_or(0, |header| header.cluster_id)
    }

    /// Whether a read is still to be tried. etcd's learners reject linearizable reads.
    pub fn lacks_read(&self) -> bool {
        !self.has_read && !self.status.is_learner
    }

    /// Likewise for a write. Stores without a cluster ID support no write that changes nothing.
    pub fn lacks_write(&self) -> bool {
        !self.has_written && !self.status.is_learner && self.cluster() != 0
    }

    pub fn id(&self) -> u64 {
        self.status.header.as_ref().map_or(0, |header| header.member_id)
    }
}

/// Returns a member's client addresses as `host:port`. There are none before its first start.
pub(super) fn addresses(member: &Member) -> impl Iterator<Item = &str> {
    let urls = member.client_ur_ls.iter();
    urls.map(|url| url.split_once("://").map_or(url.as_str(), |(_, rest)| rest))
}

/// Queries the `known` endpoints, and any other listed member for which `connect` returns a channel.
pub async fn observe(
    known: Vec<(String, Channel)>,
    connect: impl Fn(&str) -> Option<Channel>,
) -> Observation {
    let mut observation = Observation {
        endpoints: join_all(known.iter().map(query_member)).await,
        ..Observation::default()
    };
    let listed = observation
        .newest()
        .into_iter()
        .flat_map(|report| &report.members);
    let further: Vec<(String, Channel)> = listed
        .filter_map(|member| addresses(member).next())
        .filter(|address| known.iter().all(|(asked, _)| asked != address))
        .filter_map(|address| Some((address.to_owned(), connect(address)?)))
        .collect();
    observation
        .endpoints
        .extend(join_all(further.iter().map(query_member)).await);
    let channels = known.iter().chain(&further).map(|(_, channel)| channel);

    let committed = observation.leader().map_or(0, |leader| leader.status.raft_index);
    observation.committed = committed;
    let reported = observation.endpoints.iter_mut().zip(channels);
    let progress = reported.filter_map(|(endpoint, channel)| {
        let report = endpoint.report.as_mut().ok()?;
        Some(try_member(channel, report, committed))
    });
    join_all(progress).await;
    observation
}

/// Queries a member's status and local state, which need no quorum.
async fn query_member((address, channel): &(String, Channel)) -> Endpoint {
    let mut complaint = None;
    let query = async {
        match local_report(channel, &mut complaint).await {
            // An idle connection may have died when the member restarted.
            // Only a new one tells whether it is reachable.
            Err(status) if was_disconnected(&status) => local_report(channel, &mut complaint).await,
            report => report,
        }
    };
    let queried = timeout(STEP_TIMEOUT, query).await;
    let report = match queried {
        Ok(report) => report.map_err(|status| match status.code() {
            Code::Internal if std::error::Error::source(&status).is_some() => ProbeError::Unreachable(status),
            Code::Unavailable | Code::Unknown | Code::Cancelled
                if !status.message().starts_with("etcdserver") =>
            {
                ProbeError::Unreachable(status)
            }
            _ => ProbeError::Refused(status),
        }),
        Err(_) => Err(ProbeError::Timeout),
    };
    Endpoint {
        address: address.clone(),
        report: report.map_err(|error| complaint.map_or(error, |message| ProbeError::Reported { message })),
    }
}

/// A member whose disk hangs may give its status, but nothing that it would have to read.
/// So what it says about itself is put into `complaint` at once.
async fn local_report(channel: &Channel, complaint: &mut Option<String>) -> Result<MemberReport, Status> {
    let mut cluster = ClusterClient::new(channel.clone());
    let listing = cluster.member_list(MemberListRequest { linearizable: false });
    let asking = status(channel).inspect_ok(|status| *complaint = own_error(status.get_ref()).cloned());
    let (status, listed, machines, topology) =
        tokio::join!(asking, listing, machines(channel), topology(channel));
    let (metadata, status, _) = status?.into_parts();
    let headroom = metadata.get(HEADROOM_HEADER);
    Ok(MemberReport {
        status,
        headroom: headroom.and_then(|value| value.to_str().ok()?.parse().ok()),
        has_read: false,
        has_written: false,
        members: listed?.into_inner().members,
        machines: machines?,
        topology: topology?,
    })
}

/// Whether the transport failed after the connection had been established.
fn was_disconnected(status: &Status) -> bool {
    let mut causes = std::iter::successors(std::error::Error::source(status), |cause| cause.source());
    causes.next().is_some() && !causes.any(|cause| cause.is::<tonic::ConnectError>())
}

fn root_cause(status: &Status) -> String {
    let causes = std::iter::successors(std::error::Error::source(status), |cause| cause.source());
    causes
        .last()
        .map_or_else(|| status.message().to_owned(), ToString::to_string)
}

/// Tries a read and a write through a member. If that fails, its status may by then say why.
async fn try_member(channel: &Channel, report: &mut MemberReport, committed: u64) {
    let tried = timeout(STEP_TIMEOUT, await_progress(channel, report, committed)).await;
    if tried.is_err()
        && let Ok(Ok(status)) = timeout(REASON_TIMEOUT, status(channel)).await
    {
        report.status = status.into_inner();
    }
}

/// Waits until the member has served a linearizable read and a write, and applied `committed`.
/// Errors are retried, for example during an election.
async fn await_progress(channel: &Channel, report: &mut MemberReport, committed: u64) {
    loop {
        let lacks_read = report.lacks_read();
        let lacks_write = report.lacks_write();
        tokio::join!(
            async { report.has_read |= lacks_read && read(channel).await.is_ok() },
            async { report.has_written |= lacks_write && write(channel).await.is_ok() },
        );
        if let Ok(status) = status(channel).await {
            report.status = status.into_inner();
        }
        if !report.lacks_read() && !report.lacks_write() && report.status.raft_applied_index >= committed {
            return;
        }
        sleep(POLL_INTERVAL).await;
    }
}

async fn read(channel: &Channel) -> Result<(), Status> {
    let request = RangeRequest {
        key: ABSENT.into(),
        ..RangeRequest::default()
    };
    KvClient::new(channel.clone()).range(request).await.map(drop)
}

async fn status(channel: &Channel) -> Result<Response<StatusResponse>, Status> {
    MaintenanceClient::new(channel.clone())
        .status(StatusRequest {})
        .await
}

async fn machines(channel: &Channel) -> Result<Vec<Machine>, Status> {
    let request = RangeRequest {
        key: MACHINES.into(),
        range_end: format!("{}0", MACHINES.trim_end_matches('/')).into(),
        serializable: true,
        ..RangeRequest::default()
    };
    let found = KvClient::new(channel.clone()).range(request).await?.into_inner();
    let records = found
        .kvs
        .iter()
        .filter_map(|kv| serde_json::from_slice(&kv.value).ok());
    Ok(records.collect())
}

async fn topology(channel: &Channel) -> Result<Option<Topology>, Status> {
    let request = RangeRequest {
        key: TOPOLOGY.into(),
        serializable: true,
        ..RangeRequest::default()
    };
    let found = KvClient::new(channel.clone()).range(request).await?.into_inner();
    Ok(found
        .kvs
        .first()
        .and_then(|kv| serde_json::from_slice(&kv.value).ok()))
}

/// Makes a write that needs a quorum to commit, but changes nothing.
async fn write(channel: &Channel) -> Result<(), Status> {
    let request = DeleteRangeRequest {
        key: ABSENT.into(),
        ..DeleteRangeRequest::default()
    };
    KvClient::new(channel.clone())
        .delete_range(request)
        .await
        .map(drop)
}
