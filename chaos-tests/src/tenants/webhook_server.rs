//! An admission webhook on the users' machine, and its registration.
//!
//! API servers reach webhooks only over TLS. A fixed Ed25519 key gives every record the same length in every
//! run, and lengths are all that the trace has of connections to [`TLS_PORT`].

use super::Tenant;
use crate::identities::USERS;
use http_body_util::BodyExt as _;
use hyper::body::Incoming;
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper_util::rt::TokioIo;
use k8s_openapi::ByteString;
use serde_json::{Value, json};
use std::time::Duration;
use support::Env;
use support::sim::TLS_PORT;
use trireme_tls::{Identity, ServerTls};

/// The label that the hook `stamp` adds. Its value is the object's name.
pub(crate) const STAMP: &str = "stamp";
/// The label of the objects that the hook `check` denies.
pub(crate) const CONTRABAND: &str = "contraband";
/// How long the hook `delay` takes.
const DELAY: Duration = Duration::from_secs(3);
/// What precedes the 32 bytes of an Ed25519 key in PKCS #8 (RFC 8410, section 7).
const PKCS8_PREFIX: &[u8] = b"\x30\x2e\x02\x01\x00\x30\x05\x06\x03\x2b\x65\x70\x04\x22\x04\x20";

fn identity() -> Identity {
    let key = rcgen::KeyPair::try_from([PKCS8_PREFIX, &[1; 32]].concat()).expect("any 32 bytes are a key");
    let request = rcgen::CertificateParams::new([USERS.to_owned()]).expect("a host name");
    Identity {
        cert_pem: request.self_signed(&key).expect("a certificate").pem(),
        key_pem: key.serialize_pem(),
    }
}

/// Has `hook` called for the creation of Secrets whose label `tenant` is the tenant's name.
/// `phase` is `mutating` or `validating`.
pub(super) async fn register(tenant: &Tenant, phase: &str, hook: &str) {
    let configuration = json!({"metadata": {"name": hook}, "webhooks": [{
        "name": format!("{hook}.example.com"),
        "clientConfig": {
            "url": format!("https://{USERS}:{TLS_PORT}/{hook}"),
            "caBundle": ByteString(identity().cert_pem.into_bytes()),
        },
        "rules": [{"apiGroups": [""], "apiVersions": ["v1"], "resources": ["secrets"], "operations": ["CREATE"]}],
        "objectSelector": {"matchLabels": {"tenant": tenant.user.name}},
        "sideEffects": "None",
        "admissionReviewVersions": ["v1"],
    }]});
    let collection = format!("/apis/admissionregistration.k8s.io/v1/{phase}webhookconfigurations");
    tenant.create(&collection, &configuration).await;
}

/// Serves until the world ends.
pub(crate) async fn serve(env: Env) {
    let listener = env.net.listen(&format!("{USERS}:{TLS_PORT}")).await;
    let tls = ServerTls::new(&identity(), None, false).expect("a valid identity");
    let mut incoming = trireme_grpc::incoming(&env, listener.expect("a free port"), Some(tls));
    while let Some(accepted) = incoming.recv().await {
        let Ok(stream) = accepted else { continue };
        let mut server = http1::Builder::new();
        let served = server
            .auto_date_header(false)
            .serve_connection(TokioIo::new(stream), service_fn(review));
        tokio::task::spawn_local(served);
    }
}

async fn review(request: http::Request<Incoming>) -> anyhow::Result<http::Response<String>> {
    let (head, body) = request.into_parts();
    let review: Value = serde_json::from_slice(&body.collect().await?.to_bytes())?;
    let metadata = &review["request"]["object"]["metadata"];
    let mut response = json!({"uid": review["request"]["uid"], "allowed": true});
    match head.uri.path() {
        "/stamp" => {
            let patch = json!([{"op": "add", "path": format!("/metadata/labels/{STAMP}"), "value": metadata["name"]}]);
            response["patch"] = json!(ByteString(patch.to_string().into_bytes()));
            response["patchType"] = "JSONPatch".into();
        }
        "/check" => response["allowed"] = metadata["labels"][CONTRABAND].is_null().into(),
        "/delay" => tokio::time::sleep(DELAY).await,
        other => anyhow::bail!("there is no hook {other}"),
    }
    let review = json!({"apiVersion": review["apiVersion"], "kind": review["kind"], "response": response});
    Ok(http::Response::new(review.to_string()))
}
