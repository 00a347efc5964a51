//! `--probe`: requests to the user's application.
//!
//! As with kubelet probes, each request has its own connection, a status from 200 to 399 is a success, and
//! certificates aren't verified. Requests run concurrently, so one that hangs doesn't delay the others.
//! A `tcp` probe only connects.

mod entrances;

use crate::cli::url::Url;
use crate::cluster::Cluster;
use anyhow::{Context as _, ensure};
use chaos_engine::{Backends, Journal, SeriesId};
use entrances::Entrance;
use futures::StreamExt as _;
use futures::stream::FuturesUnordered;
use http::Uri;
use std::fmt;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;
use tokio::time::{MissedTickBehavior, interval, timeout};
use trireme_host::output::explain;
use trireme_tls::ClientTls;

const INTERVAL: Duration = Duration::from_millis(200);
/// The request timeout is `--max-outage`, clamped to this minimum and maximum.
const TIMEOUT_RANGE: (Duration, Duration) = (Duration::from_secs(1), Duration::from_secs(3));

pub struct Probe {
    url: Uri,
    /// They are used round-robin, as by a load balancer without health checks.
    entrances: Vec<Entrance>,
    backends: Option<Backends>,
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
    /// When the URL names a Service that lacks the port or a cluster IP.
    pub async fn new(cluster: &dyn Cluster, url: &Url, max_outage: Duration) -> anyhow::Result<Self> {
        let is_secure = url.0.scheme_str() == Some("https");
        let port = url.0.port_u16().unwrap_or(if is_secure { 443 } else { 80 });
        let (entrances, backends) = match url.service() {
            Some((name, namespace)) => entrances::for_service(cluster, namespace, name, port).await?,
            None => (
                vec![Entrance::direct(format!(
                    "{}:{port}",
                    url.0.host().unwrap_or_default()
                ))],
                None,
            ),
        };
        let tls = is_secure.then(|| ClientTls::without_verification(None, &[b"http/1.1"]));
        Ok(Self {
            url: url.0.clone(),
            entrances,
            backends,
            turn: AtomicUsize::new(0),
            tls: tls.transpose()?,
            time_limit: max_outage.clamp(TIMEOUT_RANGE.0, TIMEOUT_RANGE.1),
        })
    }

    /// Sends requests and records each result, until the future is dropped.
    pub async fn repeat(self: Arc<Self>, journal: Journal, series: SeriesId) {
        journal.set_backends(series, self.backends.clone());
        let mut ticks = interval(INTERVAL);
        let mut attempts = FuturesUnordered::new();
        ticks.set_missed_tick_behavior(MissedTickBehavior::Skip);
        loop {
            tokio::select! {
                _ = ticks.tick() => attempts.push(async {
                    let (from, entrance) = (journal.now(), self.next_entrance());
                    let failure = self.attempt_at(entrance).await.err();
                    journal.note_at(series, from, entrance.node, failure.map(|error| error.to_string()));
                }),
                Some(()) = attempts.next() => {}
            }
        }
    }

    /// Sends one request. The error says why it failed.
    pub async fn attempt(&self) -> Result<(), ProbeError> {
        self.attempt_at(self.next_entrance()).await
    }

    /// Sends one request to each entrance.
    pub async fn attempt_all(&self) -> Result<(), ProbeError> {
        let attempts = self.entrances.iter().map(|entrance| self.attempt_at(entrance));
        futures::future::try_join_all(attempts).await.map(drop)
    }

    fn next_entrance(&self) -> &Entrance {
        &self.entrances[self.turn.fetch_add(1, Ordering::Relaxed) % self.entrances.len()]
    }

    async fn attempt_at(&self, entrance: &Entrance) -> Result<(), ProbeError> {
        match timeout(self.time_limit, self.get(entrance)).await {
            Ok(answer) => answer.map_err(|error| ProbeError::Failed {
                address: entrance.to_string(),
                error,
            }),
            Err(_) => Err(ProbeError::TimedOut {
                address: entrance.to_string(),
                time_limit: self.time_limit,
            }),
        }
    }

    async fn get(&self, entrance: &Entrance) -> anyhow::Result<()> {
        let authority = self.url.authority().context("the probe's URL has no host")?;
        let mut stream = entrance.connect().await?;
        if self.url.scheme_str() == Some("tcp") {
            return Ok(());
        }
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

#[cfg(test)]
mod tests {
    use super::{AtomicUsize, Duration, Entrance, Probe};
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
            "tcp://db",
            "tcp://db:5432/path",
            "http://me:secret@web/",
            "http://web:99999/",
        ] {
            assert!(bad.parse::<Url>().is_err(), "{bad}");
        }
        for (text, service) in [
            ("http://web.shop.svc:8080/healthz", Some(("web", "shop"))),
            ("https://web.shop.svc.cluster.local", Some(("web", "shop"))),
            ("tcp://db.shop.svc:5432", Some(("db", "shop"))),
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
            entrances: vec![Entrance::direct(listener.local_addr().unwrap().to_string())],
            backends: None,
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
