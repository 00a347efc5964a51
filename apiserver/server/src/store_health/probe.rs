//! Asks all members of the store at once whether they make progress.

use super::machine::{MACHINES, Machine};
use super::verdict::{Quorum, judge};
use futures::future::{join_all, select_ok};
use proto::etcdserverpb::cluster_client::ClusterClient;
use proto::etcdserverpb::kv_client::KvClient;
use proto::etcdserverpb::maintenance_client::MaintenanceClient;
use proto::etcdserverpb::{
    DeleteRangeRequest, Member, MemberListRequest, RangeRequest, StatusRequest, StatusResponse,
};
use std::time::Duration;
use tokio::time::{sleep, timeout};
use tonic::transport::Channel;
use tonic::{Code, Status};

/// The time for each step. A new connection or a read takes about 1.5 s with round trips of 300 ms and syncs of 200 ms.
const STEP_TIMEOUT: Duration = Duration::from_secs(4);
const PAUSE: Duration = Duration::from_millis(100);
/// A key that is never written.
const ABSENT: &str = "/registry/trireme/absent";

/// What the endpoints of a store have answered.
#[derive(Debug, Default)]
pub struct Observation {
    pub(super) endpoints: Vec<Endpoint>,
    /// The index that the leader had committed before the reads began.
    pub(super) committed: u64,
    /// Whether a write succeeded. It is only tried if too few members are healthy for a quorum.
    pub(super) written: bool,
}

#[derive(Debug)]
pub(super) struct Endpoint {
    /// `host:port`.
    pub address: String,
    pub report: Result<MemberReport, String>,
}

#[derive(Debug, Default)]
pub(super) struct MemberReport {
    /// The last one, from after the read if that passed.
    pub status: StatusResponse,
    /// Whether it passed a linearizable read.
    pub has_read: bool,
    /// From its own copy, which it also has without a quorum.
    pub members: Vec<Member>,
    pub machines: Vec<Machine>,
}

impl Observation {
    pub(super) fn reports(&self) -> impl Iterator<Item = &MemberReport> {
        self.endpoints
            .iter()
            .filter_map(|endpoint| endpoint.report.as_ref().ok())
    }

    /// The answer of the member that knows most.
    pub(super) fn newest(&self) -> Option<&MemberReport> {
        self.reports()
            .max_by_key(|report| (report.has_read, report.status.raft_applied_index))
    }

    /// The leader's answer. A former one may still claim to lead in an older term.
    pub(super) fn leader(&self) -> Option<&MemberReport> {
        let leaders = self
            .reports()
            .filter(|report| report.status.leader == report.id());
        leaders.max_by_key(|report| report.status.raft_term)
    }
}

impl MemberReport {
    pub fn id(&self) -> u64 {
        self.status.header.as_ref().map_or(0, |header| header.member_id)
    }
}

/// `host:port` at which a member serves clients, once it has been started.
pub(super) fn addresses(member: &Member) -> impl Iterator<Item = &str> {
    let urls = member.client_ur_ls.iter();
    urls.map(|url| url.split_once("://").map_or(url.as_str(), |(_, rest)| rest))
}

/// Asks the `known` endpoints, and the further members that they name if `connect` gives a channel to them.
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
    let channels = || known.iter().chain(&further).map(|(_, channel)| channel);

    let committed = observation.leader().map_or(0, |leader| leader.status.raft_index);
    observation.committed = committed;
    let reported = observation.endpoints.iter_mut().zip(channels());
    let progress = reported.filter_map(|(endpoint, channel)| {
        let report = endpoint.report.as_mut().ok()?;
        Some(timeout(STEP_TIMEOUT, await_progress(channel, report, committed)))
    });
    join_all(progress).await;

    // The missing members may only be cut off from this machine. A write decides that.
    let readers = observation.endpoints.iter().zip(channels());
    let readers =
        readers.filter(|(endpoint, _)| endpoint.report.as_ref().is_ok_and(|report| report.has_read));
    let writes: Vec<_> = readers.map(|(_, channel)| Box::pin(write(channel))).collect();
    if !writes.is_empty() && judge(&observation).quorum == Quorum::Lost {
        observation.written = matches!(timeout(STEP_TIMEOUT, select_ok(writes)).await, Ok(Ok(_)));
    }
    observation
}

/// Asks for what a member can tell without the others.
async fn query_member((address, channel): &(String, Channel)) -> Endpoint {
    let query = async {
        let mut cluster = ClusterClient::new(channel.clone());
        let listing = cluster.member_list(MemberListRequest { linearizable: false });
        let (status, listed, machines) = tokio::join!(status(channel), listing, machines(channel));
        Ok::<_, Status>(MemberReport {
            status: status?,
            has_read: false,
            members: listed?.into_inner().members,
            machines: machines?,
        })
    };
    let report = match timeout(STEP_TIMEOUT, query).await {
        Ok(report) => report.map_err(|status| match status.code() {
            Code::Unavailable | Code::Unknown | Code::Cancelled
                if !status.message().starts_with("etcdserver") =>
            {
                format!("unreachable: {}", root_cause(&status))
            }
            _ => status.message().to_owned(),
        }),
        Err(_) => Err("doesn't answer".to_owned()),
    };
    Endpoint {
        address: address.clone(),
        report,
    }
}

fn root_cause(status: &Status) -> String {
    let causes = std::iter::successors(std::error::Error::source(status), |cause| cause.source());
    causes
        .last()
        .map_or_else(|| status.message().to_owned(), ToString::to_string)
}

/// Ends once the member has passed a read and applied `committed`. It goes on through an election.
async fn await_progress(channel: &Channel, report: &mut MemberReport, committed: u64) {
    loop {
        // etcd's learners refuse such reads.
        if !report.has_read && !report.status.is_learner {
            let request = RangeRequest {
                key: ABSENT.into(),
                ..RangeRequest::default()
            };
            report.has_read = KvClient::new(channel.clone()).range(request).await.is_ok();
        }
        if let Ok(status) = status(channel).await {
            report.status = status;
        }
        if (report.has_read || report.status.is_learner) && report.status.raft_applied_index >= committed {
            return;
        }
        sleep(PAUSE).await;
    }
}

async fn status(channel: &Channel) -> Result<StatusResponse, Status> {
    let mut client = MaintenanceClient::new(channel.clone());
    Ok(client.status(StatusRequest {}).await?.into_inner())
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

/// Needs a quorum's disks like any write, but changes nothing.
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
