//! Errors between the API server and its store.

use std::error::Error as _;
use tonic::{Code, ConnectError, Status};

#[derive(Debug, Clone, thiserror::Error)]
pub(crate) enum StoreError {
    /// The revision asked for is compacted away.
    #[error("the requested revision has been compacted")]
    Compacted,
    /// The revision asked for is not there yet.
    #[error("the requested revision is in the future")]
    Future,
    #[error("the value is too large for the store")]
    TooLarge,
    /// No member answered in time. A write hasn't happened.
    #[error("the store is unavailable: {0}")]
    Unavailable(String),
    /// A write may have happened, or may still happen.
    #[error("the outcome of the write is unknown: {0}")]
    Unknown(String),
    /// A write hasn't happened, because the term that it depends on is over.
    #[error("the request depends on a Lease that has changed hands")]
    Fenced,
    #[error("the store refused: {0}")]
    Rejected(String),
    /// A value can't be read: wrong key or damaged bytes.
    #[error("stored value of {key}: {reason}")]
    Corrupt { key: String, reason: String },
    #[error("refusing to use a store with another API server's data: {0}")]
    ForeignData(super::Unreadable),
}

impl StoreError {
    /// The error of a write as a whole, if an earlier attempt of it may have been applied.
    pub(super) fn after_doubt(self, in_doubt: bool) -> Self {
        match self {
            Self::Unknown(why) | Self::Unavailable(why) if in_doubt => Self::Unknown(why),
            other if in_doubt => Self::Unknown(other.to_string()),
            other => other,
        }
    }
}

impl From<Status> for StoreError {
    fn from(status: Status) -> Self {
        let text = status.message();
        match status.code() {
            Code::OutOfRange if text.contains("compacted") => Self::Compacted,
            Code::OutOfRange if text.contains("future revision") => Self::Future,
            Code::InvalidArgument if text.contains("request is too large") => Self::TooLarge,
            _ if is_transient(&status) => Self::Unavailable(text.to_owned()),
            _ => Self::Rejected(text.to_owned()),
        }
    }
}

/// Whether a request that failed transiently wasn't executed: it wasn't sent, or the member refused it because it
/// requires a leader. Compare etcd's `isSafeRetryMutableRPC` in `client/v3/retry.go` (3.6).
pub(super) fn is_not_executed(status: &Status) -> bool {
    let mut causes = std::iter::successors(status.source(), |cause| (*cause).source());
    (status.code() == Code::Unavailable && status.message() == "etcdserver: no leader")
        || causes.any(|cause| {
            cause.is::<ConnectError>() || cause.downcast_ref().is_some_and(hyper::Error::is_canceled)
        })
}

/// Another member, or the same one a moment later, may well answer.
pub(super) fn is_transient(status: &Status) -> bool {
    matches!(
        status.code(),
        // Broken connections are reported as Unknown and Internal too.
        Code::Unavailable | Code::Unknown | Code::Internal | Code::Cancelled | Code::DeadlineExceeded
    )
}
