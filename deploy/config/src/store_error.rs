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

/// Repeats a read while members miss their time limit, as they do on a slow machine while another member starts.
pub async fn outlast_timeouts<T, F>(read: impl FnMut() -> F) -> anyhow::Result<T>
where
    F: Future<Output = anyhow::Result<T>>,
{
    let is_timeout = |error: &anyhow::Error| matches!(error.downcast_ref(), Some(StoreError::Timeout { .. }));
    kvstore_backup_cli::repeat_while(Duration::from_secs(90), is_timeout, read).await
}

#[cfg(test)]
mod tests {
    use super::{Duration, Status, StoreError, outlast_timeouts};

    #[tokio::test(start_paused = true)]
    async fn only_a_timeout_is_repeated() {
        let slow = || StoreError::timeout("m1:2379", Duration::ZERO);
        let mut errors = [slow(), slow(), StoreError::NoMembers, slow()].into_iter();
        let read = || std::future::ready(errors.next().map_or(Ok(()), |error| Err(error.into())));
        assert!(outlast_timeouts(read).await.is_err());
        assert_eq!(errors.len(), 1);
    }

    #[test]
    fn only_an_unsafe_membership_change_counts_as_unhealthy() {
        let error = StoreError::from_status("m1:2379", &Status::unavailable("etcdserver: unhealthy cluster"));
        std::assert_matches!(error, StoreError::Unhealthy { .. });
        assert_eq!(error.to_string(), "m1:2379: etcdserver: unhealthy cluster");
        let error = StoreError::from_status("m1:2379", &Status::unavailable("etcdserver: no leader"));
        std::assert_matches!(error, StoreError::Other { .. });
    }
}
