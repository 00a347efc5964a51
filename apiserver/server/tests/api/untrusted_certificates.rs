//! Client certificates that the server doesn't trust.

use crate::cluster::{ACCOUNTS, Client, Cluster};
use bytes::Bytes;
use http::Method;
use jiff::{SignedDuration, Timestamp};
use serde_json::json;
use std::time::Duration;
use trireme_tls::{CertificateAuthority, CertificateRequest, Usage};

const WHO: &str = "/apis/authentication.k8s.io/v1/selfsubjectreviews";

#[tokio::test(flavor = "multi_thread")]
async fn an_untrusted_certificate_gets_401_and_only_a_token_beside_it_names_a_user() {
    let cluster = Cluster::start().await;
    let admin = cluster.client();
    admin.create_named(ACCOUNTS, "robot").await;
    let issued = admin
        .create(&format!("{ACCOUNTS}/robot/token"), json!({"spec": {}}))
        .await;
    let request = CertificateRequest {
        common_name: "ann".to_owned(),
        organizations: vec!["system:masters".to_owned()],
        subject_alt_names: Vec::new(),
        usage: Usage::Client,
        validity: Duration::from_secs(600),
    };
    let now = Timestamp::now();
    let namesake = CertificateAuthority::generate("kubernetes", now).expect("a root");
    let foreign = namesake.issue(&request, now).expect("a certificate");
    let earlier = now - SignedDuration::from_hours(1);
    let expired = cluster.ca.issue(&request, earlier).expect("a certificate");
    let for_servers = cluster.issue("ann", "system:masters", Usage::Server);
    for certificate in [foreign, expired, for_servers] {
        let client = cluster.client_to(0, Some(&certificate));
        // An anonymous user could read this.
        let (status, headers, _) = client.send(Method::GET, "/version", &[], Bytes::new()).await;
        assert_eq!(status, 401);
        let warning = headers["warning"].to_str().expect("text");
        assert!(warning.contains("certificate isn't trusted"), "{warning}");
        let with = |token: &str| Client {
            token: Some(token.to_owned()),
            ..client.clone()
        };
        assert_eq!(with("unknown").get("/version").await.0, 401);
        let robot = with(issued["status"]["token"].as_str().expect("a token"));
        let user = &robot.create(WHO, json!({})).await["status"]["userInfo"];
        assert_eq!(user["username"], "system:serviceaccount:default:robot");
        assert_eq!(robot.get("/api/v1/secrets").await.0, 403);
    }
}
