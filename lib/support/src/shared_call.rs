//! Lets concurrent callers share one call.
//!
//! All who wait for a result are woken together. If they took it from an async mutex, each would wake only
//! the next, and a busy runtime would serve one caller for each pass through its queue.

use std::sync::atomic::{AtomicU64, Ordering};
use tokio::sync::{Mutex, watch};

/// Runs one call at a time, and gives its result to all who were waiting when it began.
pub struct SharedCall<T> {
    /// The number of calls that have begun.
    begun: AtomicU64,
    turn: Mutex<()>,
    /// The number and the result of the last finished call.
    last: watch::Sender<Option<(u64, T)>>,
}

impl<T> Default for SharedCall<T> {
    fn default() -> Self {
        Self {
            begun: AtomicU64::new(0),
            turn: Mutex::new(()),
            last: watch::Sender::new(None),
        }
    }
}

impl<T: Clone> SharedCall<T> {
    /// Returns the result of `call`, or of another caller's that began after this function was
    /// first polled. An earlier call could miss a change that the caller knows of. If a call is
    /// cancelled, a waiting caller runs its own.
    pub async fn run(&self, call: impl Future<Output = T>) -> T {
        self.run_after(std::future::ready(()), call).await
    }

    /// Like [`Self::run`], but further callers can join until `gathered` is ready.
    pub async fn run_after(&self, gathered: impl Future<Output = ()>, call: impl Future<Output = T>) -> T {
        let earlier = self.begun.load(Ordering::SeqCst);
        let mut results = self.last.subscribe();
        let mut locking = std::pin::pin!(self.turn.lock());
        let mut turn = None;
        loop {
            if let Some((number, result)) = &*results.borrow_and_update()
                && *number > earlier
            {
                return result.clone();
            }
            if turn.is_some() {
                break;
            }
            tokio::select! {
                biased;
                guard = &mut locking => turn = Some(guard),
                Ok(()) = results.changed() => {}
            }
        }
        gathered.await;
        let number = self.begun.fetch_add(1, Ordering::SeqCst) + 1;
        let result = call.await;
        self.last.send_replace(Some((number, result.clone())));
        result
    }
}

#[cfg(test)]
mod tests {
    use super::SharedCall;
    use std::cell::Cell;
    use std::task::{Context, Poll, Waker};
    use std::time::Duration;
    use tokio::sync::Semaphore;
    use tokio::time::{sleep, timeout};

    #[tokio::test(start_paused = true)]
    async fn callers_share_the_next_call_but_never_one_that_has_begun() {
        let shared = SharedCall::default();
        let calls = Cell::new(0);
        let get = || {
            shared.run(async {
                let number = calls.replace(calls.get() + 1);
                sleep(Duration::from_secs(2)).await;
                number
            })
        };
        assert_eq!(tokio::join!(biased; get(), get(), get()), (0, 1, 1));
        let (cancelled, waiting) = tokio::join!(biased; timeout(Duration::from_secs(1), get()), get());
        assert_eq!((cancelled.is_err(), waiting), (true, 3));
    }

    #[test]
    fn a_caller_gets_the_result_without_waiting_for_those_before_it() {
        let shared = SharedCall::default();
        let gate = &Semaphore::new(0);
        let call = |number| async move { gate.acquire().await.map(|_| number).ok() };
        let mut callers = [0, 1, 2, 3].map(|number| Box::pin(shared.run(call(number))));
        let mut poll = |index: usize| {
            callers[index]
                .as_mut()
                .poll(&mut Context::from_waker(Waker::noop()))
        };
        assert_eq!([0, 1, 2, 3].map(&mut poll), [Poll::Pending; 4]);
        gate.add_permits(1);
        assert_eq!(
            [0, 1, 3].map(poll),
            [0, 1, 1].map(|number| Poll::Ready(Some(number)))
        );
    }
}
