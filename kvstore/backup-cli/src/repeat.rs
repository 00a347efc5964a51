//! Repeats reads during an election (etcd `client/v3/retry.go`).

use std::error::Error as _;
use std::time::Duration;
use tokio::time::{Instant, sleep};
use tonic::{Code, Status};

/// How long a member may be without a leader. With its default settings, etcd gives up a read after 7 s.
const ELECTION: Duration = Duration::from_secs(15);
const PAUSE: Duration = Duration::from_millis(100);

/// Repeats `read` for the time of an election while the member answers `Unavailable`, but not if the connection fails.
pub async fn repeat_read<T, F>(read: impl FnMut() -> F) -> Result<T, Status>
where
    F: Future<Output = Result<T, Status>>,
{
    repeat_while(is_transient, read).await
}

/// Repeats `read` for the time of an election while its error `may_pass`. Returns the last result.
pub async fn repeat_while<T, F>(
    may_pass: fn(&Status) -> bool,
    mut read: impl FnMut() -> F,
) -> Result<T, Status>
where
    F: Future<Output = Result<T, Status>>,
{
    let deadline = Instant::now() + ELECTION;
    loop {
        match read().await {
            Err(status) if may_pass(&status) && Instant::now() < deadline => {}
            result => return result,
        }
        sleep(PAUSE).await;
    }
}

fn is_transient(status: &Status) -> bool {
    // A status that the member sent has no source.
    status.code() == Code::Unavailable && status.source().is_none()
}
