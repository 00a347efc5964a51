//! Runs all of hyper's futures for one HTTP/2 connection in one task, and sends their output together.
//!
//! hyper passes a request's body on only after the connection has written the headers. With a
//! task for each future, a request would cost two further tasks, two TLS records and two system
//! calls, and would wake the server twice.

use futures::future::BoxFuture;
use futures::stream::FuturesUnordered;
use futures::task::AtomicWaker;
use futures::{FutureExt as _, StreamExt as _};
use std::future::poll_fn;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Poll, Wake, Waker};
use support::{BoxedIo, CoalescedStream};
use tokio::sync::mpsc;

/// How often the futures may wake each other before the output is sent and other tasks get a turn.
const PASSES: usize = 8;

type Job = BoxFuture<'static, ()>;

#[derive(Clone)]
pub(super) struct Executor(mpsc::UnboundedSender<Job>, Arc<Alarm>);

impl<F: Future + Send + 'static> hyper::rt::Executor<F> for Executor {
    fn execute(&self, future: F) {
        // If the driver is gone, dropping the future fails its request.
        let _closed = self.0.send(Box::pin(future.map(|_| ())));
        self.1.has_jobs.store(true, Ordering::SeqCst);
        self.1.wake_by_ref();
    }
}

/// Notes a wake-up, and passes it on unless the task is running.
#[derive(Default)]
struct Alarm {
    has_rung: AtomicBool,
    /// Whether the executor has sent a job. Most polls only read from the socket, and needn't
    /// touch the channel.
    has_jobs: AtomicBool,
    task: AtomicWaker,
}

impl Wake for Alarm {
    fn wake(self: Arc<Self>) {
        self.has_rung.store(true, Ordering::SeqCst);
        self.task.wake();
    }
}

pub(super) struct Driver {
    new: mpsc::UnboundedReceiver<Job>,
    /// The future that uses the socket. Every pass polls it, because sending the held output
    /// replaces its waker.
    socket: Vec<Job>,
    others: FuturesUnordered<Job>,
    alarm: Arc<Alarm>,
}

impl Driver {
    pub(super) fn with_executor() -> (Self, Executor) {
        let (sender, new) = mpsc::unbounded_channel();
        let driver = Self {
            new,
            socket: Vec::new(),
            others: FuturesUnordered::new(),
            alarm: Arc::default(),
        };
        let executor = Executor(sender, Arc::clone(&driver.alarm));
        (driver, executor)
    }

    /// Runs until the connection has ended. `dispatcher` is the future that the handshake has returned.
    pub(super) async fn run(mut self, dispatcher: Job, output: CoalescedStream<BoxedIo>) {
        while let Ok(of_handshake) = self.new.try_recv() {
            self.socket.push(of_handshake);
        }
        self.others.push(dispatcher);
        output.during(poll_fn(|cx| self.poll(cx))).await;
    }

    fn poll(&mut self, task: &Context<'_>) -> Poll<()> {
        drop(self.alarm.task.take());
        let waker = Waker::from(Arc::clone(&self.alarm));
        let cx = &mut Context::from_waker(&waker);
        for _ in 0..PASSES {
            self.alarm.has_rung.swap(false, Ordering::SeqCst);
            if self.alarm.has_jobs.swap(false, Ordering::SeqCst) {
                while let Ok(job) = self.new.try_recv() {
                    self.others.push(job);
                }
            }
            while self.others.poll_next_unpin(cx) == Poll::Ready(Some(())) {}
            self.socket.retain_mut(|job| job.poll_unpin(cx).is_pending());
            if self.socket.is_empty() && self.others.is_empty() && self.new.is_empty() {
                return Poll::Ready(());
            }
            if !self.alarm.has_rung.load(Ordering::SeqCst) {
                break;
            }
        }
        self.alarm.task.register(task.waker());
        if self.alarm.has_rung.load(Ordering::SeqCst) {
            task.waker().wake_by_ref();
        }
        Poll::Pending
    }
}
