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
        let message = event["responseStatus"]["message"].as_str().unwrap_or_default();
        assert_eq!(message.contains("cannot impersonate"), code == 403, "{message}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn constrained_impersonation_is_tried_before_the_verb_impersonate() {
    let cluster = Cluster::start().await;
    let proxy = user_with(&cluster, "proxy", None, &[rule(&["impersonate"], "users")]).await;
    let nobody = user_with(&cluster, "nobody", None, &[]).await;
    let admin = cluster.client();
    let user = |name| vec![("impersonate-user", name)];
    let masters = [user("bob"), vec![("impersonate-group", "system:masters")]].concat();
    let unnamed = vec![("impersonate-group", "a"), ("impersonate-extra-k", "v")];
    let in_go = r#"UID:"", Groups:[]string{"a"}, Extra:map[string][]string{"k":[]string{"v"}}} without"#;
    for (client, headers, code, text) in [
        (&admin, masters, 200, ""),
        (&admin, user("system:node:n"), 200, ""),
        (
            &proxy,
            user("system:node:n"),
            403,
            r#""system:node:n" cannot list"#,
        ),
        (&proxy, user("bob"), 403, r#""bob" cannot list"#),
        (
            &proxy,
            user("system:serviceaccount:a:b"),
            403,
            "cannot impersonate resource",
        ),
        (&nobody, user("bob"), 403, "cannot impersonate-on:user-info:list"),
        (&admin, unnamed, 400, in_go),
    ] {
        let (status, _, body) = client
            .send(Method::GET, "/api/v1/services", &headers, Bytes::new())
            .await;
        let body: Value = serde_json::from_slice(&body).expect("JSON");
        assert_eq!(status, code, "{headers:?}: {body}");
        assert!(
            body["message"].as_str().unwrap_or_default().contains(text),
            "{body}"
        );
    }
}
