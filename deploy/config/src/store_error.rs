//! The error of a request that has failed at every store member.

use std::time::Duration;
use tonic::Status;

// etcd's API distinguishes errors with the same code only by these messages.
const NO_SPACE: &str = "etcdserver: mvcc: database space exceeded";
const UNHEALTHY: &str = "etcdserver: unhealthy cluster";

/// The failure at the last member that was tried.
#[derive(Debug, thiserror::Error)]
pub enum StoreError {
    #[error("no member of the store is known")]
    NoMembers,
    #[error("{endpoint}: no answer within {seconds} s")]
    Timeout { endpoint: String, seconds: u64 },
    /// The store has reached its quota.
    #[error("{endpoint}: {message}")]
    NoSpace { endpoint: String, message: String },
    /// A membership change is unsafe, because a member is down.
    #[error("{endpoint}: {message}")]
    Unhealthy { endpoint: String, message: String },
    #[error("{endpoint}: {message}")]
    Other { endpoint: String, message: String },
}

impl StoreError {
    pub(crate) fn from_status(endpoint: &str, status: &Status) -> Self {
        let endpoint = endpoint.to_owned();
        let message = status.message().to_owned();
        if message.contains(NO_SPACE) {
            Self::NoSpace { endpoint, message }
        } else if message.contains(UNHEALTHY) {
            Self::Unhealthy { endpoint, message }
        } else {
            Self::Other { endpoint, message }
        }
    }

    pub(crate) fn timeout(endpoint: &str, timeout: Duration) -> Self {
        Self::Timeout {
            endpoint: endpoint.to_owned(),
            seconds: timeout.as_secs(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::{Status, StoreError};

    #[test]
    fn only_an_unsafe_membership_change_counts_as_unhealthy() {
        let error = StoreError::from_status("m1:2379", &Status::unavailable("etcdserver: unhealthy cluster"));
        assert!(matches!(error, StoreError::Unhealthy { .. }));
        assert_eq!(error.to_string(), "m1:2379: etcdserver: unhealthy cluster");
        let error = StoreError::from_status("m1:2379", &Status::unavailable("etcdserver: no leader"));
        assert!(matches!(error, StoreError::Other { .. }));
    }
}
