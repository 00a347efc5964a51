//! Errors of calls to the store.

use apiserver_core::{ApiError, Reason};
use proto::etcdserverpb::StatusResponse;
use std::error::Error as _;
use support::shortcut::SendError;
use tonic::{Code, ConnectError, Status};

const NO_LEADER: &str = "etcdserver: no leader";
const TOO_LARGE: &str = "etcdserver: request is too large";

#[derive(Debug, Clone, thiserror::Error)]
pub(crate) enum StoreError {
    /// The requested revision has been compacted.
    #[error("the requested revision has been compacted")]
    Compacted,
    /// The store hasn't reached the requested revision yet.
    #[error("the requested revision is in the future")]
    Future,
    /// Contains the text that clients know from kube-apiserver.
    #[error("the value is too large for the store")]
    TooLarge(String),
    #[error(
        "the store is full (database space exceeded); free space on the disks that `trireme status` names, raise --store-quota, or delete large objects"
    )]
    Full,
    /// No member responded in time. A write with this error wasn't applied.
    #[error("the store is unavailable: {0}")]
    Unavailable(String),
    /// A write may have happened, or may still happen.
    #[error("the outcome of the write is unknown: {0}")]
    Unknown(String),
    /// A fenced write wasn't applied, because the leader's term has ended.
    #[error("the request depends on a Lease whose holder has changed")]
    Fenced,
    #[error("the store rejected the request: {0}")]
    Rejected(String),
    #[error("refusing to use a store with another API server's data: {0}")]
    ForeignData(super::Unreadable),
}

impl StoreError {
    /// Turns the error into `Unknown` if an earlier attempt of the write may have been applied.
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
        let too_large = || Self::TooLarge(TOO_LARGE.to_owned());
        match status.code() {
            Code::OutOfRange if text.contains("compacted") => Self::Compacted,
            Code::OutOfRange if text.contains("future revision") => Self::Future,
            Code::InvalidArgument if text.contains("request is too large") => too_large(),
            Code::OutOfRange if text.contains("message length too large") => too_large(),
            // gRPC refuses a much larger request before the store sees it. Upstream's client doesn't send it.
            Code::ResourceExhausted if text.contains("larger than max") => {
                let why = text.replace("grpc: received", "trying to send");
                Self::TooLarge(format!("rpc error: code = ResourceExhausted desc = {why}"))
            }
            Code::ResourceExhausted if text.contains("database space exceeded") => Self::Full,
            _ if is_transient(&status) => Self::Unavailable(text.to_owned()),
            _ => Self::Rejected(text.to_owned()),
        }
    }
}

/// Maps a store error to the API error that clients see.
impl From<StoreError> for ApiError {
    fn from(error: StoreError) -> Self {
        match &error {
            StoreError::Compacted => {
                Self::expired("The provided from parameter is too old to display a consistent list result.")
            }
            StoreError::Future => Self::timeout("Too large resource version", 1),
            StoreError::TooLarge(why) => Self::request_entity_too_large(why),
            StoreError::Unavailable(why) => Self::service_unavailable(format!("store unavailable: {why}")),
            StoreError::ForeignData(_) => {
                Self::service_unavailable("the store holds another API server's data")
            }
            StoreError::Fenced => Self::new(409, Reason::Conflict, error.to_string()),
            // These errors have no `Retry-After`, because clients would repeat a write that may
            // have succeeded.
            StoreError::Unknown(_) | StoreError::Rejected(_) | StoreError::Full => Self::internal(error),
        }
    }
}

impl From<super::Unreadable> for ApiError {
    fn from(value: super::Unreadable) -> Self {
        Self::internal(value)
    }
}

/// Whether a failed request was certainly not executed: it wasn't sent, or a member without a leader rejected
/// it. Compare etcd's `isSafeRetryMutableRPC` in `client/v3/retry.go` (3.6).
pub(super) fn is_not_executed(status: &Status) -> bool {
    let mut causes = std::iter::successors(status.source(), |cause| (*cause).source());
    (status.code() == Code::Unavailable && status.message() == NO_LEADER)
        || causes.any(|cause| {
            cause.is::<ConnectError>()
                || cause.downcast_ref() == Some(&SendError::Closed)
                || cause.downcast_ref().is_some_and(hyper::Error::is_canceled)
        })
}

/// Whether a retry may succeed, at another member or a moment later.
pub(super) fn is_transient(status: &Status) -> bool {
    matches!(
        status.code(),
        // Broken connections are reported as Unknown and Internal too.
        Code::Unavailable | Code::Unknown | Code::Internal | Code::Cancelled | Code::DeadlineExceeded
    )
}

/// What a member says is wrong with itself, such as a hung disk.
/// Every member lists the alarms of all, and the lack of a leader has its own field, so these don't count.
pub(crate) fn own_error(status: &StatusResponse) -> Option<&String> {
    status
        .errors
        .iter()
        .find(|error| !error.contains("alarm:") && *error != NO_LEADER)
}
