//! Runs the checks of TLS files on a blocking thread, so that a hung disk holds no thread that
//! serves requests.

use parking_lot::Mutex;
use std::sync::Arc;
use std::time::Duration;
use tokio::task::spawn_blocking;
use tokio::time::{Instant, timeout_at};

const CHECK_TIMEOUT: Duration = Duration::from_secs(2);

/// Runs one check at a time. Callers that wait together share the next one.
#[derive(Default)]
pub struct FileChecks {
    shared: support::SharedCall<()>,
    /// The check's thread holds this, because it may outlast its caller.
    turn: Arc<tokio::sync::Mutex<()>>,
    /// When the running check is overdue.
    deadline: Arc<Mutex<Option<Instant>>>,
}

impl FileChecks {
    /// Runs `check`, and waits for it for at most 2 s.
    /// While an earlier check is overdue, it is skipped at once.
    pub async fn run(&self, check: Box<dyn FnOnce() + Send>) {
        let limit = self
            .deadline
            .lock()
            .unwrap_or_else(|| Instant::now() + CHECK_TIMEOUT);
        let checked = async {
            let turn = Arc::clone(&self.turn).lock_owned().await;
            let deadline = Arc::clone(&self.deadline);
            *deadline.lock() = Some(Instant::now() + CHECK_TIMEOUT);
            let _panicked = spawn_blocking(move || {
                check();
                *deadline.lock() = None;
                drop(turn);
            })
            .await;
        };
        // The caller goes on with what was loaded last.
        let _overdue = timeout_at(limit, self.shared.run(checked)).await;
    }
}

#[cfg(test)]
mod tests {
    use super::FileChecks;
    use std::sync::mpsc::channel;

    #[tokio::test]
    async fn a_hung_check_holds_up_no_caller_and_no_further_thread() {
        let checks = FileChecks::default();
        let (thaw, disk) = channel();
        checks.run(Box::new(move || disk.recv().unwrap())).await;
        let has_run = async || {
            let (done, result) = channel();
            checks.run(Box::new(move || done.send(()).unwrap())).await;
            result.recv().is_ok()
        };
        assert!(!has_run().await);
        thaw.send(()).unwrap();
        drop(checks.turn.lock().await);
        assert!(has_run().await);
    }
}
