//! Finds out how far the logs of a cluster's members reach, which needs no quorum. By Raft's rule for elections,
//! the log that ends with the latest term and index has every acknowledged write that any of the others has.

pub use crate::election::LogEnd;

use crate::config::{ClusterPeer, DataDir, MemberConfig};
use crate::identity::{is_unattached, load_identity};
use crate::membership::newest_membership;
use crate::peers::Peers;
use crate::recovered::RecoveryError;
use futures::future::join_all;
use kvstore_core::{ClusterId, recovered_at};
use kvstore_storage::layout::LOG_DIR;
use kvstore_storage::{Depth, Engine, RaftLog, holds_store, log_files};
use proto::raftpb::{DescribeRequest, DescribeResponse, Member, VoteRequest};
use std::collections::BTreeSet;
use std::path::Path;
use std::time::{Duration, SystemTime};
use support::Env;
use tokio::time::timeout;

/// How long a member may take for each response.
const TIMEOUT: Duration = Duration::from_secs(5);

/// The data of one member.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Holding {
    pub cluster: ClusterId,
    /// Higher for a later recovery; 0 for a cluster that doesn't come from one.
    pub recovered_at: i64,
    /// `None` if the member doesn't tell, as while it starts.
    pub log_end: Option<LogEnd>,
    /// The cluster that this member has recovered, and the end of the log that it had then.
    pub predecessor: Option<(ClusterId, LogEnd)>,
    /// The members that it knows, including itself.
    pub members: Vec<ClusterPeer>,
}

/// What was found at a member's address.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Answer {
    Holds(Holding),
    /// A member runs there, but has taken part in no cluster.
    Empty,
    Silent,
}

/// The data directory of a member that isn't running.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Stopped {
    pub holding: Holding,
    /// When the log was last written, by this machine's clock.
    pub last_write: Option<SystemTime>,
}

/// Reads the data directory of a stopped member without changing it.
///
/// # Errors
/// When the member is running, has never had data, or is damaged.
pub fn read_stopped(config: &MemberConfig) -> Result<Stopped, RecoveryError> {
    match &config.data_dir {
        DataDir::Directory(path, _) if !holds_store(path) => Err(RecoveryError::Empty),
        DataDir::Directory(path, backend) => {
            let (_lock, contents) = backend.verify(path, config.log_dir.as_deref(), Depth::Bounded)?;
            let contents = contents.ok_or(RecoveryError::Empty)?;
            Ok(Stopped {
                holding: holding_of(&*contents.engine, contents.log.as_ref())?,
                last_write: last_write(config.log_dir.as_deref().unwrap_or(&path.join(LOG_DIR))),
            })
        }
        #[cfg(feature = "simulation")]
        DataDir::Simulated(disk, latency) => {
            let engine: std::sync::Arc<dyn Engine> = std::sync::Arc::new(disk.open(*latency));
            Ok(Stopped {
                holding: holding_of(&*engine, Some(&RaftLog::open(&engine)?))?,
                last_write: None,
            })
        }
    }
}

/// Asks `members`, and then all further members that those of `cluster` know: a survivor that is behind may not
/// have heard of the one that is ahead. Without `cluster`, that of the first member with data counts.
pub async fn ask_members(
    config: &MemberConfig,
    env: &Env,
    mut cluster: Option<ClusterId>,
    mut members: Vec<ClusterPeer>,
) -> Vec<(ClusterPeer, Answer)> {
    let peers = Peers::new(config, env);
    let mut asked = BTreeSet::new();
    let mut answers = Vec::new();
    while !members.is_empty() {
        let mut round = std::mem::take(&mut members);
        round.retain(|member| {
            member
                .peer_urls
                .first()
                .is_some_and(|url| asked.insert(url.clone()))
        });
        let found = join_all(round.iter().map(|member| ask(&peers, &member.peer_urls))).await;
        for (member, answer) in round.into_iter().zip(found) {
            if let Answer::Holds(holding) = &answer
                && *cluster.get_or_insert(holding.cluster) == holding.cluster
            {
                members.extend(holding.members.iter().cloned());
            }
            answers.push((member, answer));
        }
    }
    answers
}

async fn ask(peers: &Peers, urls: &[String]) -> Answer {
    for url in urls {
        let mut membership = peers.membership_at(url);
        let Ok(Ok(description)) = timeout(TIMEOUT, membership.describe(DescribeRequest { from: 0 })).await
        else {
            continue;
        };
        let description = description.into_inner();
        if is_unattached(description.standing()) {
            return Answer::Empty;
        }
        // Members refuse a pre-vote for an empty log, and then name the end of their own.
        let vote = timeout(TIMEOUT, peers.raft_at(url).pre_vote(VoteRequest::default())).await;
        let log_end = match vote {
            Ok(Ok(vote)) => Some(vote.into_inner().last_log.unwrap_or_default().into()),
            _ => None,
        };
        return Answer::Holds(described(description, log_end));
    }
    Answer::Silent
}

fn described(description: DescribeResponse, log_end: Option<LogEnd>) -> Holding {
    let predecessor = description.predecessor.map(|former| {
        (
            ClusterId(former.cluster),
            former.last_log.unwrap_or_default().into(),
        )
    });
    Holding {
        cluster: ClusterId(description.cluster),
        recovered_at: description.recovered_at,
        log_end,
        predecessor,
        members: description.members.into_iter().map(peer_of).collect(),
    }
}

/// A log of the first storage format can't be read before it is converted, so the state stands for it.
fn holding_of(engine: &dyn Engine, log: Option<&RaftLog>) -> Result<Holding, RecoveryError> {
    let identity = load_identity(engine)?.ok_or(RecoveryError::Empty)?;
    let applied = crate::applied_state::read(&*engine.view())?;
    let (last, membership) = match log {
        Some(log) => (log.last().or(log.purged()), Some(newest_membership(engine, log)?)),
        None => (
            applied.log_id,
            applied.membership.and_then(|stored| stored.membership),
        ),
    };
    let description = DescribeResponse {
        cluster: identity.cluster,
        recovered_at: recovered_at(&*engine.view())?,
        predecessor: identity.predecessor,
        members: membership.unwrap_or_default().members,
        ..DescribeResponse::default()
    };
    Ok(described(
        description,
        Some(last.ok_or(RecoveryError::Empty)?.into()),
    ))
}

fn peer_of(member: Member) -> ClusterPeer {
    ClusterPeer {
        name: member.name,
        peer_urls: member.peer_urls,
    }
}

fn last_write(log_dir: &Path) -> Option<SystemTime> {
    let files = log_files(log_dir).ok()?;
    files
        .iter()
        .filter_map(|file| file.metadata().ok()?.modified().ok())
        .max()
}
