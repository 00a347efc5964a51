//! Repeats requests after transient errors, so that one of them doesn't end a run of hours.

use crate::client::{StatusError, has_status};
use http::StatusCode;
use std::time::{Duration, Instant};

/// As in client-go.
const RETRIES: u32 = 10;
/// The pause after an error without `Retry-After`.
const RETRY_DELAY: Duration = Duration::from_secs(3);
/// No attempt begins later than this.
const RETRY_TIMEOUT: Duration = Duration::from_secs(300);

/// Repeats `attempt` after 429, 5xx, or a missing or broken response.
pub async fn request<T, F: Future<Output = anyhow::Result<T>>>(
    mut attempt: impl FnMut() -> F,
) -> anyhow::Result<T> {
    let start = Instant::now();
    for _ in 0..RETRIES {
        let error = match attempt().await {
            Ok(value) => return Ok(value),
            Err(error) => error,
        };
        let pause = match error.downcast_ref::<StatusError>() {
            Some(refusal) if matches!(refusal.status, 429 | 500..) => {
                refusal.retry_after.unwrap_or(RETRY_DELAY)
            }
            Some(_) => return Err(error),
            None => RETRY_DELAY,
        };
        if pause >= RETRY_TIMEOUT.saturating_sub(start.elapsed()) {
            return Err(error);
        }
        eprintln!("{error:#}; retrying");
        tokio::time::sleep(pause).await;
    }
    attempt().await
}

/// Like [`request`]. A conflict of a repeated POST means that an earlier attempt has created the object.
pub async fn write<T, F: Future<Output = anyhow::Result<T>>>(
    method: &str,
    mut attempt: impl FnMut() -> F,
) -> anyhow::Result<()> {
    let mut attempts = 0;
    let result = request(|| {
        attempts += 1;
        attempt()
    });
    match result.await {
        Err(error) if method == "POST" && attempts > 1 && has_status(&error, StatusCode::CONFLICT) => Ok(()),
        result => result.map(drop),
    }
}

#[cfg(test)]
mod tests {
    use super::{Duration, StatusError, write};

    #[tokio::test]
    async fn transient_errors_are_retried_and_only_a_repeated_post_may_conflict() {
        for (method, statuses, is_ok) in [
            ("POST", vec![429, 503, 409], true),
            ("POST", vec![409], false),
            ("PATCH", vec![500, 409], false),
            ("POST", vec![500; 11], false),
        ] {
            let mut left = statuses.iter();
            let result = write(method, || {
                let refusal = StatusError {
                    status: *left.next().unwrap(),
                    retry_after: Some(Duration::ZERO),
                    body: String::new(),
                };
                async move { Err::<(), _>(anyhow::Error::new(refusal).context(method)) }
            })
            .await;
            assert_eq!((result.is_ok(), left.len()), (is_ok, 0), "{statuses:?}");
        }
    }
}
