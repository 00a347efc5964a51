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
const PATIENCE: Duration = Duration::from_secs(4);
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
    pub answer: Result<Answer, String>,
}

#[derive(Debug, Default)]
pub(super) struct Answer {
    /// The last one, from after the read if that passed.
    pub status: StatusResponse,
    /// Whether it passed a linearizable read.
    pub has_read: bool,
    /// From its own copy, which it also has without a quorum.
    pub members: Vec<Member>,
    pub machines: Vec<Machine>,
}

impl Observation {
    pub(super) fn answers(&self) -> impl Iterator<Item = &Answer> {
        self.endpoints
            .iter()
            .filter_map(|endpoint| endpoint.answer.as_ref().ok())
    }

    /// The answer of the member that knows most.
    pub(super) fn newest(&self) -> Option<&Answer> {
        self.answers()
            .max_by_key(|answer| (answer.has_read, answer.status.raft_applied_index))
    }

    /// The leader's answer. A former one may still claim to lead in an older term.
    pub(super) fn leader(&self) -> Option<&Answer> {
        let leaders = self
            .answers()
            .filter(|answer| answer.status.leader == answer.id());
        leaders.max_by_key(|answer| answer.status.raft_term)
    }
}

impl Answer {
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
        endpoints: join_all(known.iter().map(greet)).await,
        ..Observation::default()
    };
    let listed = observation
        .newest()
        .into_iter()
        .flat_map(|answer| &answer.members);
    let further: Vec<(String, Channel)> = listed
        .filter_map(|member| addresses(member).next())
        .filter(|address| known.iter().all(|(asked, _)| asked != address))
        .filter_map(|address| Some((address.to_owned(), connect(address)?)))
        .collect();
    observation
        .endpoints
        .extend(join_all(further.iter().map(greet)).await);
    let channels = || known.iter().chain(&further).map(|(_, channel)| channel);

    let committed = observation.leader().map_or(0, |leader| leader.status.raft_index);
    observation.committed = committed;
    let answered = observation.endpoints.iter_mut().zip(channels());
    let following = answered.filter_map(|(endpoint, channel)| {
        let answer = endpoint.answer.as_mut().ok()?;
        Some(timeout(PATIENCE, follow(channel, answer, committed)))
    });
    join_all(following).await;

    // The missing members may only be cut off from this machine. A write decides that.
    let readers = observation.endpoints.iter().zip(channels());
    let readers =
        readers.filter(|(endpoint, _)| endpoint.answer.as_ref().is_ok_and(|answer| answer.has_read));
    let writes: Vec<_> = readers.map(|(_, channel)| Box::pin(write(channel))).collect();
    if !writes.is_empty() && judge(&observation).quorum == Quorum::Lost {
        observation.written = matches!(timeout(PATIENCE, select_ok(writes)).await, Ok(Ok(_)));
    }
    observation
}

/// Asks for what a member can tell without the others.
async fn greet((address, channel): &(String, Channel)) -> Endpoint {
    let asking = async {
        let mut cluster = ClusterClient::new(channel.clone());
        let listing = cluster.member_list(MemberListRequest { linearizable: false });
        let (status, listed, machines) = tokio::join!(status(channel), listing, machines(channel));
        Ok::<_, Status>(Answer {
            status: status?,
            has_read: false,
            members: listed?.into_inner().members,
            machines: machines?,
        })
    };
    let answer = match timeout(PATIENCE, asking).await {
        Ok(answer) => answer.map_err(|status| match status.code() {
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
        answer,
    }
}

fn root_cause(status: &Status) -> String {
    let causes = std::iter::successors(std::error::Error::source(status), |cause| cause.source());
    causes
        .last()
        .map_or_else(|| status.message().to_owned(), ToString::to_string)
}

/// Ends once the member has passed a read and applied `committed`. It goes on through an election.
async fn follow(channel: &Channel, answer: &mut Answer, committed: u64) {
    loop {
        // etcd's learners refuse such reads.
        if !answer.has_read && !answer.status.is_learner {
            let request = RangeRequest {
                key: ABSENT.into(),
                ..RangeRequest::default()
            };
            answer.has_read = KvClient::new(channel.clone()).range(request).await.is_ok();
        }
        if let Ok(status) = status(channel).await {
            answer.status = status;
        }
        if (answer.has_read || answer.status.is_learner) && answer.status.raft_applied_index >= committed {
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
