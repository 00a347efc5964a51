//! A webhook server for tests, on loopback.

use crate::cluster::Cluster;
use bytes::Bytes;
use http::{Request, Response};
use http_body_util::{BodyExt as _, Full};
use hyper::body::Incoming;
use hyper_util::rt::TokioIo;
use serde_json::{Value, json};
use std::sync::{Arc, Mutex};
use support::{Network as _, TokioNetwork};
use trireme_tls::{ServerTls, Usage};

type Reply = dyn Fn(&str, Value) -> Value + Send + Sync;

pub struct WebhookServer {
    pub port: u16,
    ca_bundle: String,
    /// The requests of the `AdmissionReview`s, in order.
    seen: Arc<Mutex<Vec<Value>>>,
}

impl WebhookServer {
    /// `reply` makes the `response` of a `request`; its uid is added.
    pub async fn start(cluster: &Cluster, reply: impl Fn(&Value) -> Value + Send + Sync + 'static) -> Self {
        use base64::Engine as _;
        let seen: Arc<Mutex<Vec<Value>>> = Arc::default();
        let calls = Arc::clone(&seen);
        let port = serve_json(cluster, move |path, mut review| {
            let mut asked = review["request"].take();
            asked["path"] = json!(path);
            calls.lock().expect("no panic").push(asked.clone());
            let mut response = reply(&asked);
            response["uid"] = asked["uid"].clone();
            review["response"] = response;
            review
        })
        .await;
        Self {
            port,
            ca_bundle: base64::engine::general_purpose::STANDARD.encode(cluster.ca.cert_pem()),
            seen,
        }
    }

    pub fn seen(&self) -> Vec<Value> {
        self.seen.lock().expect("no panic").clone()
    }

    /// One webhook of a configuration, about `resources` of every group, with `change` on top.
    pub fn hook(&self, name: &str, operations: &[&str], resources: &[&str], change: &Value) -> Value {
        let mut hook = json!({"name": format!("{name}.example.com"), "sideEffects": "None",
            "admissionReviewVersions": ["v1"], "timeoutSeconds": 5,
            "clientConfig": {"url": format!("https://127.0.0.1:{}/{name}", self.port), "caBundle": self.ca_bundle},
            "rules": [{"operations": operations, "apiGroups": ["*"], "apiVersions": ["*"], "resources": resources}]});
        for (field, value) in change.as_object().into_iter().flatten() {
            hook[field] = value.clone();
        }
        hook
    }
}

/// Serves POST requests for any path with JSON. Returns its port on loopback.
pub async fn serve_json(
    cluster: &Cluster,
    reply: impl Fn(&str, Value) -> Value + Send + Sync + 'static,
) -> u16 {
    let identity = cluster.issue("webhook", "webhooks", Usage::Server);
    let tls = ServerTls::new(&identity, None, false).expect("TLS");
    let listener = TokioNetwork.listen("127.0.0.1:0").await.expect("a port");
    let port = listener.local_addr().expect("an address").port();
    let reply: Arc<Reply> = Arc::new(reply);
    tokio::spawn(async move {
        while let Ok((stream, _)) = listener.accept().await {
            let tls = tls.clone();
            let reply = Arc::clone(&reply);
            tokio::spawn(async move {
                let Ok((stream, _)) = tls.accept(stream).await else {
                    return;
                };
                let service = hyper::service::service_fn(move |request| treat(request, Arc::clone(&reply)));
                // It doesn't matter if a client disconnects early.
                let _ = hyper::server::conn::http1::Builder::new()
                    .serve_connection(TokioIo::new(stream), service)
                    .await;
            });
        }
    });
    port
}

async fn treat(request: Request<Incoming>, reply: Arc<Reply>) -> Result<Response<Full<Bytes>>, !> {
    let path = request.uri().path().to_owned();
    let body = request.into_body().collect().await.expect("a body").to_bytes();
    let posted: Value = serde_json::from_slice(&body).expect("JSON");
    Ok(Response::new(Full::from(reply(&path, posted).to_string())))
}

/// The response that changes an object.
pub fn patched(operations: &Value) -> Value {
    use base64::Engine as _;
    let patch = base64::engine::general_purpose::STANDARD.encode(operations.to_string());
    json!({"allowed": true, "patchType": "JSONPatch", "patch": patch})
}
