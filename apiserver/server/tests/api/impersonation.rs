//! Acting as another user.

use crate::cluster::Cluster;
use crate::routes::{rule, user_with};
use apiserver_server::AuditLog;
use bytes::Bytes;
use http::Method;
use serde_json::{Value, json};

#[tokio::test(flavor = "multi_thread")]
async fn impersonation_is_constrained_and_audited_even_if_rejected() {
    let mut cluster = Cluster::without_server().await;
    let path = cluster.directory().join("audit.log");
    let policy = "{apiVersion: audit.k8s.io/v1, kind: Policy, rules: [{level: Metadata}]}";
    let log = AuditLog::open(policy, &path).expect("a log");
    cluster.add_server_with(|server| server.with_audit(log)).await;
    user_with(&cluster, "bob", None, &[rule(&["*"], "*")]).await;
    let mut only_bob = rule(&["impersonate:user-info"], "users");
    only_bob["resourceNames"] = json!(["bob"]);
    let deputy = user_with(
        &cluster,
        "deputy",
        None,
        &[only_bob, rule(&["impersonate-on:user-info:list"], "pods")],
    )
    .await;
    for (user, resource, code) in [
        ("bob", "pods", 200),
        ("bob", "secrets", 403),
        ("ann", "pods", 403),
        ("zoë", "podtemplates", 403),
    ] {
        let uri = format!("/api/v1/{resource}");
        let (status, ..) = deputy
            .send(Method::GET, &uri, &[("impersonate-user", user)], Bytes::new())
            .await;
        assert_eq!(status, code, "{user} {resource}");
        let log = std::fs::read_to_string(&path).expect("a log");
        let event: Value = serde_json::from_str(log.lines().last().expect("an event")).expect("JSON");
        assert_eq!(event["requestURI"], uri);
        assert_eq!(event["user"]["username"], "deputy");
        assert_eq!(event["responseStatus"]["code"], code);
        assert_eq!(event["impersonatedUser"]["username"] == user, code == 200);
    }
}
