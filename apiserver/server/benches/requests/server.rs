//! A client of one API server under load, which also measures the server's resource usage.

use bytes::Bytes;
use http::{Method, Request};
use http_body_util::{BodyExt as _, Full};
use hyper::body::Incoming;
use hyper::client::conn::http1::{SendRequest, handshake};
use hyper_util::rt::TokioIo;
use serde_json::Value;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::{Duration, Instant};
use support::tls::{ClientTls, Identity};
use support::{Network as _, TokioNetwork};

pub struct Server {
    pub name: String,
    /// Whether the server has custom resources, webhooks and policies.
    pub extended: bool,
    address: String,
    tls: ClientTls,
    token: Option<String>,
    processes: Vec<u32>,
}

/// The result of one or several rounds.
#[derive(Default)]
pub struct Measured {
    pub latencies: Vec<Duration>,
    pub elapsed: Duration,
    pub processor_ms: f64,
}

impl Measured {
    pub fn add(&mut self, other: Self) {
        self.latencies.extend(other.latencies);
        self.elapsed += other.elapsed;
        self.processor_ms += other.processor_ms;
        self.latencies.sort_unstable();
    }

    fn percentile(&self, percent: usize) -> f64 {
        let at = self.latencies.len().saturating_sub(1) * percent / 100;
        self.latencies.get(at).map_or(0.0, Duration::as_secs_f64) * 1000.0
    }
}

impl std::fmt::Display for Measured {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let count = self.latencies.len().max(1) as f64;
        write!(
            f,
            "{:.1} | {:.1} | {:.1} | {:.2} |",
            count / self.elapsed.as_secs_f64(),
            self.percentile(50),
            self.percentile(99),
            self.processor_ms / count
        )
    }
}

impl Server {
    /// Parses a server from an argument of the form `NAME=KUBECONFIG[,PID...]`.
    pub fn parse(text: &str, extended: bool) -> Self {
        let (name, rest) = text.split_once('=').expect("NAME=KUBECONFIG[,PID...]");
        let mut parts = rest.split(',');
        let file = parts.next().unwrap();
        let config: Value = yaml::from_slice(&std::fs::read(file).unwrap()).unwrap();
        let cluster = &config["clusters"][0]["cluster"];
        let user = &config["users"][0]["user"];
        let pem = |holder: &Value, field: &str| {
            use base64::Engine as _;
            if let Some(data) = holder[format!("{field}-data")].as_str() {
                let bytes = base64::engine::general_purpose::STANDARD.decode(data).unwrap();
                return Some(String::from_utf8(bytes).unwrap());
            }
            holder[field]
                .as_str()
                .map(|path| std::fs::read_to_string(path).unwrap())
        };
        let identity = pem(user, "client-certificate").map(|cert_pem| Identity {
            cert_pem,
            key_pem: pem(user, "client-key").expect("a key beside the certificate"),
        });
        let ca = pem(cluster, "certificate-authority").expect("the authority of the server");
        let address = cluster["server"].as_str().expect("the address of the server");
        Self {
            name: name.to_owned(),
            extended,
            address: address.trim_start_matches("https://").to_owned(),
            tls: ClientTls::with_alpn(&ca, identity.as_ref(), &[b"http/1.1"]).unwrap(),
            token: user["token"].as_str().map(str::to_owned),
            processes: parts.map(|pid| pid.parse().unwrap()).collect(),
        }
    }

    /// Returns the user and system CPU time that the server's processes have used so far.
    pub fn processor_ms(&self) -> f64 {
        let used = |pid: &u32| {
            let stat = std::fs::read_to_string(format!("/proc/{pid}/stat")).expect("the process runs");
            let fields: Vec<&str> = stat.rsplit(')').next().unwrap_or("").split_whitespace().collect();
            let ticks = |at: usize| fields[at].parse::<f64>().unwrap();
            // User and system time are fields 14 and 15, in ticks of 10 ms on Linux.
            (ticks(11) + ticks(12)) * 10.0
        };
        self.processes.iter().map(used).sum()
    }

    pub async fn connect(&self) -> SendRequest<Full<Bytes>> {
        let stream = TokioNetwork.connect(&self.address).await.unwrap();
        let stream = self.tls.connect(&self.address, stream).await.unwrap();
        let (sender, connection) = handshake(TokioIo::new(stream)).await.unwrap();
        // If the connection fails, the next request reports it.
        tokio::spawn(async move { drop(connection.await) });
        sender
    }

    pub fn request(&self, method: Method, path: &str, body: String) -> Request<Full<Bytes>> {
        let content = if method == Method::PATCH {
            "application/merge-patch+json"
        } else {
            "application/json"
        };
        let mut request = Request::builder()
            .method(method)
            .uri(path)
            .header("host", &self.address)
            .header("user-agent", "trireme-bench")
            .header("content-type", content);
        if let Some(token) = &self.token {
            request = request.header("authorization", format!("Bearer {token}"));
        }
        request.body(Full::from(body)).unwrap()
    }

    /// Sends a request on a new connection. Returns status and body.
    pub async fn ask(&self, method: Method, path: &str, body: &Value) -> (u16, Value) {
        let body = if body.is_null() {
            String::new()
        } else {
            body.to_string()
        };
        let request = self.request(method, path, body);
        let response = self.connect().await.send_request(request).await.unwrap();
        let status = response.status().as_u16();
        let body = response.into_body().collect().await.unwrap().to_bytes();
        (status, serde_json::from_slice(&body).unwrap_or_default())
    }

    /// Creates an object unless it already exists.
    pub async fn ensure(&self, path: &str, object: &Value) {
        let (status, response) = self.ask(Method::POST, path, object).await;
        assert!(matches!(status, 200 | 201 | 409), "{path}: {response}");
    }

    /// Sends `total` requests from `clients` concurrent clients. Each waits for a response before its next request.
    pub async fn load(
        &self,
        clients: usize,
        total: usize,
        request: impl Fn(usize) -> Request<Full<Bytes>>,
    ) -> Measured {
        let mut connections = Vec::new();
        for _ in 0..clients {
            connections.push(self.connect().await);
        }
        let next = Arc::new(AtomicUsize::new(0));
        let started = Instant::now();
        let work = connections.into_iter().map(async |mut connection| {
            let mut latencies = Vec::new();
            loop {
                let number = next.fetch_add(1, Ordering::Relaxed);
                if number >= total {
                    return latencies;
                }
                let began = Instant::now();
                exchange(&mut connection, request(number)).await;
                latencies.push(began.elapsed());
            }
        });
        let latencies = futures::future::join_all(work).await.concat();
        Measured {
            latencies,
            elapsed: started.elapsed(),
            processor_ms: 0.0,
        }
    }
}

/// Sends a request and returns the whole response.
pub async fn exchange(connection: &mut SendRequest<Full<Bytes>>, request: Request<Full<Bytes>>) -> Bytes {
    connection.ready().await.unwrap();
    let response = connection.send_request(request).await.unwrap();
    let status = response.status();
    let body = whole(response.into_body()).await;
    assert!(
        status.is_success(),
        "{status}: {}",
        String::from_utf8_lossy(&body)
    );
    body
}

async fn whole(body: Incoming) -> Bytes {
    body.collect().await.unwrap().to_bytes()
}
