//! Runs a component on threads of its own.
//!
//! A tokio runtime can't interrupt a task, but the kernel can interrupt a thread.
//! So a long plan or a large list in one component never delays Raft, leases or health checks in another.
//!
//! In a server, the store, the API server, the scheduler, the controllers and the elections each have a runtime. The
//! threads of the scheduler and the controllers preempt no other when they wake, so on a busy machine they work in
//! batches.

use anyhow::Context as _;
use futures::future::BoxFuture;
use kubeclient::{ClientConfig, LeaseLane};
use std::num::NonZero;
use std::sync::LazyLock;
use support::Env;
use tokio::runtime::{Builder, Runtime};
use tokio::sync::oneshot;
use tokio_util::sync::CancellationToken;

/// Builds a runtime for the scheduler or the controllers.
///
/// On a busy machine, its threads wait for the end of another's time slice, and then find several events.
/// If they preempted the API server for each one, both would keep losing the processor's caches.
///
/// # Errors
/// When the threads can't be started.
pub fn runtime(name: &str) -> std::io::Result<Runtime> {
    let processors = std::thread::available_parallelism().map_or(1, NonZero::get);
    let prefer_batch = || {
        if let Err(error) = syscalls::scheduling::prefer_batch() {
            tracing::debug!(%error, "failed to set the scheduling policy of a thread");
        }
    };
    builder(name, (processors / 2).max(1))
        .on_thread_start(prefer_batch)
        .build()
}

/// Builds a runtime with this many threads.
///
/// # Errors
/// When the threads can't be started.
pub fn with_threads(name: &str, threads: usize) -> std::io::Result<Runtime> {
    builder(name, threads).build()
}

fn builder(name: &str, threads: usize) -> Builder {
    let mut builder = Builder::new_multi_thread();
    builder.worker_threads(threads).thread_name(name).enable_all();
    builder
}

/// Returns a separate connection and a thread for the renewals of a leader's Lease.
/// All elections of a process share that thread.
///
/// # Errors
/// Fails if the thread can't be started, or the client's settings are invalid.
pub fn lease_lane(env: &Env, client: &ClientConfig) -> anyhow::Result<LeaseLane> {
    static ELECTIONS: LazyLock<std::io::Result<Runtime>> = LazyLock::new(|| with_threads("elections", 1));
    let runtime = ELECTIONS.as_ref().context("failed to start the async runtime")?;
    let _inside = runtime.enter();
    Ok(LeaseLane {
        client: kubeclient::client(env, client)?,
        runtime: runtime.handle().clone(),
    })
}

/// Runs `role` in the runtime that `build` returns.
/// When the role ends or the future is dropped, all tasks of that runtime are dropped first.
///
/// # Errors
/// Returns the role's error. Also fails if the threads can't be started.
pub async fn apart(
    build: impl FnOnce() -> std::io::Result<Runtime> + Send + 'static,
    role: impl Future<Output = anyhow::Result<()>> + Send + 'static,
) -> anyhow::Result<()> {
    run_apart(Box::new(build), Box::pin(role)).await
}

async fn run_apart(
    build: Box<dyn FnOnce() -> std::io::Result<Runtime> + Send>,
    role: BoxFuture<'static, anyhow::Result<()>>,
) -> anyhow::Result<()> {
    let (report, result) = oneshot::channel();
    let abort = CancellationToken::new();
    let aborted = abort.clone();
    let run = move || {
        let runtime = build().context("failed to start the async runtime")?;
        let ended = runtime.block_on(aborted.run_until_cancelled(runtime.spawn(role)));
        ended.context("the component was aborted")??
    };
    let thread = std::thread::Builder::new().spawn(move || drop(report.send(run())));
    let _running = Running {
        abort,
        thread: Some(thread.context("failed to start a thread")?),
    };
    result.await.context("the component's thread panicked")?
}

/// Ends the thread when dropped, so that a store is closed before the process exits.
struct Running {
    abort: CancellationToken,
    thread: Option<std::thread::JoinHandle<()>>,
}

impl Drop for Running {
    fn drop(&mut self) {
        self.abort.cancel();
        if let Some(thread) = self.thread.take() {
            // A panic has been reported through the closed channel.
            let _ = thread.join();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::{Runtime, apart, runtime, with_threads};
    use std::sync::mpsc;
    use tokio::sync::oneshot;

    /// The number of a thread's policy, which is the 41st field in proc_pid_stat(5).
    fn policy_in(runtime: &Runtime) -> String {
        let stat = runtime.spawn(async { std::fs::read_to_string("/proc/thread-self/stat") });
        let stat = runtime.block_on(stat).expect("no panic").expect("a status");
        stat.split(' ').nth(40).expect("a policy").to_owned()
    }

    #[test]
    fn only_the_scheduler_and_the_controllers_give_way() {
        let inherited = policy_in(&with_threads("store", 1).expect("threads"));
        let expected = if inherited == "0" { "3" } else { &inherited };
        assert_eq!(policy_in(&runtime("scheduler").expect("threads")), expected);
        assert_eq!(policy_in(&with_threads("store", 1).expect("threads")), inherited);
    }

    /// The test's runtime has one thread. If the role blocked it, nothing would send the message.
    #[tokio::test]
    async fn a_role_that_blocks_its_thread_delays_no_other() {
        let (started, has_started) = oneshot::channel();
        let (release, released) = mpsc::channel();
        let blocking = apart(|| runtime("test"), async move {
            let _ = started.send(());
            released.recv()?;
            anyhow::bail!("done")
        });
        let other = async {
            has_started.await.expect("the role starts");
            release.send(()).expect("the role waits");
        };
        let (ended, ()) = tokio::join!(blocking, other);
        assert_eq!(ended.expect_err("the role's error").to_string(), "done");
    }

    #[tokio::test]
    async fn dropping_the_future_drops_the_role() {
        let (started, has_started) = oneshot::channel();
        let (held, mut dropped) = oneshot::channel::<()>();
        let endless = apart(|| runtime("test"), async move {
            let (_held, _) = (held, started.send(()));
            std::future::pending().await
        });
        tokio::select! {
            ended = endless => panic!("ended with {ended:?}"),
            _ = has_started => {}
        }
        assert_eq!(dropped.try_recv(), Err(oneshot::error::TryRecvError::Closed));
    }
}
