//! What operators add to a cluster: CRDs, webhooks and policies.
//!
//! The webhooks and policies match the creation of pods and allow it.

use super::server::Server;
use base64::Engine as _;
use bytes::Bytes;
use http::{Method, Request, Response};
use http_body_util::{BodyExt as _, Full};
use hyper::body::Incoming;
use hyper::service::service_fn;
use hyper_util::rt::TokioIo;
use serde_json::{Value, json};
use std::convert::Infallible;
use std::time::Duration;
use support::tls::{CertificateAuthority, CertificateRequest, ServerTls, Usage};
use support::{Network as _, TokioNetwork};

const CRDS: usize = 100;
const POLICIES: usize = 10;
const ADMISSION: &str = "/apis/admissionregistration.k8s.io/v1";

pub async fn install(server: &Server) {
    for number in 0..CRDS {
        let path = "/apis/apiextensions.k8s.io/v1/customresourcedefinitions";
        server.ensure(path, &crd(number)).await;
    }
    let rule =
        json!({"operations": ["CREATE"], "apiGroups": [""], "apiVersions": ["v1"], "resources": ["pods"]});
    for number in 0..POLICIES {
        let name = format!("bench-{number}");
        let policy = json!({"metadata": {"name": name}, "spec": {"matchConstraints": {"resourceRules": [rule]},
            "validations": [{"expression": "object.spec.containers.all(c, !c.image.endsWith(':latest') && \
                c.env.all(e, e.name.matches('^[A-Z0-9_]+$')))"}]}});
        server
            .ensure(&format!("{ADMISSION}/validatingadmissionpolicies"), &policy)
            .await;
        let binding =
            json!({"metadata": {"name": name}, "spec": {"policyName": name, "validationActions": ["Deny"]}});
        server
            .ensure(
                &format!("{ADMISSION}/validatingadmissionpolicybindings"),
                &binding,
            )
            .await;
    }
    let (port, ca) = serve().await;
    // The webhooks of an interrupted run point to a closed port.
    remove_webhooks(server).await;
    for kind in ["mutating", "validating"] {
        let path = format!("{ADMISSION}/{kind}webhookconfigurations");
        let hook = json!({"name": "bench.example.com", "sideEffects": "None", "admissionReviewVersions": ["v1"],
            "clientConfig": {"url": format!("https://127.0.0.1:{port}/{kind}"), "caBundle": ca}, "rules": [rule]});
        server
            .ensure(&path, &json!({"metadata": {"name": "bench"}, "webhooks": [hook]}))
            .await;
    }
    while !is_served(server).await {
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
}

/// Removes the webhooks, which would otherwise block all pod creations once this process has ended.
pub async fn remove_webhooks(server: &Server) {
    for kind in ["mutating", "validating"] {
        let path = format!("{ADMISSION}/{kind}webhookconfigurations/bench");
        server.ask(Method::DELETE, &path, &Value::Null).await;
    }
}

async fn is_served(server: &Server) -> bool {
    let path = "/apis/bench.example.com/v1";
    let (_, found) = server.ask(Method::GET, path, &Value::Null).await;
    found["resources"]
        .as_array()
        .is_some_and(|resources| resources.len() >= CRDS)
}

/// Builds a CRD of a typical operator's size: some tens of fields in three levels.
fn crd(number: usize) -> Value {
    let leaf = |field: usize| json!({"type": "string", "maxLength": 100, "description": format!("What field {field} is good for, in a sentence.")});
    let object = |fields: Value| json!({"type": "object", "properties": fields});
    let leaves: Value = (0..20)
        .map(|field| (format!("field{field}"), leaf(field)))
        .collect();
    let parts: Value = (0..5)
        .map(|part| (format!("part{part}"), object(leaves.clone())))
        .collect();
    let schema = object(json!({"spec": object(parts), "status": object(leaves)}));
    json!({"apiVersion": "apiextensions.k8s.io/v1", "kind": "CustomResourceDefinition",
        "metadata": {"name": format!("things{number}.bench.example.com")},
        "spec": {"group": "bench.example.com", "scope": "Namespaced",
            "names": {"plural": format!("things{number}"), "singular": format!("thing{number}"), "kind": format!("Thing{number}"),
                "listKind": format!("Thing{number}List")},
            "versions": [{"name": "v1", "served": true, "storage": true, "schema": {"openAPIV3Schema": schema}}]}})
}

/// Starts a webhook in this process and returns its port and CA.
async fn serve() -> (u16, String) {
    let now = jiff::Timestamp::now();
    let ca = CertificateAuthority::generate("bench", now).unwrap();
    let request = CertificateRequest {
        common_name: "webhook".to_owned(),
        organizations: Vec::new(),
        subject_alt_names: vec!["127.0.0.1".to_owned()],
        usage: Usage::Server,
        validity: Duration::from_secs(24 * 3600),
    };
    let tls = ServerTls::new(&ca.issue(&request, now).unwrap(), None, false).unwrap();
    let listener = TokioNetwork.listen("127.0.0.1:0").await.unwrap();
    let port = listener.local_addr().unwrap().port();
    tokio::spawn(async move {
        while let Ok((stream, _)) = listener.accept().await {
            let tls = tls.clone();
            tokio::spawn(async move {
                let (stream, _) = tls.accept(stream).await.unwrap();
                let connection = hyper::server::conn::http1::Builder::new()
                    .serve_connection(TokioIo::new(stream), service_fn(allow));
                // The connection ends when the API server closes it.
                drop(connection.await);
            });
        }
    });
    let bundle = base64::engine::general_purpose::STANDARD.encode(ca.cert_pem());
    (port, bundle)
}

async fn allow(request: Request<Incoming>) -> Result<Response<Full<Bytes>>, Infallible> {
    let body = request.into_body().collect().await.unwrap().to_bytes();
    let review: Value = serde_json::from_slice(&body).unwrap();
    let response = json!({"apiVersion": "admission.k8s.io/v1", "kind": "AdmissionReview",
        "response": {"uid": review["request"]["uid"], "allowed": true}});
    Ok(Response::new(Full::from(response.to_string())))
}
