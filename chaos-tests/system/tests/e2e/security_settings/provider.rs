//! An identity provider over HTTPS: OIDC issuers under any name, and a webhook for both kinds of review.

use base64::Engine as _;
use base64::engine::general_purpose::{STANDARD, URL_SAFE_NO_PAD};
use http::{Request, Response, StatusCode};
use http_body_util::BodyExt as _;
use hyper::body::Incoming;
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper_util::rt::TokioIo;
use jiff::Timestamp;
use jwt::{Algorithm, EncodingKey, Header};
use serde_json::{Value, json};
use std::sync::Arc;
use std::time::Duration;
use tokio::net::TcpListener;
use tokio::runtime::Runtime;
use trireme_tls::{CertificateAuthority, CertificateRequest, ServerTls, Usage};

/// The only token that the webhook knows. It belongs to the user `robot`.
pub const ROBOT_TOKEN: &str = "token-of-robot";
/// The webhook requires this token from the API server.
const WEBHOOK_TOKEN: &str = "token-of-apiserver";

pub struct Provider {
    pub url: String,
    pub ca_pem: String,
    key: EncodingKey,
    _runtime: Runtime,
}

struct Site {
    url: String,
    tls: ServerTls,
    keys: Value,
}

impl Provider {
    pub fn start() -> Self {
        let ca = CertificateAuthority::generate("provider CA", Timestamp::now()).expect("a CA");
        let request = CertificateRequest {
            common_name: "provider".to_owned(),
            organizations: Vec::new(),
            subject_alt_names: vec!["127.0.0.1".to_owned()],
            usage: Usage::Server,
            validity: Duration::from_secs(3600),
        };
        let identity = ca.issue(&request, Timestamp::now()).expect("a certificate");
        let key = trireme_tls::generate_key().expect("a key");
        // An uncompressed point is one byte for the format and two coordinates.
        let (x, y) = key.public_key_raw()[1..].split_at(32);
        let runtime = Runtime::new().expect("a runtime");
        let listener = runtime
            .block_on(TcpListener::bind("127.0.0.1:0"))
            .expect("a port");
        let url = format!("https://{}", listener.local_addr().expect("an address"));
        let site = Site {
            url: url.clone(),
            tls: ServerTls::new(&identity, None, false).expect("TLS"),
            keys: json!({"keys": [{"kty": "EC", "crv": "P-256", "alg": "ES256", "kid": "1",
                "x": URL_SAFE_NO_PAD.encode(x), "y": URL_SAFE_NO_PAD.encode(y)}]}),
        };
        runtime.spawn(Arc::new(site).serve(listener));
        Self {
            url,
            ca_pem: ca.cert_pem().to_owned(),
            key: EncodingKey::from_ec_der(&key.serialize_der()),
            _runtime: runtime,
        }
    }

    pub fn id_token(&self, issuer: &str, mut claims: Value) -> String {
        claims["iss"] = json!(format!("{}/{issuer}", self.url));
        claims["exp"] = json!(Timestamp::now().as_second() + 3600);
        let header = Header {
            kid: Some("1".to_owned()),
            ..Header::new(Algorithm::ES256)
        };
        jwt::sign(&header, &claims, &self.key).expect("a token")
    }

    /// The kubeconfig for the webhook.
    pub fn kubeconfig(&self) -> String {
        format!(
            "current-context: c
contexts: [{{name: c, context: {{cluster: c, user: u}}}}]
clusters: [{{name: c, cluster: {{server: '{}/review', certificate-authority-data: {}}}}}]
users: [{{name: u, user: {{token: {WEBHOOK_TOKEN}}}}}]
",
            self.url,
            STANDARD.encode(&self.ca_pem)
        )
    }
}

impl Site {
    async fn serve(self: Arc<Self>, listener: TcpListener) {
        loop {
            let (stream, _) = listener.accept().await.expect("a connection");
            let site = self.clone();
            tokio::spawn(async move {
                let (stream, _) = site.tls.accept(Box::new(stream)).await?;
                let service = service_fn(|request| site.respond(request));
                http1::Builder::new()
                    .serve_connection(TokioIo::new(stream), service)
                    .await?;
                anyhow::Ok(())
            });
        }
    }

    async fn respond(&self, request: Request<Incoming>) -> anyhow::Result<Response<String>> {
        let (head, body) = request.into_parts();
        let url = &self.url;
        let path = head.uri.path();
        let credentials = head.headers.get("authorization");
        let document = if let Some(issuer) = path.strip_suffix("/.well-known/openid-configuration") {
            Some(json!({"issuer": format!("{url}{issuer}"), "jwks_uri": format!("{url}/keys")}))
        } else if path == "/keys" {
            Some(self.keys.clone())
        } else if credentials.is_some_and(|given| *given == format!("Bearer {WEBHOOK_TOKEN}")) {
            decide(serde_json::from_slice(&body.collect().await?.to_bytes())?)
        } else {
            None
        };
        Ok(match document {
            Some(document) => Response::new(document.to_string()),
            None => Response::builder()
                .status(StatusCode::BAD_REQUEST)
                .body(String::new())?,
        })
    }
}

/// Fills in the status of a review. The namespace decides about access.
fn decide(mut review: Value) -> Option<Value> {
    let spec = &review["spec"];
    review["status"] = match (
        spec["token"].as_str(),
        spec["resourceAttributes"]["namespace"].as_str(),
    ) {
        (Some(ROBOT_TOKEN), _) => json!({"authenticated": true, "user": {"username": "robot"}}),
        (Some(_), _) => json!({"authenticated": false}),
        (_, Some("granted")) => json!({"allowed": true}),
        (_, Some("denied")) => json!({"allowed": false, "denied": true}),
        (_, Some("failing")) => return None,
        _ => json!({"allowed": false}),
    };
    Some(review)
}
