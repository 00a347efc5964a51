//! Bounds the life of a stream whose peer is gone.

use std::time::Duration;
use tokio_util::sync::CancellationToken;

/// How long a stream goes on after one of its peers has left, so that the other peer can read what was sent.
pub const LINGER_TIMEOUT: Duration = Duration::from_secs(30);

/// Runs `work` until it ends, or until [`LINGER_TIMEOUT`] after `ending` is cancelled.
pub(crate) async fn linger(ending: &CancellationToken, work: impl Future) {
    let deadline = async {
        ending.cancelled().await;
        tokio::time::sleep(LINGER_TIMEOUT).await;
    };
    tokio::select! {
        biased;
        _ = work => {}
        () = deadline => tracing::debug!("timed out waiting for the end of a stream"),
    }
}
