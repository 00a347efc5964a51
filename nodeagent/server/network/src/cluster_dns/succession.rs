//! Starts DNS servers, and replaces them without a gap.
//!
//! An agent never adopts a server. It leaves the one that it finds alone until it has the whole zone, which
//! takes an API server. Then it starts a successor on the same sockets, and stops the others.
//!
//! If no server runs, the first one doesn't wait for the copy of the program. It gets a successor instead.

use super::program::Program;
use super::session;
use crate::dns_server::feed::Sources;
use crate::dns_server::protocol::Start;
use crate::dns_server::sockets::{Sockets, is_socket};
use crate::dns_server::{self, DNS_PROGRAM};
use futures::future::join_all;
use nodeagent_core::DNS_LISTEN_PORT;
use nodeagent_server_host::daemon::{Daemon, Process, Revision};
use nodeagent_server_runtime::context::Context;
use std::io;
use std::net::SocketAddr;
use std::os::fd::OwnedFd;
use std::os::unix::process::CommandExt as _;
use std::path::Path;
use std::process::Command;
use std::time::Duration;
use support::panics;
use tokio::net::UnixStream;
use tokio::time::{Instant, sleep, sleep_until, timeout};
use tokio_util::sync::CancellationToken;

/// How long queries wait for the zone if there is no server. External names resolve without it.
const ZONE_TIMEOUT: Duration = Duration::from_secs(2);
const PREDECESSOR_CHECK_INTERVAL: Duration = Duration::from_millis(500);
/// How often a server may fail to respond while it has the only copy of the zone.
const MAX_TIMEOUTS: u32 = 6;
const MIN_START_INTERVAL: Duration = Duration::from_secs(1);

fn daemon(context: &Context) -> Daemon {
    Daemon::new("dns", &context.config.data_dir)
}

pub(super) async fn stop_all(context: &Context) -> io::Result<()> {
    join_all(daemon(context).find()?.into_iter().map(Process::stop)).await;
    Ok(())
}

/// Returns the sockets of the running server, unless that is gone or may be given up.
async fn reach_predecessor(context: &Context, start: &Start, sources: &Sources) -> Option<Sockets> {
    let mut timeouts = 0;
    loop {
        match Sockets::fetch(&start.handover).await {
            Ok(sockets) => return Some(sockets),
            Err(error) => timeouts += u32::from(error.kind() == io::ErrorKind::TimedOut),
        }
        if sources.has_zone()
            || timeouts == MAX_TIMEOUTS
            || daemon(context).find().is_ok_and(|all| all.is_empty())
        {
            return None;
        }
        sleep(PREDECESSOR_CHECK_INTERVAL).await;
    }
}

/// Returns when no server answers queries.
async fn unserved(context: &Context, start: &Start, sources: &Sources) {
    while reach_predecessor(context, start, sources).await.is_some() {
        sleep(PREDECESSOR_CHECK_INTERVAL).await;
    }
}

/// Returns the sockets of the running server, or new ones.
pub(super) async fn sockets(context: &Context, start: &Start, sources: &Sources) -> io::Result<Sockets> {
    if is_socket(&start.handover) == Some(false) {
        tracing::warn!(
            path = ?start.handover,
            "failed to prepare DNS for a restart of the agent: this file isn't a socket; move it away"
        );
    }
    let listen = |address: &SocketAddr| SocketAddr::new(address.ip(), DNS_LISTEN_PORT);
    let wanted: Vec<_> = start.addresses.iter().map(listen).collect();
    if let Some(sockets) = reach_predecessor(context, start, sources).await
        && sockets.addresses() == wanted
    {
        return Ok(sockets);
    }
    stop_all(context).await?;
    Sockets::bind(&wanted)
}

/// Keeps a server running. Returns only if one fails to start, which leaves its predecessor in place.
/// Without a `program`, the server is a task.
pub(super) async fn keep_running(
    context: &Context,
    start: &Start,
    sockets: &Sockets,
    sources: &Sources,
    mut program: Option<&mut Program>,
) -> io::Result<()> {
    if let Some(program) = &mut program {
        program.begin_copy();
    }
    let mut is_synced = false;
    loop {
        if !is_synced {
            let overdue = async {
                unserved(context, start, sources).await;
                sleep(ZONE_TIMEOUT).await;
            };
            is_synced = tokio::select! {
                biased;
                () = sources.synced() => true,
                () = overdue => false,
            };
        }
        if let Some(program) = &mut program {
            program.prepare(unserved(context, start, sources)).await;
        }
        let rested = Instant::now() + MIN_START_INTERVAL;
        let path = program.as_deref().map(Program::path);
        // The server gets its updates until its successor can start at once.
        let outdated = async {
            match &mut program {
                Some(program) => program.changed().await,
                None => std::future::pending().await,
            }
            sources.synced().await;
            is_synced = true;
            sleep_until(rested).await;
        };
        let result = run_successor(context, start, sockets, sources, path.as_deref(), outdated).await;
        match &mut program {
            Some(program) => program.note_start(result)?,
            None => result?,
        }
        sleep_until(rested).await;
    }
}

/// Starts a server, and returns when it needs a successor itself: it has failed, or is `outdated`.
async fn run_successor(
    context: &Context,
    start: &Start,
    sockets: &Sockets,
    sources: &Sources,
    program: Option<&Path>,
    outdated: impl Future<Output = ()>,
) -> io::Result<()> {
    let predecessors = daemon(context).find()?;
    let (ours, theirs) = UnixStream::pair()?;
    sockets.send(&ours)?;
    let stop_task = CancellationToken::new();
    let _task = stop_task.clone().drop_guard();
    let process = if let Some(program) = program {
        let mut command = Command::new(program);
        command
            .arg0(DNS_PROGRAM)
            .stdout(OwnedFd::from(theirs.into_std()?));
        Some(daemon(context).start(command, &Revision::default())?)
    } else {
        panics::spawn(
            "DNS server",
            dns_server::run(theirs, context.env.clone(), stop_task),
        );
        None
    };
    let starting = CancellationToken::new();
    let take_over = async {
        starting.cancelled().await;
        tracing::info!(addresses = ?start.addresses, "serving cluster DNS");
        join_all(predecessors.into_iter().map(Process::stop)).await;
        outdated.await;
    };
    let error = tokio::select! {
        biased;
        error = session::run(context, ours, start, sources, &starting) => Some(error),
        () = take_over => None,
    };
    let has_served = starting.is_cancelled();
    let mut cause = error.as_ref().map(ToString::to_string).unwrap_or_default();
    match process {
        Some(mut process) if has_served => {
            support::spawn(async move {
                let exit = process.exited().await;
                tracing::info!(%exit, "a DNS server has ended");
            });
        }
        Some(mut process) => match timeout(MIN_START_INTERVAL, process.exited()).await {
            Ok(exit) => cause = exit.to_string(),
            Err(_) => process.stop().await,
        },
        None => {}
    }
    if !has_served {
        return Err(io::Error::other(format!("its server doesn't start: {cause}")));
    }
    match error {
        Some(error) => tracing::warn!(%error, "failed to reach the DNS server; starting another"),
        None => tracing::info!("moving the DNS server to the copy of the program"),
    }
    Ok(())
}
