//! Asks upstream name servers, with retries and health checks. Follows `plugin/forward` of CoreDNS:
//!
//! - A query that gets no response is repeated with one server after the other. Any response ends it.
//! - Such a failure only starts health checks, so a slow domain can't disable a server for all pods.
//! - If all servers are down, they are asked nevertheless, but only once.

use super::wire::{Transport, exchange};
use futures::StreamExt as _;
use futures::stream::FuturesUnordered;
use parking_lot::Mutex;
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;
use support::{Env, panics};
use tokio::time::{Instant, sleep, sleep_until, timeout};

/// The time for all attempts. Clients give up after 5 s.
const DEADLINE: Duration = Duration::from_millis(4500);
/// After this time without a response, the next attempt starts beside the last one.
const RETRANSMIT_DELAY: Duration = Duration::from_secs(1);
/// The pause after all servers have refused a query.
const RETRY_DELAY: Duration = Duration::from_millis(100);
/// A non-recursive query for the root zone's NS records, which is answered at once.
const HEALTH_QUERY: [u8; 17] = [0, 0, 0, 0, 0, 1, 0, 0, 0, 0, 0, 0, 0, 0, 2, 0, 1];
const HEALTH_INTERVAL: Duration = Duration::from_millis(500);
/// A server is down once it has failed more health checks in a row than this.
const MAX_FAILS: u32 = 2;

pub(super) struct NameServer {
    pub address: SocketAddr,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    is_checked: bool,
    failed_checks: u32,
    /// The number of unreported failures, and the last error.
    failures: Option<(u64, String)>,
}

impl NameServer {
    pub fn new(address: SocketAddr) -> Arc<Self> {
        Arc::new(Self {
            address,
            state: Mutex::default(),
        })
    }

    pub fn is_down(&self) -> bool {
        self.state.lock().failed_checks > MAX_FAILS
    }

    pub fn take_failures(&self) -> Option<(u64, String)> {
        self.state.lock().failures.take()
    }

    /// Counts a failure, and checks the server's health until it responds or is no longer used.
    fn fail(self: &Arc<Self>, error: &io::Error, env: &Env) {
        let mut state = self.state.lock();
        let before = state.failures.as_ref().map_or(0, |(count, _)| *count);
        state.failures = Some((before + 1, error.to_string()));
        if std::mem::replace(&mut state.is_checked, true) {
            return;
        }
        let server = Arc::downgrade(self);
        let env = env.clone();
        panics::spawn("DNS health check", async move {
            while let Some(server) = server.upgrade() {
                let checked = exchange(server.address, &HEALTH_QUERY, Transport::Udp, &env).await;
                server.note_check(checked.is_ok());
                if checked.is_ok() {
                    return;
                }
                sleep(HEALTH_INTERVAL).await;
            }
        });
    }

    fn note_check(&self, has_passed: bool) {
        let mut state = self.state.lock();
        state.is_checked = !has_passed;
        state.failed_checks = if has_passed {
            0
        } else {
            state.failed_checks.saturating_add(1)
        };
    }
}

/// Returns the first response. The servers are asked in their order, but those that fail checks come last.
pub(super) async fn ask(
    servers: &[Arc<NameServer>],
    query: &[u8],
    transport: Transport,
    env: &Env,
) -> Option<Vec<u8>> {
    let mut servers = servers.to_vec();
    servers.sort_by_cached_key(|server| server.state.lock().failed_checks.min(MAX_FAILS + 1));
    let asking = async {
        let mut attempts = FuturesUnordered::new();
        let mut started = 0;
        // The server of the newest attempt, until that has failed or is overdue.
        let mut awaited: Option<usize> = None;
        let mut next = Instant::now();
        loop {
            let may_start = started < servers.len() || !servers.iter().all(|server| server.is_down());
            if may_start && Instant::now() >= next {
                let index = started % servers.len();
                if let Some(overdue) = awaited.replace(index) {
                    servers[overdue].fail(&io::ErrorKind::TimedOut.into(), env);
                }
                started += 1;
                let attempt = exchange(servers[index].address, query, transport, env);
                attempts.push(async move { (started, index, attempt.await) });
                next = Instant::now() + RETRANSMIT_DELAY;
            }
            tokio::select! {
                biased;
                Some((number, index, result)) = attempts.next() => match result {
                    Ok(response) => {
                        servers[index].state.lock().failed_checks = 0;
                        return Some(response);
                    }
                    Err(error) if number == started => {
                        servers[index].fail(&error, env);
                        awaited = None;
                        let is_last = index + 1 == servers.len();
                        next = Instant::now() + if is_last { RETRY_DELAY } else { Duration::ZERO };
                    }
                    Err(_) => {}
                },
                () = sleep_until(next), if may_start => {}
                else => return None,
            }
        }
    };
    timeout(DEADLINE, asking).await.ok()?
}
