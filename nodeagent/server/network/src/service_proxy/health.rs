//! Serves health checks for external load balancers: one for the node, and one for each Service with
//! `externalTrafficPolicy: Local`. Also serves kube-proxy's status port on the loopback address.
//!
//! Follows `pkg/proxy/healthcheck` of Kubernetes 1.36.

use jiff::{SignedDuration, Timestamp};
use nodeagent_core::HealthCheck;
use nodeagent_server_host::metrics::METRICS;
use std::collections::BTreeMap;
use std::io;
use std::time::Duration;
use support::{BoxedIo, Env, Listener, Traffic, panics};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::sync::watch;
use tokio::time::{sleep, timeout};
use tokio_util::task::AbortOnDropHandle;

/// kube-proxy's health port, which cloud load balancers check for Services with
/// `externalTrafficPolicy: Cluster`.
pub const NODE_PORT: u16 = 10256;
/// kube-proxy's port for its mode and its metrics.
pub const STATUS_PORT: u16 = 10249;
/// The proxy is unhealthy once it has failed to write its rules for this long.
const UNHEALTHY_THRESHOLD: SignedDuration = SignedDuration::from_secs(60);
/// The size limit for a request. Health checks are short, and their senders wait a few seconds at most.
const MAX_REQUEST: usize = 4096;
const TIMEOUT: Duration = Duration::from_secs(5);
/// Interval for retrying a port that is in use.
const RETRY_INTERVAL: Duration = Duration::from_secs(10);

/// What is served at one port.
#[derive(Clone)]
enum Page {
    Node,
    Status,
    Service(HealthCheck),
}

/// The outcomes of the proxy's attempts to write its rules.
#[derive(Clone, Copy, Default)]
struct Syncs {
    last_success: Timestamp,
    failing_since: Option<Timestamp>,
}

type HealthState = (Page, Syncs);

/// Runs one HTTP server for each health check port.
pub(super) struct HealthServers {
    env: Env,
    syncs: watch::Sender<Syncs>,
    running: BTreeMap<u16, (watch::Sender<Page>, AbortOnDropHandle<()>)>,
}

impl HealthServers {
    pub(super) fn new(env: &Env) -> Self {
        Self {
            env: env.clone(),
            syncs: watch::Sender::default(),
            running: BTreeMap::new(),
        }
    }

    /// Records an attempt to write the rules.
    pub(super) fn synced(&mut self, succeeded: bool) {
        let now = self.env.clock.now();
        self.syncs.send_modify(|syncs| {
            if succeeded {
                syncs.last_success = now;
                syncs.failing_since = None;
            } else {
                syncs.failing_since.get_or_insert(now);
            }
        });
    }

    /// Serves exactly these checks, in addition to the node's own.
    pub(super) fn set(&mut self, checks: BTreeMap<u16, HealthCheck>) {
        let checks = checks
            .into_iter()
            .map(|(port, check)| (port, Page::Service(check)));
        let pages = [(NODE_PORT, Page::Node), (STATUS_PORT, Page::Status)]
            .into_iter()
            .chain(checks);
        let wanted: BTreeMap<u16, Page> = pages.collect();
        self.running.retain(|port, _| wanted.contains_key(port));
        for (port, page) in wanted {
            match self.running.get(&port) {
                Some((current, _)) => {
                    current.send_replace(page);
                }
                None => {
                    let (sender, pages) = watch::channel(page);
                    let env = self.env.clone();
                    let syncs = self.syncs.subscribe();
                    let serve = move || serve(env.clone(), port, pages.clone(), syncs.clone());
                    let serving = support::spawn(panics::supervise("health check server", serve));
                    self.running
                        .insert(port, (sender, AbortOnDropHandle::new(serving)));
                }
            }
        }
    }
}

async fn serve(env: Env, port: u16, pages: watch::Receiver<Page>, syncs: watch::Receiver<Syncs>) {
    let host = if port == STATUS_PORT {
        "127.0.0.1"
    } else {
        "0.0.0.0"
    };
    let listener: Box<dyn Listener> = loop {
        match env.net.listen(&format!("{host}:{port}")).await {
            Ok(listener) => break listener,
            Err(error) => {
                tracing::warn!(%error, port, "failed to listen for the health checks of load balancers; retrying");
                sleep(RETRY_INTERVAL).await;
            }
        }
    };
    loop {
        let client = env.descriptors.accept(&*listener, Traffic::Clients).await;
        let state = (pages.borrow().clone(), *syncs.borrow());
        panics::spawn(
            "health check",
            timeout(TIMEOUT, reply(client.stream, state, env.clock.now())),
        );
    }
}

/// Sends one response and closes the connection, because health checks are seconds apart.
async fn reply(mut stream: BoxedIo, state: HealthState, now: Timestamp) -> io::Result<()> {
    let mut request = Vec::new();
    while !request.windows(4).any(|end| end == b"\r\n\r\n") && request.len() < MAX_REQUEST {
        if stream.read_buf(&mut request).await? == 0 {
            return Ok(());
        }
    }
    let request = String::from_utf8_lossy(&request);
    let path = request.split([' ', '?']).nth(1).unwrap_or_default();
    stream.write_all(response(&state, path, now).as_bytes()).await?;
    stream.shutdown().await
}

fn response((page, syncs): &HealthState, path: &str, now: Timestamp) -> String {
    const JSON: &str = "Content-Type: application/json\r\n";
    const TEXT: &str = "Content-Type: text/plain; charset=utf-8\r\n";
    let healthy = syncs
        .failing_since
        .is_none_or(|since| now.duration_since(since) < UNHEALTHY_THRESHOLD);
    let status = |is_ok: bool| {
        if is_ok {
            "200 OK"
        } else {
            "503 Service Unavailable"
        }
    };
    let (status, headers, body) = match (page, path) {
        (Page::Service(check), _) => {
            let body = serde_json::json!({
                "service": {"namespace": check.namespace, "name": check.name},
                "localEndpoints": check.local_endpoints,
                "serviceProxyHealthy": healthy,
            });
            let headers = format!(
                "{JSON}X-Load-Balancing-Endpoint-Weight: {}\r\n",
                check.local_endpoints
            );
            (
                status(healthy && check.local_endpoints > 0),
                headers,
                body.to_string(),
            )
        }
        (Page::Node, _) => {
            let body = serde_json::json!({
                "lastUpdated": syncs.last_success.to_string(),
                "currentTime": now.to_string(),
                "healthy": healthy,
                "nodeEligible": true,
            });
            (status(healthy), JSON.to_owned(), body.to_string())
        }
        (Page::Status, "/proxyMode") => (status(true), TEXT.to_owned(), "nftables".to_owned()),
        (Page::Status, "/healthz") => (status(true), TEXT.to_owned(), "ok".to_owned()),
        (Page::Status, "/metrics") => (status(true), TEXT.to_owned(), METRICS.render_proxy()),
        (Page::Status, _) => (
            "404 Not Found",
            TEXT.to_owned(),
            "404 page not found\n".to_owned(),
        ),
    };
    format!(
        "HTTP/1.1 {status}\r\n{headers}X-Content-Type-Options: nosniff\r\n\
         Content-Length: {}\r\nConnection: close\r\n\r\n{body}",
        body.len()
    )
}

#[cfg(test)]
mod tests {
    use super::{HealthServers, Page, Syncs};
    use jiff::Timestamp;
    use nodeagent_core::HealthCheck;
    use std::collections::BTreeMap;
    use support::Env;
    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};

    fn check(local_endpoints: usize) -> HealthCheck {
        HealthCheck {
            namespace: "ns".to_owned(),
            name: "web".to_owned(),
            local_endpoints,
        }
    }

    fn response(page: Page) -> String {
        super::response(&(page, Syncs::default()), "/", Timestamp::UNIX_EPOCH)
    }

    #[test]
    fn a_node_that_has_failed_to_write_its_rules_for_a_minute_wants_no_traffic() {
        let at = |second| Timestamp::from_second(second).expect("a time");
        let syncs = Syncs {
            last_success: at(5),
            failing_since: Some(at(10)),
        };
        let response = |second| super::response(&(Page::Node, syncs), "/healthz", at(second));
        assert!(response(69).starts_with("HTTP/1.1 200"));
        assert!(response(70).starts_with("HTTP/1.1 503"));
        assert!(response(70).contains(r#""lastUpdated":"1970-01-01T00:00:05Z""#));
    }

    #[test]
    fn a_node_without_endpoints_wants_no_traffic() {
        assert!(response(Page::Service(check(0))).starts_with("HTTP/1.1 503"));
        let healthy = response(Page::Service(check(2)));
        assert!(healthy.starts_with("HTTP/1.1 200"));
        assert!(
            healthy.contains("X-Load-Balancing-Endpoint-Weight: 2\r\n"),
            "{healthy}"
        );
    }

    #[tokio::test]
    async fn the_response_follows_the_endpoints() {
        let port = test_ports::free_port();
        let mut servers = HealthServers::new(&Env::production());
        for (endpoints, status) in [(1, "200"), (0, "503")] {
            servers.set(BTreeMap::from([(port, check(endpoints))]));
            let mut stream = loop {
                match tokio::net::TcpStream::connect(("127.0.0.1", port)).await {
                    Ok(stream) => break stream,
                    Err(_) => tokio::task::yield_now().await,
                }
            };
            stream.write_all(b"GET / HTTP/1.1\r\n\r\n").await.expect("sent");
            let mut state = String::new();
            stream.read_to_string(&mut state).await.expect("a response");
            assert_eq!(state.split(' ').nth(1), Some(status), "{state}");
        }
    }
}
