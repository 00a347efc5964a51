//! Reports writes that the API server has rejected as invalid (422).
//! Retrying doesn't help, so tests fail on them.

use tokio::sync::watch;

/// A controller's write that the API server has rejected as invalid.
#[derive(Clone, Debug, thiserror::Error)]
#[error("the API server rejected a controller's write as invalid: {0}")]
pub struct InvalidWrite(String);

/// Remembers the first invalid write of a `ControllerManager`. Cheap to clone.
#[derive(Clone, Default)]
pub struct InvalidWrites(watch::Sender<Option<InvalidWrite>>);

impl InvalidWrites {
    pub(crate) fn record(&self, message: &str) {
        self.0.send_modify(|first| {
            first.get_or_insert_with(|| InvalidWrite(message.to_owned()));
        });
    }

    pub fn first(&self) -> Option<InvalidWrite> {
        self.0.borrow().clone()
    }

    /// Waits for the first invalid write.
    pub async fn wait(&self) -> InvalidWrite {
        let mut changes = self.0.subscribe();
        loop {
            if let Some(write) = self.first() {
                return write;
            }
            // This can't fail, because `self` keeps the channel open.
            let _ = changes.changed().await;
        }
    }
}
