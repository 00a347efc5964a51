//! The errors that end a member.

use crate::auth::AuthError;
use kvstore_storage::StorageError;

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
    #[error("raft: {0}")]
    Raft(String),
    #[error("the member has been permanently removed from the cluster")]
    Removed,
}
