//! Serves health checks for external load balancers: one for the node, and one for each Service with
//! `externalTrafficPolicy: Local`.

use nodeagent_core::HealthCheck;
use std::collections::BTreeMap;
use std::io;
use std::time::Duration;
use support::{BoxedIo, Env, Listener, panics};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::sync::watch;
use tokio::time::{sleep, timeout};
use tokio_util::task::AbortOnDropHandle;

/// kube-proxy's health port, which cloud load balancers check for Services with `externalTrafficPolicy: Cluster`.
const NODE_PORT: u16 = 10256;
/// The size limit for a request. Health checks are short, and their senders wait a few seconds at most.
const MAX_REQUEST: usize = 4096;
const TIMEOUT: Duration = Duration::from_secs(5);
/// Interval for retrying a port that is in use.
const RETRY: Duration = Duration::from_secs(10);

/// The state served at one port. `None` stands for the node itself, which is healthy as long as it responds.
type HealthState = Option<HealthCheck>;

/// Runs one HTTP server for each health check port.
pub(super) struct HealthServers {
    env: Env,
    running: BTreeMap<u16, (watch::Sender<HealthState>, AbortOnDropHandle<()>)>,
}

impl HealthServers {
    pub(super) fn new(env: &Env) -> Self {
        Self {
            env: env.clone(),
            running: BTreeMap::new(),
        }
    }

    /// Serves exactly these checks, in addition to the node's own.
    pub(super) fn set(&mut self, checks: BTreeMap<u16, HealthCheck>) {
        let checks = checks.into_iter().map(|(port, check)| (port, Some(check)));
        let wanted: BTreeMap<u16, HealthState> = std::iter::once((NODE_PORT, None)).chain(checks).collect();
        self.running.retain(|port, _| wanted.contains_key(port));
        for (port, state) in wanted {
            match self.running.get(&port) {
                Some((current, _)) => {
                    current.send_replace(state);
                }
                None => {
                    let (sender, states) = watch::channel(state);
                    let env = self.env.clone();
                    let serve = move || serve(env.clone(), port, states.clone());
                    let serving = tokio::spawn(panics::supervise("health check server", serve));
                    self.running
                        .insert(port, (sender, AbortOnDropHandle::new(serving)));
                }
            }
        }
    }
}

async fn serve(env: Env, port: u16, states: watch::Receiver<HealthState>) {
    let listener: Box<dyn Listener> = loop {
        match env.net.listen(&format!("0.0.0.0:{port}")).await {
            Ok(listener) => break listener,
            Err(error) => {
                tracing::warn!(%error, port, "failed to listen for the health checks of load balancers; retrying");
                sleep(RETRY).await;
            }
        }
    };
    loop {
        match listener.accept().await {
            Ok((stream, _)) => {
                let state = states.borrow().clone();
                panics::spawn("health check", timeout(TIMEOUT, reply(stream, state)));
            }
            Err(error) => {
                tracing::debug!(%error, port, "failed to accept a connection");
                sleep(Duration::from_millis(50)).await;
            }
        }
    }
}

/// Sends one response and closes the connection, because health checks are seconds apart.
async fn reply(mut stream: BoxedIo, state: HealthState) -> io::Result<()> {
    let mut request = Vec::new();
    while !request.windows(4).any(|end| end == b"\r\n\r\n") && request.len() < MAX_REQUEST {
        if stream.read_buf(&mut request).await? == 0 {
            return Ok(());
        }
    }
    stream.write_all(response(state.as_ref()).as_bytes()).await?;
    stream.shutdown().await
}

fn response(state: Option<&HealthCheck>) -> String {
    let (is_healthy, weight, body) = match state {
        Some(check) => {
            let body = serde_json::json!({
                "service": {"namespace": check.namespace, "name": check.name},
                "localEndpoints": check.local_endpoints,
                "serviceProxyHealthy": true,
            });
            let weight = format!("X-Load-Balancing-Endpoint-Weight: {}\r\n", check.local_endpoints);
            (check.local_endpoints > 0, weight, body)
        }
        None => (true, String::new(), serde_json::json!({"nodeEligible": true})),
    };
    let (status, body) = (
        if is_healthy {
            "200 OK"
        } else {
            "503 Service Unavailable"
        },
        body.to_string(),
    );
    format!(
        "HTTP/1.1 {status}\r\nContent-Type: application/json\r\nX-Content-Type-Options: nosniff\r\n{weight}\
         Content-Length: {}\r\nConnection: close\r\n\r\n{body}",
        body.len()
    )
}

#[cfg(test)]
mod tests {
    use super::{HealthServers, response};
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

    #[test]
    fn a_node_without_endpoints_wants_no_traffic() {
        assert!(response(Some(&check(0))).starts_with("HTTP/1.1 503"));
        let healthy = response(Some(&check(2)));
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
