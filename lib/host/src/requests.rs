//! Timeouts, retries and polling for the requests that commands send to an API server.

use anyhow::bail;
use futures::future::BoxFuture;
use std::fmt::Display;
use std::time::Duration;
use tokio::time::Instant;

/// Timeout for probes and retried requests. A healthy cluster responds in milliseconds.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(5);
/// The API server's own timeout for a request.
const SERVER_TIMEOUT: Duration = Duration::from_secs(60);
/// How many times a command retries a request after a server error.
const RETRIES: usize = 5;
const RETRY_DELAY: Duration = Duration::from_millis(500);
/// The shortest and longest pause between two polls.
/// The pause grows as the wait goes on, so that polling doesn't slow a busy machine.
const MIN_POLL_INTERVAL: Duration = Duration::from_millis(50);
const MAX_POLL_INTERVAL: Duration = Duration::from_secs(2);

/// Sends a GET request with a short timeout, and returns the response body.
pub fn get<'a>(client: &'a kube::Client, path: &'a str) -> BoxFuture<'a, anyhow::Result<String>> {
    Box::pin(async move { bounded(client.request_text(http::Request::get(path).body(Vec::new())?)).await })
}

/// Whether the error is an API server response with this HTTP status code.
pub fn is_status(error: &anyhow::Error, code: u16) -> bool {
    matches!(error.downcast_ref(), Some(kube::Error::Api(status)) if status.code == code)
}

/// Polls `attempt` until it returns a value, for at most `time_limit`.
///
/// # Errors
/// Fails if the timeout expires, with the last reason that `attempt` gave.
/// An outer error from `attempt` is returned at once.
pub async fn wait_for<T, R, F>(time_limit: Duration, mut attempt: impl FnMut() -> F) -> anyhow::Result<T>
where
    R: Display,
    F: Future<Output = anyhow::Result<Result<T, R>>>,
{
    let start = Instant::now();
    loop {
        match attempt().await? {
            Ok(value) => return Ok(value),
            Err(reason) if start.elapsed() >= time_limit => {
                bail!("timed out after {} s: {reason}", time_limit.as_secs())
            }
            Err(_) => {
                tokio::time::sleep((start.elapsed() / 20).clamp(MIN_POLL_INTERVAL, MAX_POLL_INTERVAL)).await
            }
        }
    }
}

/// Sends a request with a short timeout. Use it for probes and for requests that are repeated.
pub async fn bounded<T>(request: impl Future<Output = kube::Result<T>>) -> anyhow::Result<T> {
    within(REQUEST_TIMEOUT, request).await
}

/// Sends an idempotent request whose failure would end the command. Uses the API server's own long timeout,
/// because a busy machine is slow. Retries after status 429 and 5xx, which a server returns while the store
/// changes its leader.
pub async fn with_retries<T, F>(request: impl Fn() -> F) -> anyhow::Result<T>
where
    F: Future<Output = kube::Result<T>>,
{
    for _ in 0..RETRIES {
        match within(SERVER_TIMEOUT, request()).await {
            Err(error) if [429, 500, 503, 504].iter().any(|code| is_status(&error, *code)) => {}
            result => return result,
        }
        tokio::time::sleep(RETRY_DELAY).await;
    }
    within(SERVER_TIMEOUT, request()).await
}

async fn within<T>(limit: Duration, request: impl Future<Output = kube::Result<T>>) -> anyhow::Result<T> {
    match tokio::time::timeout(limit, request).await {
        Ok(response) => Ok(response?),
        Err(_) => bail!("the API server did not answer within {} s", limit.as_secs()),
    }
}

#[cfg(test)]
mod tests {
    use super::{is_status, with_retries};
    use kube::core::Status;
    use std::cell::Cell;
    use std::time::Duration;

    /// Sends a request that takes 10 s and fails with `codes` first.
    /// Returns the result and the number of attempts.
    async fn send(codes: &[u16]) -> (anyhow::Result<()>, usize) {
        let attempts = Cell::new(0);
        let request = || async {
            tokio::time::sleep(Duration::from_secs(10)).await;
            match codes.get(attempts.replace(attempts.get() + 1)) {
                Some(&code) => Err(kube::Error::Api(
                    Status::failure("failed", "").with_code(code).boxed(),
                )),
                None => Ok(()),
            }
        };
        (with_retries(request).await, attempts.get())
    }

    #[tokio::test(start_paused = true)]
    async fn a_command_outlasts_a_slow_server_and_a_change_of_leader() {
        std::assert_matches!(send(&[500, 429, 503]).await, (Ok(()), 4));
        std::assert_matches!(send(&[403]).await, (Err(error), 1) if is_status(&error, 403));
        std::assert_matches!(send(&[500; 9]).await, (Err(error), 6) if is_status(&error, 500));
    }
}
