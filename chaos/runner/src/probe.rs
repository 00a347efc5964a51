//! `--probe`: requests to the user's application.
//!
//! As with kubelet probes, each request has its own connection, a status from 200 to 399 is a success, and
//! certificates aren't verified. Requests run concurrently, so one that hangs doesn't delay the others.

use crate::cli::url::Url;
use crate::cluster::Cluster;
use anyhow::{Context as _, bail, ensure};
use chaos_engine::{Journal, SeriesId};
use futures::StreamExt as _;
use futures::stream::FuturesUnordered;
use http::Uri;
use k8s_openapi::api::core::v1::Service;
use std::fmt;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;
use support::{Network as _, TokioNetwork};
use tokio::time::{MissedTickBehavior, interval, timeout};
use trireme_host::output::explain;
use trireme_host::requests;
use trireme_tls::ClientTls;

const INTERVAL: Duration = Duration::from_millis(200);
/// The request timeout is `--max-outage`, clamped to this minimum and maximum.
const TIMEOUT_RANGE: (Duration, Duration) = (Duration::from_secs(1), Duration::from_secs(3));

pub struct Probe {
    url: Uri,
    /// The `host:port` addresses. They are used round-robin, as by a load balancer without health checks.
    /// That of a node comes with its index in the layout.
    addresses: Vec<(String, Option<usize>)>,
    turn: AtomicUsize,
    tls: Option<ClientTls>,
    time_limit: Duration,
}

#[derive(Debug, thiserror::Error)]
pub enum ProbeError {
    #[error("{address}: {}", explain(.error))]
    Failed { address: String, error: anyhow::Error },
    #[error("{address}: no answer within {time_limit:?}")]
    TimedOut { address: String, time_limit: Duration },
}

impl Probe {
    /// # Errors
    /// When the URL names a Service that the host can't reach.
    pub async fn new(cluster: &dyn Cluster, url: &Url, max_outage: Duration) -> anyhow::Result<Self> {
        let is_secure = url.0.scheme_str() == Some("https");
        let port = url.0.port_u16().unwrap_or(if is_secure { 443 } else { 80 });
        let addresses = match url.service() {
            Some((name, namespace)) => on_nodes(cluster, namespace, name, port).await?,
            None => vec![(format!("{}:{port}", url.0.host().unwrap_or_default()), None)],
        };
        let tls = is_secure.then(|| ClientTls::without_verification(None, &[b"http/1.1"]));
        Ok(Self {
            url: url.0.clone(),
            addresses,
            turn: AtomicUsize::new(0),
            tls: tls.transpose()?,
            time_limit: max_outage.clamp(TIMEOUT_RANGE.0, TIMEOUT_RANGE.1),
        })
    }

    /// Sends requests and records each result, until the future is dropped.
    pub async fn repeat(self: Arc<Self>, journal: Journal, series: SeriesId) {
        let mut ticks = interval(INTERVAL);
        let mut attempts = FuturesUnordered::new();
        ticks.set_missed_tick_behavior(MissedTickBehavior::Skip);
        loop {
            tokio::select! {
                _ = ticks.tick() => attempts.push(async {
                    let (from, (address, node)) = (journal.now(), self.next_address());
                    let failure = self.attempt_at(address).await.err();
                    journal.note_at(series, from, *node, failure.map(|error| error.to_string()));
                }),
                Some(()) = attempts.next() => {}
            }
        }
    }

    /// Sends one request. The error says why it failed.
    pub async fn attempt(&self) -> Result<(), ProbeError> {
        self.attempt_at(&self.next_address().0).await
    }

    /// Sends one request to each address.
    pub async fn attempt_all(&self) -> Result<(), ProbeError> {
        let attempts = self.addresses.iter().map(|(address, _)| self.attempt_at(address));
        futures::future::try_join_all(attempts).await.map(drop)
    }

    fn next_address(&self) -> &(String, Option<usize>) {
        &self.addresses[self.turn.fetch_add(1, Ordering::Relaxed) % self.addresses.len()]
    }

    async fn attempt_at(&self, address: &str) -> Result<(), ProbeError> {
        match timeout(self.time_limit, self.get(address)).await {
            Ok(answer) => answer.map_err(|error| ProbeError::Failed {
                address: address.to_owned(),
                error,
            }),
            Err(_) => Err(ProbeError::TimedOut {
                address: address.to_owned(),
                time_limit: self.time_limit,
            }),
        }
    }

    async fn get(&self, address: &str) -> anyhow::Result<()> {
        let authority = self.url.authority().context("the probe's URL has no host")?;
        let mut stream = TokioNetwork.connect(address).await?;
        if let Some(tls) = &self.tls {
            stream = tls.connect(&format!("{}:443", authority.host()), stream).await?;
        }
        let url = http_client::Url::parse(&self.url.to_string())?;
        let headers = http_client::headers(&[], "trireme-chaos")?;
        let mut response = http_client::get_over(stream, &url, headers).await?;
        let status = response.status();
        ensure!(
            status.is_success() || status.is_redirection(),
            "the response has status {status}"
        );
        while response.chunk().await?.is_some() {}
        Ok(())
    }
}

impl fmt::Display for Probe {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "probe {}", self.url)
    }
}

/// Returns the `address:nodePort` of a Service's port for every node.
async fn on_nodes(
    cluster: &dyn Cluster,
    namespace: &str,
    name: &str,
    port: u16,
) -> anyhow::Result<Vec<(String, Option<usize>)>> {
    let services = kube::Api::<Service>::namespaced(cluster.access()?.client, namespace);
    let service = requests::bounded(services.get_opt(name)).await?;
    let service = service.with_context(|| format!("no Service `{name}` in namespace `{namespace}`"))?;
    let ports = service.spec.and_then(|spec| spec.ports).unwrap_or_default();
    let found = ports.iter().find(|found| {
        found.port == i32::from(port) && matches!(found.protocol.as_deref(), None | Some("TCP"))
    });
    let Some(node_port) = found.and_then(|found| found.node_port) else {
        bail!(
            "Service `{name}` has no node port for TCP port {port}; the Service must have that port, and type NodePort or LoadBalancer"
        );
    };
    let inventory = cluster.inventory();
    // Servers get requests only in a cluster without workers.
    let has_workers = inventory.nodes().any(|node| node.api.is_none());
    let hosts = inventory.hosts.iter().enumerate();
    let nodes = hosts.filter(|(_, host)| host.runtime.is_some() && host.api.is_none() == has_workers);
    let addresses =
        Vec::from_iter(nodes.map(|(index, node)| (format!("{}:{node_port}", node.address), Some(index))));
    ensure!(!addresses.is_empty(), "the cluster has no node");
    Ok(addresses)
}

#[cfg(test)]
mod tests {
    use super::{AtomicUsize, Duration, Probe};
    use crate::cli::url::Url;
    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
    use tokio::net::TcpListener;

    #[test]
    fn urls_are_checked_and_services_are_recognized() {
        for bad in [
            "",
            "web",
            "ftp://web/",
            "http://",
            "http://me:secret@web/",
            "http://web:99999/",
        ] {
            assert!(bad.parse::<Url>().is_err(), "{bad}");
        }
        for (text, service) in [
            ("http://web.shop.svc:8080/healthz", Some(("web", "shop"))),
            ("https://web.shop.svc.cluster.local", Some(("web", "shop"))),
            ("http://[fd00:200::b]:30080/", None),
        ] {
            assert_eq!(text.parse::<Url>().unwrap().service(), service);
        }
    }

    #[tokio::test]
    async fn only_a_whole_answer_with_a_good_status_is_a_success() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let probe = Probe {
            url: "http://web/healthz".parse().unwrap(),
            addresses: vec![(listener.local_addr().unwrap().to_string(), None)],
            turn: AtomicUsize::new(0),
            tls: None,
            time_limit: Duration::from_secs(30),
        };
        for (answer, succeeds) in [
            ("HTTP/1.1 200 OK\r\ncontent-length: 2\r\n\r\nok", true),
            ("HTTP/1.0 302 Found\r\n\r\nelsewhere", true),
            ("HTTP/1.1 503 Busy\r\ncontent-length: 0\r\n\r\n", false),
            ("HTTP/1.1 200 OK\r\ncontent-length: 9\r\n\r\nok", false),
            ("", false),
        ] {
            let serve = async {
                let (mut stream, _) = listener.accept().await.unwrap();
                assert!(stream.read(&mut [0; 1024]).await.unwrap() > 0);
                stream.write_all(answer.as_bytes()).await.unwrap();
            };
            let (outcome, ()) = tokio::join!(probe.attempt(), serve);
            assert_eq!(outcome.is_ok(), succeeds, "{answer:?}: {outcome:?}");
        }
    }
}
