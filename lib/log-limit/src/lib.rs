//! Rate limits for log lines that every request can cause.
//!
//! Each use of a macro logs at most 5 lines in 10 seconds, and counts the others. Its next line
//! has that count in the field `lines_left_out`. No task or timer is involved, so logging can't
//! change the course of a simulation.

use parking_lot::Mutex;
use std::time::Duration;
use tokio::time::Instant;

const LINES: u32 = 5;
const INTERVAL: Duration = Duration::from_secs(10);

/// Like `tracing::warn!` with fields and a message, but rate-limited.
#[macro_export]
macro_rules! warn {
    ($($line:tt)+) => {
        $crate::limited!(warn, $($line)+)
    };
}

/// Like `tracing::error!` with fields and a message, but rate-limited.
#[macro_export]
macro_rules! error {
    ($($line:tt)+) => {
        $crate::limited!(error, $($line)+)
    };
}

#[doc(hidden)]
#[macro_export]
macro_rules! limited {
    ($level:ident, $($line:tt)+) => {{
        static LIMIT: $crate::Limit = $crate::Limit::new();
        if let Some(left_out) = LIMIT.admit() {
            let left_out = (left_out > 0).then_some(left_out);
            ::tracing::$level!(lines_left_out = left_out, $($line)+);
        }
    }};
}

/// The limit of one place in the code.
#[derive(Default)]
pub struct Limit(Mutex<Counts>);

#[derive(Default)]
struct Counts {
    /// When the current interval began.
    began: Option<Instant>,
    logged: u32,
    left_out: u64,
}

impl Limit {
    #[must_use]
    pub const fn new() -> Self {
        Self(Mutex::new(Counts {
            began: None,
            logged: 0,
            left_out: 0,
        }))
    }

    /// Returns `None` if a line must be left out, or else the number of lines left out since the
    /// previous one.
    pub fn admit(&self) -> Option<u64> {
        let mut counts = self.0.lock();
        let now = Instant::now();
        // Time can go back, because each simulated machine of a process has its own clock.
        let age = counts.began.and_then(|began| now.checked_duration_since(began));
        if age.is_none_or(|age| age >= INTERVAL) {
            counts.began = Some(now);
            counts.logged = 0;
        }
        if counts.logged == LINES {
            counts.left_out += 1;
            return None;
        }
        counts.logged += 1;
        Some(std::mem::take(&mut counts.left_out))
    }
}

#[cfg(test)]
mod tests {
    use super::INTERVAL;
    use parking_lot::Mutex;
    use std::io;
    use std::sync::Arc;

    #[derive(Clone, Default)]
    struct Log(Arc<Mutex<Vec<u8>>>);

    impl Log {
        fn take(&self) -> Vec<String> {
            let text = String::from_utf8(std::mem::take(&mut *self.0.lock())).expect("UTF-8");
            text.lines().map(|line| line.trim().to_owned()).collect()
        }
    }

    impl io::Write for Log {
        fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
            self.0.lock().extend_from_slice(bytes);
            Ok(bytes.len())
        }

        fn flush(&mut self) -> io::Result<()> {
            Ok(())
        }
    }

    fn slow(request: u32) {
        crate::warn!(request, "slow");
    }

    #[tokio::test(start_paused = true)]
    async fn a_flood_gives_a_few_lines_and_then_the_number_of_the_others() {
        let log = Log::default();
        let writer = log.clone();
        let subscriber = tracing_subscriber::fmt()
            .with_writer(move || writer.clone())
            .with_ansi(false)
            .with_target(false)
            .without_time()
            .finish();
        let _default = tracing::subscriber::set_default(subscriber);

        (0..1000).for_each(slow);
        let first = [0, 1, 2, 3, 4].map(|request| format!("WARN slow request={request}"));
        assert_eq!(log.take(), first);

        tokio::time::advance(INTERVAL / 2).await;
        slow(1000);
        crate::error!("another place has its own limit");
        assert_eq!(log.take(), ["ERROR another place has its own limit"]);

        tokio::time::advance(INTERVAL / 2).await;
        slow(1001);
        slow(1002);
        let later = [
            "WARN slow lines_left_out=996 request=1001",
            "WARN slow request=1002",
        ];
        assert_eq!(log.take(), later);
    }
}
