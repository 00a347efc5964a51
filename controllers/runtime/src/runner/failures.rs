//! Decides when the failures of a key are worth a warning.

use std::time::Duration;
use tokio::time::Instant;

/// A key's failures are logged as warnings once they have lasted this long. Brief failures are normal.
/// For example, a pod is rejected until its ServiceAccount has been created.
const WARN_THRESHOLD: Duration = Duration::from_secs(5);

/// The failures of a key since its last success.
#[derive(Default)]
pub(super) struct Failures {
    /// The time of the first failure that wasn't a conflict.
    since: Option<Instant>,
    /// The message of the latest conflict, which names its object, and since when it has been the same.
    conflict: Option<(String, Instant)>,
    /// The error of the last write that failed without a conflict. It is passed to the next plans.
    pub(super) last_write: Option<String>,
}

impl Failures {
    /// Records a failure, with its message if a write failed. Returns whether it is worth a warning.
    pub(super) fn record_error(&mut self, write_error: Option<String>) -> bool {
        if write_error.is_some() {
            self.last_write = write_error;
        }
        self.since.get_or_insert_with(Instant::now).elapsed() >= WARN_THRESHOLD
    }

    /// Returns whether the conflict is worth a warning. Conflicts over a different object each time aren't: a
    /// sweep meets them for as long as many objects change.
    pub(super) fn record_conflict(&mut self, message: &str) -> bool {
        self.conflict.take_if(|(earlier, _)| earlier.as_str() != message);
        let (_, since) = self
            .conflict
            .get_or_insert_with(|| (message.to_owned(), Instant::now()));
        since.elapsed() >= WARN_THRESHOLD
    }
}

#[cfg(test)]
mod tests {
    use super::{Failures, WARN_THRESHOLD};
    use tokio::time::sleep;

    #[tokio::test(start_paused = true)]
    async fn only_a_conflict_that_repeats_is_worth_a_warning() {
        let mut failures = Failures::default();
        for (node, warns) in [
            ("a", false),
            ("b", false),
            ("c", false),
            ("c", true),
            ("d", false),
        ] {
            assert_eq!(failures.record_conflict(node), warns, "{node}");
            sleep(WARN_THRESHOLD).await;
        }
        assert_eq!(failures.last_write, None);
    }

    #[tokio::test(start_paused = true)]
    async fn conflicts_do_not_hide_a_lasting_error() {
        let mut failures = Failures::default();
        assert!(!failures.record_error(Some("denied".to_owned())));
        sleep(WARN_THRESHOLD).await;
        assert!(!failures.record_conflict("a"));
        assert!(failures.record_error(None));
        assert_eq!(failures.last_write.as_deref(), Some("denied"));
    }
}
