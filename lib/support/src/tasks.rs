//! Spawns futures in a box. tokio compiles its task machinery for each type of future, and boxed
//! futures have one type.
//!
//! The box costs an allocation, so a task for each request uses tokio directly.

use std::pin::Pin;
use tokio::task::{JoinError, JoinHandle, JoinSet};

pub type BoxFuture<'a, T> = Pin<Box<dyn Future<Output = T> + Send + 'a>>;

/// Like [`tokio::spawn`].
pub fn spawn<T: Send + 'static>(task: impl Future<Output = T> + Send + 'static) -> JoinHandle<T> {
    tokio::spawn::<BoxFuture<'static, T>>(Box::pin(task))
}

/// Like [`JoinSet`]. Dropping the set aborts its tasks.
pub struct TaskSet<T>(JoinSet<T>);

impl<T> Default for TaskSet<T> {
    fn default() -> Self {
        Self(JoinSet::new())
    }
}

impl<T: Send + 'static> TaskSet<T> {
    pub fn spawn(&mut self, task: impl Future<Output = T> + Send + 'static) {
        self.0.spawn::<BoxFuture<'static, T>>(Box::pin(task));
    }

    /// Waits until a task ends. Returns `None` if the set is empty. This is cancel safe.
    pub async fn join_next(&mut self) -> Option<Result<T, JoinError>> {
        self.0.join_next().await
    }

    /// Aborts all tasks, and waits until they have ended.
    pub async fn shutdown(&mut self) {
        self.0.shutdown().await;
    }
}
