//! Repeats reads during an election (etcd `client/v3/retry.go`).

use std::error::Error as _;
use std::time::Duration;
use tokio::time::{Instant, sleep};
use tonic::{Code, Status};

/// How long a member may be without a leader. With its default settings, etcd gives up a read after 7 s.
pub const ELECTION_TIMEOUT: Duration = Duration::from_secs(15);
const RETRY_INTERVAL: Duration = Duration::from_millis(100);

/// Repeats `read` for the time of an election while the member answers `Unavailable`, but not if the
/// connection fails.
pub async fn repeat_read<T, F>(read: impl FnMut() -> F) -> Result<T, Status>
where
    F: Future<Output = Result<T, Status>>,
{
    repeat_while(ELECTION_TIMEOUT, is_transient, read).await
}

/// Repeats `read` for up to `timeout` while its error `may_pass`. Returns the last result.
pub async fn repeat_while<T, E, F>(
    timeout: Duration,
    may_pass: fn(&E) -> bool,
    mut read: impl FnMut() -> F,
) -> Result<T, E>
where
    F: Future<Output = Result<T, E>>,
{
    let deadline = Instant::now() + timeout;
    loop {
        match read().await {
            Err(error) if may_pass(&error) && Instant::now() < deadline => {}
            result => return result,
        }
        sleep(RETRY_INTERVAL).await;
    }
}

/// Whether a member has responded that it is unavailable, as it does during an election.
pub fn is_transient(status: &Status) -> bool {
    // A status that the member sent has no source.
    status.code() == Code::Unavailable && status.source().is_none()
}
