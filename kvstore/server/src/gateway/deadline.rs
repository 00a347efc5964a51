//! The header `Grpc-Timeout`, which limits a whole call, as in grpc-gateway's `runtime/context.go`.

use http::HeaderMap;
use std::time::Duration;
use tokio::time::{Instant, timeout_at};
use tonic::Status;

pub const HEADER: &str = "grpc-timeout";

/// When a call ends, if its client has set a time.
#[derive(Clone, Copy)]
pub struct Deadline(Option<Instant>);

impl Deadline {
    /// # Errors
    /// `InvalidArgument` if the header isn't a number with one of gRPC's units.
    pub fn from_headers(headers: &HeaderMap) -> Result<Self, Status> {
        let Some(value) = headers.get(HEADER).filter(|value| !value.is_empty()) else {
            return Ok(Self(None));
        };
        let text = String::from_utf8_lossy(value.as_bytes());
        let invalid = || Status::invalid_argument(format!("invalid grpc-timeout: {text}"));
        let timeout = parse_timeout(&text).ok_or_else(invalid)?;
        // grpc-gateway takes zero for no limit.
        Ok(Self(
            Instant::now().checked_add(timeout).filter(|_| !timeout.is_zero()),
        ))
    }

    /// Runs one step of the call.
    ///
    /// # Errors
    /// `DeadlineExceeded` once the time is up, and the step's own errors.
    pub async fn within<T>(self, step: impl Future<Output = Result<T, Status>>) -> Result<T, Status> {
        let Some(end) = self.0 else { return step.await };
        let exceeded = || Status::deadline_exceeded("context deadline exceeded");
        // A timeout lets a step pass that is ready, and those of a busy stream always are.
        if Instant::now() >= end {
            return Err(exceeded());
        }
        timeout_at(end, step).await.map_err(|_| exceeded())?
    }
}

/// Reads gRPC's form of a duration, such as `4999870u`.
fn parse_timeout(text: &str) -> Option<Duration> {
    let (count, unit) = text.split_at_checked(text.len().checked_sub(1)?)?;
    let unit = match unit {
        "H" => Duration::from_hours(1),
        "M" => Duration::from_mins(1),
        "S" => Duration::from_secs(1),
        "m" => Duration::from_millis(1),
        "u" => Duration::from_micros(1),
        "n" => Duration::from_nanos(1),
        _ => return None,
    };
    unit.checked_mul(count.parse().ok()?)
}
