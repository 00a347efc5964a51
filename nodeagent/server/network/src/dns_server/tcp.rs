//! Serves DNS over TCP.

use super::resolver::{Answer, Resolver};
use super::wire::{Transport, read_message, write_message};
use std::collections::VecDeque;
use std::io;
use std::sync::Arc;
use std::time::Duration;
use support::{BoxedIo, panics};
use tokio::net::TcpListener;
use tokio::task::AbortHandle;
use tokio::time::{sleep, timeout};
use tokio_util::sync::CancellationToken;

/// Beyond this, the oldest connection is closed. So those that wait never keep a new client out.
const MAX_CONNECTIONS: usize = 1024;
/// A connection that is idle for this long is closed.
const IDLE_TIMEOUT: Duration = Duration::from_secs(10);
/// The same, once the server is ending.
const LAST_IDLE_TIMEOUT: Duration = Duration::from_secs(1);
const ACCEPT_RETRY_DELAY: Duration = Duration::from_millis(50);

pub(super) async fn serve(listener: &TcpListener, resolver: &Arc<Resolver>, stop: &CancellationToken) {
    let mut open: VecDeque<AbortHandle> = VecDeque::new();
    loop {
        let Ok((stream, _)) = listener.accept().await else {
            sleep(ACCEPT_RETRY_DELAY).await;
            continue;
        };
        open.retain(|task| !task.is_finished());
        if open.len() >= MAX_CONNECTIONS
            && let Some(oldest) = open.pop_front()
        {
            oldest.abort();
        }
        let _only_slower = stream.set_nodelay(true);
        let serving = serve_connection(Box::new(stream), Arc::clone(resolver), stop.clone());
        open.push_back(panics::spawn("DNS query", resolver.pending.track_future(serving)).abort_handle());
    }
}

async fn serve_connection(
    mut stream: BoxedIo,
    resolver: Arc<Resolver>,
    stop: CancellationToken,
) -> io::Result<()> {
    loop {
        let ending = async {
            stop.cancelled().await;
            sleep(LAST_IDLE_TIMEOUT).await;
        };
        let query = tokio::select! {
            biased;
            query = timeout(IDLE_TIMEOUT, read_message(&mut stream)) => query??,
            () = ending => return Ok(()),
        };
        let response = match resolver.answer(&query, Transport::Tcp) {
            Answer::Now(response) => response,
            Answer::Later(response) => response.await,
        };
        let Some(response) = response else {
            return Ok(());
        };
        timeout(IDLE_TIMEOUT, write_message(&mut stream, &response)).await??;
    }
}
