//! Linearizable reads in batches: reads that arrive while a read index request is in flight share the next
//! request. Between regions, that one starts before the response arrives.

use crate::batches;
use crate::consensus::Consensus;
use crate::metrics::Metrics;
use crate::status;
use std::sync::Arc;
use support::{Bug, InjectedBug};
use tokio::sync::{mpsc, oneshot};
use tokio::time::Instant;
use tonic::Status;

/// The maximum number of reads that wait for a read index. Further ones are rejected.
const QUEUE: usize = 16 * 1024;

type Waiter = oneshot::Sender<Result<(), Status>>;

/// Lets readers wait until this member's state is recent enough for a linearizable read.
#[derive(Clone)]
pub struct ReadBarrier {
    queue: mpsc::Sender<Waiter>,
    injected_bug: InjectedBug,
}

impl ReadBarrier {
    /// Starts the task that confirms reads. It runs until all handles are dropped.
    pub fn start(consensus: Consensus, metrics: Arc<Metrics>) -> Self {
        let injected_bug = consensus.injected_bug;
        let (queue, waiting) = mpsc::channel(QUEUE);
        let shared = Arc::new((consensus, metrics));
        let confirm = move |readers: Vec<Waiter>| {
            let shared = Arc::clone(&shared);
            async move {
                let (consensus, metrics) = &*shared;
                // The read index is requested after all these readers arrived, so it is recent
                // enough for each.
                let asked = Instant::now();
                let confirmed = consensus.read_index().await.map(|_| ());
                metrics.state.read_index(confirmed.is_ok(), asked.elapsed());
                for reader in readers {
                    // The reader may have been cancelled.
                    let _ = reader.send(confirmed.clone());
                }
            }
        };
        support::spawn(batches::run(waiting, 1, |_| 0, confirm));
        Self { queue, injected_bug }
    }

    /// Waits until this member has applied every write that was committed before the call.
    ///
    /// # Errors
    /// `Unavailable` when no leader provides a read index.
    pub async fn wait(&self) -> Result<(), Status> {
        if self.injected_bug.is(Bug::ReadWithoutBarrier) {
            return Ok(());
        }
        let (reader, receiver) = oneshot::channel();
        self.queue
            .try_send(reader)
            .map_err(|_| status::too_many_requests())?;
        receiver.await.map_err(|_| status::stopped())?
    }
}
