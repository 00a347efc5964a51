//! A store, API servers in this process, and a plain HTTPS client.

use crate::store::{Etcd, Store};
use apiserver_server::{
    ApiServer, ApiServerConfig, KubeletConfig, ServiceAccountConfig, ServingLimits, StoreConfig,
};
use bytes::Bytes;
use http::{HeaderMap, Method, Request, StatusCode};
use http_body_util::{BodyExt as _, Full};
use hyper::body::Incoming;
use hyper::client::conn::http1::{self, Connection, SendRequest};
use hyper_util::rt::TokioIo;
use serde_json::Value;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;
use support::{BoxedIo, Env, Network, SystemClock, TokioNetwork, WallClock};
use tempfile::TempDir;
use tokio::task::JoinHandle;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;
use trireme_tls::{CertificateAuthority, CertificateRequest, ClientTls, Identity, Usage};

pub const DEFAULT: &str = "/api/v1/namespaces/default";
pub const MAPS: &str = "/api/v1/namespaces/default/configmaps";
pub const PODS: &str = "/api/v1/namespaces/default/pods";
pub const ACCOUNTS: &str = "/api/v1/namespaces/default/serviceaccounts";
pub const ADMISSION: &str = "/apis/admissionregistration.k8s.io/v1";
pub const DEADLINE: Duration = Duration::from_secs(30);

/// Repeats `attempt` until it succeeds. Panics with its last error after [`DEADLINE`].
pub async fn eventually<T>(mut attempt: impl AsyncFnMut() -> anyhow::Result<T>) -> T {
    let deadline = Instant::now() + DEADLINE;
    loop {
        match attempt().await {
            Ok(found) => return found,
            Err(why) => assert!(Instant::now() < deadline, "{why}"),
        }
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
}

pub async fn until(what: &str, holds: impl AsyncFn() -> bool) {
    let deadline = Instant::now() + DEADLINE;
    while !holds().await {
        assert!(Instant::now() < deadline, "{what}: not in time");
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
}

/// Returns a CA's certificate for a server with this name.
pub fn serving(ca: &CertificateAuthority, name: &str) -> Identity {
    let request = CertificateRequest {
        common_name: name.to_owned(),
        organizations: Vec::new(),
        subject_alt_names: vec![name.to_owned()],
        usage: Usage::Server,
        validity: Duration::from_secs(3600),
    };
    ca.issue(&request, jiff::Timestamp::now()).expect("a certificate")
}

/// One CA, one store, and any number of API servers.
pub struct Cluster {
    store: Store,
    pub ca: CertificateAuthority,
    signing_key: String,
    directory: TempDir,
    pub servers: Vec<Server>,
    /// The store endpoints of the servers that are added from now on; else those of `store`.
    pub stores: Option<Vec<String>>,
    /// How the servers that are added from now on reach others.
    pub network: Arc<dyn Network>,
    pub descriptors: support::Descriptors,
    /// The wall clock of the servers that are added from now on.
    pub clock: Arc<dyn WallClock>,
    pub second_service_cidr: Option<&'static str>,
}

pub struct Server {
    pub address: SocketAddr,
    cancel: CancellationToken,
    task: JoinHandle<anyhow::Result<()>>,
}

impl Server {
    /// The error with which the server stops by itself.
    pub async fn failure(self) -> String {
        let stopped = tokio::time::timeout(DEADLINE, self.task)
            .await
            .expect("stops in time");
        stopped.expect("no panic").expect_err("an error").to_string()
    }

    /// Stops the server gracefully and waits for it.
    pub async fn stop(self) {
        self.cancel.cancel();
        let stopped = tokio::time::timeout(DEADLINE, self.task)
            .await
            .expect("stops in time");
        stopped.expect("no panic").expect("a clean stop");
    }
}

impl Cluster {
    /// A store with one ready API server.
    pub async fn start() -> Self {
        let mut cluster = Self::without_server().await;
        cluster.add_server().await;
        cluster
    }

    pub async fn without_server() -> Self {
        Self::new(Store::start_own().await)
    }

    /// Like [`Self::start`]. `xtask/src/tiers.rs` lists the modules that may use etcd.
    pub async fn start_on_etcd() -> Self {
        let mut cluster = Self::only_etcd().await;
        cluster.add_server().await;
        cluster
    }

    pub async fn only_etcd() -> Self {
        Self::new(Store::Etcd(Etcd::start().await))
    }

    pub fn etcd(&self) -> &Etcd {
        match &self.store {
            Store::Etcd(etcd) => etcd,
            Store::Own { .. } => panic!("this cluster has no etcd"),
        }
    }

    pub fn etcd_mut(&mut self) -> &mut Etcd {
        match &mut self.store {
            Store::Etcd(etcd) => etcd,
            Store::Own { .. } => panic!("this cluster has no etcd"),
        }
    }

    pub fn new(store: Store) -> Self {
        Self {
            store,
            ca: CertificateAuthority::generate("kubernetes", jiff::Timestamp::now()).expect("a root"),
            signing_key: trireme_tls::generate_key().expect("a key").serialize_pem(),
            directory: TempDir::new().expect("a folder"),
            servers: Vec::new(),
            stores: None,
            second_service_cidr: None,
            network: Arc::new(TokioNetwork),
            descriptors: support::Descriptors::for_process(),
            clock: Arc::new(SystemClock),
        }
    }

    pub fn issue(&self, name: &str, group: &str, usage: Usage) -> Identity {
        let request = CertificateRequest {
            common_name: name.to_owned(),
            organizations: vec![group.to_owned()],
            subject_alt_names: vec!["localhost".to_owned(), "127.0.0.1".to_owned()],
            usage,
            validity: Duration::from_secs(3600),
        };
        self.ca
            .issue(&request, jiff::Timestamp::now())
            .expect("a certificate")
    }

    pub async fn add_server(&mut self) {
        self.add_server_as("127.0.0.1").await;
    }

    /// A server that tells others to connect to `advertised`.
    pub async fn add_server_as(&mut self, advertised: &str) {
        self.add(advertised, |server| server).await;
    }

    /// Adds a server with additional options.
    pub async fn add_server_with(&mut self, more: impl FnOnce(ApiServer) -> ApiServer) {
        self.add("127.0.0.1", more).await;
    }

    async fn add(&mut self, advertised: &str, more: impl FnOnce(ApiServer) -> ApiServer) {
        self.launch(advertised, more).await;
        self.ready(self.servers.len() - 1).await;
    }

    /// Starts a server, and doesn't wait until it is ready.
    pub async fn launch(&mut self, advertised: &str, more: impl FnOnce(ApiServer) -> ApiServer) {
        let config = ApiServerConfig {
            listen: vec!["127.0.0.1:0".to_owned()],
            advertise_address: advertised.to_owned(),
            advertise_port: (advertised != "127.0.0.1").then_some(6443),
            serving: Some(self.issue("apiserver", "trireme", Usage::Server)),
            static_tokens: std::collections::BTreeMap::new(),
            client_ca_pem: self.ca.cert_pem().to_owned(),
            store: StoreConfig {
                endpoints: self.stores.clone().unwrap_or_else(|| self.store.endpoints()),
                tls: None,
                encryption_key: Some([3; 32]),
            },
            service_account: ServiceAccountConfig {
                signing_key_pem: self.signing_key.clone(),
                issuer: "https://kubernetes.default.svc".to_owned(),
            },
            service_cidr: "10.96.0.0/24".parse().expect("a range"),
            second_service_cidr: self
                .second_service_cidr
                .map(|range| range.parse().expect("a range")),
            node_ports: 30000..=32767,
            kubelet: Some(KubeletConfig {
                client: self.issue("kube-apiserver-kubelet-client", "system:masters", Usage::Client),
                client_files: None,
                insecure_tls: false,
                ca_pem: self.ca.cert_pem().to_owned(),
            }),
            limits: ServingLimits::default(),
        };
        let env = Env {
            net: Arc::clone(&self.network),
            descriptors: self.descriptors.clone(),
            clock: Arc::clone(&self.clock),
            ..Env::production()
        };
        let server = ApiServer::new(config, env).expect("a config");
        let bound = more(server).bind().await.expect("listens");
        let address = bound.addresses()[0];
        let cancel = CancellationToken::new();
        let task = tokio::spawn(bound.run(cancel.clone()));
        self.servers.push(Server {
            address,
            cancel,
            task,
        });
    }

    /// Waits until a server is ready.
    pub async fn ready(&self, server: usize) {
        let client = self.client_to(server, Some(&self.admin()));
        let is_ready = async || client.text("/readyz").await.0 == 200;
        until("the API server is ready", is_ready).await;
    }

    pub fn admin(&self) -> Identity {
        self.issue("kubernetes-admin", "system:masters", Usage::Client)
    }

    pub fn client_to(&self, server: usize, identity: Option<&Identity>) -> Client {
        Client {
            address: self.servers[server].address.to_string(),
            tls: ClientTls::with_alpn(self.ca.cert_pem(), identity, &[b"http/1.1"]).expect("TLS"),
            token: None,
        }
    }

    /// The administrator's client.
    pub fn client(&self) -> Client {
        self.client_to(0, Some(&self.admin()))
    }

    /// The administrator's clients of the first two servers.
    pub fn clients_of_two(&self) -> [Client; 2] {
        [0, 1].map(|server| self.client_to(server, Some(&self.admin())))
    }

    /// Writes an administrator's kubeconfig.
    pub fn kubeconfig(&self) -> PathBuf {
        use base64::Engine as _;
        let encode = |text: &str| base64::engine::general_purpose::STANDARD.encode(text);
        let admin = self.admin();
        let text = serde_json::json!({
            "apiVersion": "v1", "kind": "Config", "current-context": "t",
            "clusters": [{"name": "t", "cluster": {"server": format!("https://{}", self.servers[0].address),
                "certificate-authority-data": encode(self.ca.cert_pem())}}],
            "users": [{"name": "admin", "user": {"client-certificate-data": encode(&admin.cert_pem),
                "client-key-data": encode(&admin.key_pem)}}],
            "contexts": [{"name": "t", "context": {"cluster": "t", "user": "admin"}}],
        });
        let path = self.directory.path().join("kubeconfig");
        std::fs::write(&path, text.to_string()).expect("a kubeconfig");
        path
    }

    pub fn directory(&self) -> &std::path::Path {
        self.directory.path()
    }
}

/// A client that opens a new connection for each request.
#[derive(Clone)]
pub struct Client {
    pub address: String,
    pub tls: ClientTls,
    pub token: Option<String>,
}

impl Client {
    /// An HTTP/1.1 connection. It must be polled for requests to be sent.
    #[allow(clippy::disallowed_methods, reason = "the test controls the connection")]
    pub async fn connect(
        &self,
    ) -> (
        SendRequest<Full<Bytes>>,
        Connection<TokioIo<BoxedIo>, Full<Bytes>>,
    ) {
        let stream = TokioNetwork.connect(&self.address).await.expect("connects");
        let stream = self.tls.connect(&self.address, stream).await;
        let stream = TokioIo::new(stream.expect("a handshake"));
        http1::handshake(stream).await.expect("HTTP")
    }

    pub async fn open(
        &self,
        method: Method,
        path: &str,
        headers: &[(&str, &str)],
        body: Bytes,
    ) -> http::Response<Incoming> {
        let response = self.try_open(method, path, headers, body).await;
        response.expect("an answer")
    }

    /// Fails if the server closes the connection instead of responding.
    pub async fn try_open(
        &self,
        method: Method,
        path: &str,
        headers: &[(&str, &str)],
        body: Bytes,
    ) -> hyper::Result<http::Response<Incoming>> {
        let (mut sender, connection) = self.connect().await;
        tokio::spawn(connection.with_upgrades());
        let mut request = Request::builder()
            .method(method)
            .uri(path)
            .header("host", &self.address);
        for (name, value) in headers {
            request = request.header(*name, value.as_bytes());
        }
        if let Some(token) = &self.token {
            request = request.header("authorization", format!("Bearer {token}"));
        }
        sender
            .send_request(request.body(Full::new(body)).expect("a request"))
            .await
    }

    pub async fn send(
        &self,
        method: Method,
        path: &str,
        headers: &[(&str, &str)],
        body: Bytes,
    ) -> (StatusCode, HeaderMap, Bytes) {
        let response = self.open(method, path, headers, body).await;
        let (parts, body) = response.into_parts();
        (
            parts.status,
            parts.headers,
            body.collect().await.expect("a body").to_bytes(),
        )
    }

    /// Sends and decodes JSON.
    pub async fn json(&self, method: Method, path: &str, body: &Value) -> (u16, Value) {
        self.typed(method, path, "application/json", body).await
    }

    pub async fn typed(&self, method: Method, path: &str, content_type: &str, body: &Value) -> (u16, Value) {
        let bytes = if body.is_null() {
            Bytes::new()
        } else {
            Bytes::from(body.to_string())
        };
        let (status, _, body) = self
            .send(method, path, &[("content-type", content_type)], bytes)
            .await;
        let value = serde_json::from_slice(&body)
            .unwrap_or_else(|_| panic!("not JSON: {}", String::from_utf8_lossy(&body)));
        (status.as_u16(), value)
    }

    pub async fn merge(&self, path: &str, patch: &Value) -> (u16, Value) {
        self.typed(Method::PATCH, path, "application/merge-patch+json", patch)
            .await
    }

    /// Posts objects with new names until a response is the wanted one.
    pub async fn post_until(
        &self,
        path: &str,
        object: impl Fn(&str) -> Value,
        done: impl Fn(u16, &Value) -> bool,
    ) -> (u16, Value) {
        let mut round = 0;
        eventually(async || {
            round += 1;
            let (code, response) = self.post(path, object(&format!("wait-{round}"))).await;
            anyhow::ensure!(done(code, &response), "no effect: {response}");
            Ok((code, response))
        })
        .await
    }

    pub async fn get(&self, path: &str) -> (u16, Value) {
        self.json(Method::GET, path, &Value::Null).await
    }

    pub async fn text(&self, path: &str) -> (u16, String) {
        let (status, _, body) = self.send(Method::GET, path, &[], Bytes::new()).await;
        (status.as_u16(), String::from_utf8_lossy(&body).into_owned())
    }

    /// The value of a gauge without labels.
    pub async fn gauge(&self, name: &str) -> usize {
        let (_, metrics) = self.text("/metrics").await;
        let prefix = format!("{name} ");
        let value = metrics.lines().find_map(|line| line.strip_prefix(&prefix));
        value.expect("the gauge").parse().expect("a number")
    }

    pub async fn post(&self, path: &str, body: Value) -> (u16, Value) {
        self.json(Method::POST, path, &body).await
    }

    pub async fn create(&self, path: &str, body: Value) -> Value {
        let (code, created) = self.post(path, body).await;
        assert_eq!(code, 201, "{created}");
        created
    }

    /// Creates an object that has only a name.
    pub async fn create_named(&self, path: &str, name: &str) -> Value {
        let object = serde_json::json!({"metadata": {"name": name}});
        self.create(path, object).await
    }

    pub async fn delete(&self, path: &str) -> (u16, Value) {
        self.json(Method::DELETE, path, &Value::Null).await
    }

    /// Opens a watch.
    pub async fn watch(&self, path: &str) -> Watch {
        self.watch_with(path, &[]).await
    }

    pub async fn watch_with(&self, path: &str, headers: &[(&str, &str)]) -> Watch {
        let response = self.open(Method::GET, path, headers, Bytes::new()).await;
        assert_eq!(response.status(), StatusCode::OK);
        Watch {
            body: response.into_body(),
            buffer: Vec::new(),
        }
    }
}

/// An open watch, event by event.
pub struct Watch {
    body: Incoming,
    buffer: Vec<u8>,
}

impl Watch {
    /// The next event; `None` when the watch ended.
    pub async fn next(&mut self) -> Option<Value> {
        tokio::time::timeout(DEADLINE, self.read())
            .await
            .expect("an event in time")
    }

    async fn read(&mut self) -> Option<Value> {
        loop {
            if let Some(end) = self.buffer.iter().position(|byte| *byte == b'\n') {
                let line: Vec<u8> = self.buffer.drain(..=end).collect();
                return Some(serde_json::from_slice(&line).expect("an event"));
            }
            let frame = self.body.frame().await?.ok()?;
            if let Ok(data) = frame.into_data() {
                self.buffer.extend_from_slice(&data);
            }
        }
    }

    /// The next event as (type, name).
    pub async fn next_name(&mut self) -> (String, String) {
        let event = self.next().await.expect("an event");
        let text = |value: &Value| value.as_str().unwrap_or_default().to_owned();
        (text(&event["type"]), text(&event["object"]["metadata"]["name"]))
    }
}
