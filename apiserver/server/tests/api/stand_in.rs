//! The settings that the server has only under the name kube-apiserver.

use crate::cluster::{Cluster, PODS};
use apiserver_server::{OptionalApi, RequestHeaders, TransportSecurity};
use bytes::Bytes;
use http::{HeaderName, Method};
use jiff::Timestamp;
use serde_json::{Value, json};
use std::time::Duration;
use trireme_tls::{CertificateAuthority, CertificateRequest, Identity, ProxyTrust, Usage};

#[tokio::test(flavor = "multi_thread")]
async fn only_an_allowed_proxy_names_the_user_in_headers() {
    let now = Timestamp::now();
    let ca = CertificateAuthority::generate("proxies", now).expect("a root");
    let [proxy, unlisted] = ["gate", "other"].map(|name| {
        let request = CertificateRequest {
            common_name: name.to_owned(),
            organizations: vec!["system:masters".to_owned()],
            subject_alt_names: Vec::new(),
            usage: Usage::Client,
            validity: Duration::from_secs(600),
        };
        ca.issue(&request, now).expect("a certificate")
    });
    let trust = ProxyTrust {
        ca_pem: ca.cert_pem().to_owned(),
        names: vec!["gate".to_owned()],
    };
    let one = |name| vec![HeaderName::from_static(name)];
    let headers = RequestHeaders {
        username: one("x-user"),
        uid: one("x-uid"),
        groups: one("x-group"),
        extra_prefixes: one("x-extra-"),
    };
    let mut cluster = Cluster::without_server().await;
    cluster
        .add_server_with(|server| server.with_authenticating_proxies(trust, headers).expect("a CA"))
        .await;
    let who = async |certificate: Option<&Identity>, name: &str| {
        let headers = [
            ("content-type", "application/json"),
            ("x-user", name),
            ("x-uid", "7"),
            ("x-group", "dev"),
            ("x-group", "ops"),
            ("x-extra-example.com%2fteam", "blue"),
        ];
        let path = "/apis/authentication.k8s.io/v1/selfsubjectreviews";
        let client = cluster.client_to(0, certificate);
        let (status, _, body) = client.send(Method::POST, path, &headers, "{}".into()).await;
        let review: Value = serde_json::from_slice(&body).expect("JSON");
        (status.as_u16(), review["status"]["userInfo"].clone())
    };
    let ann = json!({"username": "ann", "uid": "7", "groups": ["dev", "ops", "system:authenticated"],
        "extra": {"example.com/team": ["blue"]}});
    assert_eq!(who(Some(&proxy), "ann").await, (201, ann));
    assert_eq!(who(Some(&proxy), "").await.0, 401, "a proxy is no user");
    let returned = [("x-user", "ann"), ("trireme-for-agent", "true")];
    let client = cluster.client_to(0, Some(&proxy));
    assert_eq!(
        client
            .send(Method::GET, "/version", &returned, Bytes::new())
            .await
            .0,
        401
    );
    assert_eq!(who(Some(&unlisted), "ann").await.0, 401);
    assert_eq!(who(None, "ann").await.0, 403, "the user is anonymous");
    let namesake = cluster.issue("gate", "dev", Usage::Client);
    assert_eq!(who(Some(&namesake), "ann").await.1["username"], "gate");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_disabled_api_is_neither_served_nor_discovered() {
    let names = ["apps/v1", "autoscaling/v1", "batch/v1"];
    let apis = names.map(|name| OptionalApi::find(name).expect("optional"));
    let mut cluster = Cluster::without_server().await;
    cluster
        .add_server_with(|server| server.without_apis(apis.into()))
        .await;
    let client = cluster.client();
    let groups = client.get("/apis").await.1.to_string();
    for name in names {
        assert_eq!(client.get(&format!("/apis/{name}")).await.0, 404, "{name}");
        assert!(!groups.contains(&format!("\"{name}\"")), "{groups}");
    }
    for (name, code) in [("v1.batch", 404), ("v2.autoscaling", 200)] {
        let path = format!("/apis/apiregistration.k8s.io/v1/apiservices/{name}");
        assert_eq!(client.get(&path).await.0, code, "{name}");
    }
    assert_eq!(client.get("/apis/batch/v1/jobs").await.0, 404);
    for path in [
        PODS,
        "/apis/autoscaling/v2/horizontalpodautoscalers",
        "/openapi/v2",
    ] {
        assert_eq!(client.get(path).await.0, 200, "{path}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn strict_transport_security_is_sent_with_successes_and_errors() {
    for list in ["", "max-age=", "max-age=1,other"] {
        assert!(list.parse::<TransportSecurity>().is_err(), "{list}");
    }
    let directives = "max-age=60,preload".parse().ok();
    let mut cluster = Cluster::without_server().await;
    cluster
        .add_server_with(|server| server.with_transport_security(directives))
        .await;
    let stranger = cluster.client_to(0, None);
    for path in ["/version", PODS] {
        let (_, headers, _) = stranger.send(Method::GET, path, &[], Bytes::new()).await;
        assert_eq!(headers["strict-transport-security"], "max-age=60; preload");
    }
}
