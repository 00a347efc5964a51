//! Hands events to the one thread that writes the audit log, so that a hung disk blocks no other thread.

use apiserver_core::ApiError;
use jiff::Timestamp;
use parking_lot::Mutex;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{mpsc, oneshot};
use tokio::time::{Instant, timeout_at};

/// The log hangs while an event has waited this long.
const HANG_TIMEOUT: Duration = Duration::from_secs(3);
/// No request is accepted while the log hangs. So this is room for the last events of those that
/// are still open.
const CAPACITY: usize = 1 << 18;

#[derive(Debug, PartialEq, Eq, thiserror::Error)]
#[error("the disk of the audit log doesn't respond")]
pub(crate) struct Hung;

impl Hung {
    /// Returns the error for a request that has changed nothing.
    pub(crate) fn refusal(self) -> ApiError {
        ApiError::service_unavailable(self.to_string())
    }
}

pub(super) struct Queue {
    events: mpsc::Sender<Event>,
    /// The deadline of the event that is being written.
    due: Arc<Mutex<Option<Instant>>>,
}

struct Event {
    line: String,
    time: Timestamp,
    deadline: Instant,
    done: oneshot::Sender<()>,
}

/// Tells when an event and all earlier ones have left the queue. Dropping it doesn't withdraw the event.
pub(super) struct Receipt {
    deadline: Instant,
    done: oneshot::Receiver<()>,
}

impl Queue {
    /// Starts the thread. It ends when the queue is dropped and empty.
    pub(super) fn start(mut write: impl FnMut(&str, Timestamp) + Send + 'static) -> std::io::Result<Self> {
        let (events, mut queued) = mpsc::channel::<Event>(CAPACITY);
        let due = Arc::new(Mutex::new(None));
        let queue = Self {
            events,
            due: Arc::clone(&due),
        };
        std::thread::Builder::new()
            .name("audit-log".to_owned())
            .spawn(move || {
                while let Some(event) = queued.blocking_recv() {
                    *due.lock() = Some(event.deadline);
                    write(&event.line, event.time);
                    if queued.is_empty() {
                        *due.lock() = None;
                    }
                    // The request may have ended meanwhile.
                    let _ = event.done.send(());
                }
            })?;
        Ok(queue)
    }

    pub(super) fn hangs(&self) -> bool {
        self.due.lock().is_some_and(|due| Instant::now() >= due)
    }

    pub(super) fn push(&self, line: String, time: Timestamp) -> Receipt {
        let deadline = Instant::now() + HANG_TIMEOUT;
        let (sender, done) = oneshot::channel();
        let event = Event {
            line,
            time,
            deadline,
            done: sender,
        };
        if let Err(error) = self.events.try_send(event) {
            log_limit::error!(%error, "failed to queue an audit event; it is lost");
        }
        Receipt { deadline, done }
    }
}

impl Receipt {
    pub(super) async fn wait(self) -> Result<(), Hung> {
        match timeout_at(self.deadline, self.done).await {
            Ok(Ok(())) => Ok(()),
            _ => Err(Hung),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::{Hung, Queue};
    use jiff::Timestamp;
    use std::sync::mpsc;

    #[tokio::test(start_paused = true)]
    async fn a_hung_write_blocks_no_caller_and_loses_no_event() {
        let (begin, begun) = mpsc::channel::<String>();
        let (thaw, frozen) = mpsc::channel::<()>();
        let queue = Queue::start(move |line, _| {
            begin.send(line.to_owned()).expect("the test runs");
            let _ = frozen.recv();
        })
        .expect("a thread");
        let [first, second, third] =
            ["a", "b", "c"].map(|line| queue.push(line.to_owned(), Timestamp::UNIX_EPOCH));
        assert_eq!(begun.recv().expect("a write"), "a");
        assert!(!queue.hangs());
        assert_eq!(first.wait().await, Err(Hung));
        assert_eq!(second.wait().await, Err(Hung));
        assert!(queue.hangs());
        drop(thaw);
        third.done.await.expect("written");
        assert!(!queue.hangs());
        assert_eq!(begun.try_iter().collect::<String>(), "bc");
    }
}
