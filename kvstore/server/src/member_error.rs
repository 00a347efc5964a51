//! The errors that end a member.

use crate::auth::AuthError;
use kvstore_storage::StorageError;
use std::error::Error;
use tokio::task::JoinError;

/// Why a member couldn't start or had to stop.
#[derive(Debug, thiserror::Error)]
pub enum MemberError {
    #[error(transparent)]
    Storage(#[from] StorageError),
    #[error("{0}")]
    Config(String),
    #[error(transparent)]
    Auth(#[from] AuthError),
    #[error("failed to listen on {address}")]
    Listen { address: String, source: std::io::Error },
    #[error("failed to start {what}")]
    Start {
        what: &'static str,
        source: std::io::Error,
    },
    #[error("Raft failed")]
    Raft(#[source] Box<dyn Error + Send + Sync>),
    #[error("a background task of the member failed")]
    Task(#[from] JoinError),
    /// The member has an empty data directory, and no member of the running cluster has its peer URLs.
    #[error(
        "the cluster is running and doesn't admit {name:?} with {peer_urls:?}: none of its members has these peer \
         URLs: add one first with `etcdctl member add`"
    )]
    NotListed { name: String, peer_urls: Vec<String> },
    #[error(
        "the other members in --initial-cluster have no quorum, so this member's data may be needed and stays as it is: \
         name and start all of them, or restore a backup"
    )]
    Irreplaceable,
    /// [`crate::Member::run`] handles this itself.
    #[error("the member must give up its data to make room for a snapshot")]
    Superseded(proto::raftpb::LogId),
    #[error("the member has been permanently removed from the cluster")]
    Removed,
}
