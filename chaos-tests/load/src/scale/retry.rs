//! Repeats requests after transient errors, so that one of them doesn't end a run of hours.

use std::fmt;
use std::time::{Duration, Instant};

/// As in client-go.
const RETRIES: u32 = 10;
/// The pause after an error without `Retry-After`.
const RETRY_DELAY: Duration = Duration::from_secs(3);
/// No attempt begins later than this.
const RETRY_TIMEOUT: Duration = Duration::from_secs(300);

/// A response that isn't a success.
#[derive(Debug)]
pub struct Refusal {
    pub status: u16,
    pub retry_after: Option<Duration>,
    pub body: String,
}

impl fmt::Display for Refusal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: {}", self.status, self.body.trim())
    }
}

impl std::error::Error for Refusal {}

/// Repeats `attempt` after 429, 5xx, or a missing or broken response.
pub fn request<T>(mut attempt: impl FnMut() -> anyhow::Result<T>) -> anyhow::Result<T> {
    let start = Instant::now();
    for _ in 0..RETRIES {
        let error = match attempt() {
            Ok(value) => return Ok(value),
            Err(error) => error,
        };
        let pause = match error.downcast_ref::<Refusal>() {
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
        std::thread::sleep(pause);
    }
    attempt()
}

/// Like [`request`]. A conflict of a repeated POST means that an earlier attempt has created the object.
pub fn write(method: &str, mut attempt: impl FnMut() -> anyhow::Result<()>) -> anyhow::Result<()> {
    let mut attempts = 0;
    let result = request(|| {
        attempts += 1;
        attempt()
    });
    result.or_else(|error| match error.downcast_ref::<Refusal>() {
        Some(Refusal { status: 409, .. }) if method == "POST" && attempts > 1 => Ok(()),
        _ => Err(error),
    })
}

#[cfg(test)]
mod tests {
    use super::{Duration, Refusal, write};

    #[test]
    fn transient_errors_are_retried_and_only_a_repeated_post_may_conflict() {
        for (method, statuses, is_ok) in [
            ("POST", vec![429, 503, 409], true),
            ("POST", vec![409], false),
            ("PATCH", vec![500, 409], false),
            ("POST", vec![500; 11], false),
        ] {
            let mut left = statuses.iter();
            let result = write(method, || {
                let refusal = Refusal {
                    status: *left.next().unwrap(),
                    retry_after: Some(Duration::ZERO),
                    body: String::new(),
                };
                Err(anyhow::Error::new(refusal).context(method))
            });
            assert_eq!((result.is_ok(), left.len()), (is_ok, 0), "{statuses:?}");
        }
    }
}
