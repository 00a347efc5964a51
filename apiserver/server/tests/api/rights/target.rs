//! The server under test, and a user's connection to it.

use crate::cluster::{Client, Cluster, DEADLINE};
use crate::kubectl::kubectl;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use http_body_util::{BodyExt as _, Full};
use hyper::client::conn::http1::SendRequest;
use serde_json::Value;
use std::path::{Path, PathBuf};
use trireme_tls::{ClientTls, Identity};

/// Names the administrator's kubeconfig of a throw-away kube-apiserver, which is then tested in
/// place of ours.
const REFERENCE: &str = "TRIREME_REFERENCE_KUBECONFIG";
/// `cluster.script` creates it.
const JOIN_TOKEN: &str = "abcdef.0123456789abcdef";

pub fn data_file(name: &str) -> PathBuf {
    Path::new(&std::env::var_os("CARGO_MANIFEST_DIR").expect("cargo sets it"))
        .join("rights")
        .join(name)
}

pub struct Target {
    root: Client,
    anonymous: Client,
    own: Option<Cluster>,
}

impl Target {
    pub async fn start() -> Self {
        if let Some(kubeconfig) = std::env::var_os(REFERENCE) {
            return Self::reference(Path::new(&kubeconfig)).await;
        }
        let cluster = Cluster::start_on_etcd().await;
        Self {
            root: cluster.client(),
            anonymous: cluster.client_to(0, None),
            own: Some(cluster),
        }
    }

    async fn reference(kubeconfig: &Path) -> Self {
        let (_, text) = kubectl(
            kubeconfig,
            &["config", "view", "--flatten", "--minify", "-o=json"],
        )
        .await;
        let config: Value = serde_json::from_str(&text).expect("a kubeconfig");
        let cluster = &config["clusters"][0]["cluster"];
        let user = &config["users"][0]["user"];
        let pem = |data: &Value| {
            let bytes = STANDARD.decode(data.as_str().expect("certificates and a key"));
            String::from_utf8(bytes.expect("base64")).expect("PEM")
        };
        let ca = pem(&cluster["certificate-authority-data"]);
        let client = |identity: Option<&Identity>| Client {
            address: cluster["server"]
                .as_str()
                .expect("a server")
                .replace("https://", ""),
            tls: ClientTls::with_alpn(&ca, identity, &[b"http/1.1"]).expect("TLS"),
            token: None,
        };
        let identity = Identity {
            cert_pem: pem(&user["client-certificate-data"]),
            key_pem: pem(&user["client-key-data"]),
        };
        let target = Self {
            root: client(Some(&identity)),
            anonymous: client(None),
            own: None,
        };
        // No controller aggregates `view`, `edit` and `admin` there.
        // They get the rules that they have in 1.36.
        for role in &kubeschema::startup_objects()["clusterroles"] {
            if let Some(name @ ("view" | "edit" | "admin")) = role["metadata"]["name"].as_str() {
                let path = format!("/apis/rbac.authorization.k8s.io/v1/clusterroles/{name}");
                let reply = target
                    .session("root")
                    .send("PATCH", &path, &role.to_string())
                    .await;
                assert_eq!(reply.code, 200, "{}", reply.body);
            }
        }
        target
    }

    pub fn is_reference(&self) -> bool {
        self.own.is_none()
    }

    /// `user` is `root`, `anonymous`, `join-token`, or `NAME [GROUP | KEY=VALUE]...`, who is impersonated.
    pub fn session(&self, user: &str) -> Session {
        let header = |(index, word): (usize, &str)| match (index, word.split_once('=')) {
            (0, _) => ("impersonate-user".to_owned(), word.to_owned()),
            (_, None) => ("impersonate-group".to_owned(), word.to_owned()),
            (_, Some((key, value))) => (format!("impersonate-extra-{key}"), value.to_owned()),
        };
        let (client, headers) = match user {
            "root" => (&self.root, Vec::new()),
            "anonymous" => (&self.anonymous, Vec::new()),
            "join-token" => (
                &self.anonymous,
                vec![("authorization".to_owned(), format!("Bearer {JOIN_TOKEN}"))],
            ),
            _ => (&self.root, user.split(' ').enumerate().map(header).collect()),
        };
        Session {
            client: client.clone(),
            headers,
            dry_run: user != "root",
            connection: None,
        }
    }
}

pub struct Session {
    client: Client,
    headers: Vec<(String, String)>,
    /// Only `root` changes anything, so no result depends on the requests of other users.
    dry_run: bool,
    connection: Option<SendRequest<Full<Bytes>>>,
}

pub struct Reply {
    pub code: u16,
    pub body: String,
}

impl Session {
    /// `action` is a method of HTTP, `WATCH` or `APPLY`. `PATCH` sends a merge patch.
    pub async fn send(&mut self, action: &str, path: &str, body: &str) -> Reply {
        let (method, content_type, parameter) = match action {
            "WATCH" => ("GET", "application/json", Some("watch=1")),
            "APPLY" => (
                "PATCH",
                "application/apply-patch+yaml",
                Some("fieldManager=test&force=true"),
            ),
            "PATCH" => (action, "application/merge-patch+json", None),
            _ => (action, "application/json", None),
        };
        let dry_run = (self.dry_run && method != "GET").then_some("dryRun=All");
        let mut uri = path.to_owned();
        for parameter in parameter.into_iter().chain(dry_run) {
            uri.push(if uri.contains('?') { '&' } else { '?' });
            uri.push_str(parameter);
        }
        let mut request = http::Request::builder()
            .method(method)
            .uri(&uri)
            .header("host", &self.client.address)
            .header("content-type", content_type);
        for (name, value) in &self.headers {
            request = request.header(name, value);
        }
        let request = request.body(Full::from(body.to_owned())).expect("a request");
        let watches = action == "WATCH" || path.contains("/watch/");
        match tokio::time::timeout(DEADLINE, self.exchange(request, watches)).await {
            Ok(Ok(reply)) => reply,
            Ok(Err(error)) => panic!("{action} {uri}: {error}"),
            Err(_) => panic!("{action} {uri}: no response"),
        }
    }

    async fn exchange(&mut self, request: http::Request<Full<Bytes>>, watches: bool) -> hyper::Result<Reply> {
        let mut sender = match self.connection.take() {
            Some(sender) => sender,
            None => {
                let (sender, connection) = self.client.connect().await;
                tokio::spawn(connection);
                sender
            }
        };
        let response = sender.send_request(request).await?;
        let code = response.status().as_u16();
        if watches && code == 200 {
            return Ok(Reply {
                code,
                body: String::new(),
            });
        }
        let body = response.into_body().collect().await?.to_bytes();
        if sender.ready().await.is_ok() {
            self.connection = Some(sender);
        }
        Ok(Reply {
            code,
            body: String::from_utf8_lossy(&body).into_owned(),
        })
    }
}
