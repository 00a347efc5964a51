//! A real control plane in this process: Debian's etcd behind our API server, with the controllers on top.

use apiserver_server::{ApiServer, ApiServerConfig, ServiceAccountConfig, ServingLimits, StoreConfig};
use controllers::{Config, ControllerManager, InvalidWrites, SigningConfig};
use kube::Client;
use kubeclient::{ClientConfig, Credentials};
use std::future::Future;
use std::process::{Child, Command, Stdio};
use std::time::Duration;
use support::Env;
use tempfile::TempDir;
use test_ports::free_port;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;
use trireme_tls::{CertificateAuthority, CertificateRequest, Identity, Usage};

/// Every condition must hold within this time; the machine may be busy.
const DEADLINE: Duration = Duration::from_secs(120);

pub struct Cluster {
    pub client: Client,
    cancel: CancellationToken,
    invalid_writes: InvalidWrites,
    etcd: Child,
    store_port: u16,
    _directory: TempDir,
}

impl Drop for Cluster {
    fn drop(&mut self) {
        self.cancel.cancel();
        let _ = self.etcd.kill();
        let _ = self.etcd.wait();
        if let Some(write) = self.invalid_writes.first() {
            // A second panic would abort the process.
            assert!(std::thread::panicking(), "{write}");
            eprintln!("{write}");
        }
    }
}

impl Cluster {
    /// Writes to the store directly, bypassing the API server.
    pub fn put(&self, key: &str, value: &str) {
        let endpoint = format!("--endpoints=127.0.0.1:{}", self.store_port);
        assert!(
            Command::new("etcdctl")
                .args([&endpoint, "put", key, value])
                .status()
                .unwrap()
                .success()
        );
    }

    pub async fn create(&self, path: String, body: serde_json::Value) -> kube::Result<String> {
        let request = http::Request::post(path).header("content-type", "application/json");
        self.client
            .request_text(request.body(body.to_string().into_bytes()).unwrap())
            .await
    }

    pub async fn start() -> Self {
        let env = Env::production();
        let directory = tempfile::tempdir().unwrap();
        let store = free_port();
        let peer = free_port();
        let etcd = start_etcd(directory.path(), store, peer);
        let ca = CertificateAuthority::generate("kubernetes", env.clock.now()).unwrap();
        let config = ApiServerConfig {
            listen: vec!["127.0.0.1:0".into()],
            advertise_address: "127.0.0.1".into(),
            advertise_port: None,
            serving: Some(issue(&ca, &env, "apiserver", "trireme", Usage::Server)),
            static_tokens: std::collections::BTreeMap::new(),
            client_ca_pem: ca.cert_pem().to_owned(),
            store: StoreConfig {
                endpoints: vec![format!("127.0.0.1:{store}")],
                tls: None,
                encryption_key: None,
            },
            service_account: ServiceAccountConfig {
                signing_key_pem: trireme_tls::generate_key().unwrap().serialize_pem(),
                issuer: "https://kubernetes.default.svc.cluster.local".into(),
            },
            service_cidr: "10.96.0.0/12".parse().unwrap(),
            second_service_cidr: None,
            node_ports: 30000..=32767,
            kubelet: None,
            limits: ServingLimits::default(),
        };
        wait("the store to listen", || async {
            tokio::net::TcpStream::connect(("127.0.0.1", store)).await.ok()
        })
        .await;
        let bound = ApiServer::new(config, env.clone()).unwrap().bind().await.unwrap();
        let address = bound.addresses()[0];
        let cancel = CancellationToken::new();
        tokio::spawn(bound.run(cancel.clone()));
        let connect = ClientConfig {
            servers: vec![address.to_string()],
            ca_pem: Some(ca.cert_pem().to_owned()),
            credentials: Credentials::Certificate(issue(&ca, &env, "admin", "system:masters", Usage::Client)),
            user_agent: "controllers-test".into(),
        };
        let client = kubeclient::client(&env, &connect).unwrap();
        let mut config = Config::new(connect, "test");
        config.root_ca_pem = Some(ca.cert_pem().to_owned());
        config.cluster_cidr = Some("10.244.0.0/16".into());
        config.signing = Some(SigningConfig {
            cert_pem: ca.cert_pem().to_owned(),
            key_pem: ca.key_pem().to_owned(),
            duration: Duration::from_secs(3600),
        });
        let manager = ControllerManager::new(config, env).unwrap();
        let invalid_writes = manager.invalid_writes();
        tokio::spawn(manager.run(cancel.clone()));
        Self {
            client,
            cancel,
            invalid_writes,
            etcd,
            store_port: store,
            _directory: directory,
        }
    }
}

fn issue(ca: &CertificateAuthority, env: &Env, name: &str, group: &str, usage: Usage) -> Identity {
    let request = CertificateRequest {
        common_name: name.to_owned(),
        organizations: vec![group.to_owned()],
        subject_alt_names: vec!["localhost".to_owned(), "127.0.0.1".to_owned()],
        usage,
        validity: Duration::from_hours(24),
    };
    ca.issue(&request, env.clock.now()).unwrap()
}

fn start_etcd(directory: &std::path::Path, client: u16, peer: u16) -> Child {
    let url = |port: u16| format!("http://127.0.0.1:{port}");
    Command::new("/usr/bin/etcd")
        .args(["--data-dir", directory.join("etcd").to_str().unwrap()])
        .args([
            "--listen-client-urls",
            &url(client),
            "--advertise-client-urls",
            &url(client),
        ])
        .args([
            "--listen-peer-urls",
            &url(peer),
            "--initial-advertise-peer-urls",
            &url(peer),
        ])
        .args(["--initial-cluster", &format!("default={}", url(peer))])
        .args(["--unsafe-no-fsync", "--logger", "zap", "--log-level", "error"])
        .stdout(Stdio::null())
        .stderr(Stdio::null())
        .spawn()
        .expect("etcd is installed (Debian package etcd-server)")
}

/// Polls `ask` until it returns a value.
pub async fn wait<T, F: Future<Output = Option<T>>>(what: &str, mut ask: impl FnMut() -> F) -> T {
    let started = Instant::now();
    loop {
        if let Some(response) = ask().await {
            return response;
        }
        assert!(started.elapsed() < DEADLINE, "waited too long for {what}");
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
}
