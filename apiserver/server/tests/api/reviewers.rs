//! Webhooks for authentication and authorization.

use crate::cluster::{Cluster, until};
use crate::webhook_server::serve_json;
use apiserver_server::{AuthorizationWebhookConfig, AuthorizerConfig, TokenWebhookConfig};
use serde_json::{Value, json};
use std::path::PathBuf;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;
use trireme_tls::Usage;

const REVIEWS: &str = "/apis/authorization.k8s.io/v1/subjectaccessreviews";

/// A kubeconfig that leads to a port of this machine.
fn kubeconfig(cluster: &Cluster, port: u16) -> PathBuf {
    let ca = cluster.directory().join("reviewer-ca.crt");
    std::fs::write(&ca, cluster.ca.cert_pem()).expect("a file");
    let config = json!({"apiVersion": "v1", "kind": "Config", "current-context": "c",
        "contexts": [{"name": "c", "context": {"cluster": "s", "user": "u"}}],
        "clusters": [{"name": "s", "cluster": {"server": format!("https://127.0.0.1:{port}/review"),
            "certificate-authority": "reviewer-ca.crt"}}],
        "users": [{"name": "u", "user": {"token": "t"}}]});
    let path = cluster.directory().join(format!("reviewer-{port}"));
    std::fs::write(&path, config.to_string()).expect("a file");
    path
}

fn authorizer(config_file: PathBuf) -> AuthorizationWebhookConfig {
    AuthorizationWebhookConfig {
        name: "company".to_owned(),
        config_file,
        version: "v1".to_owned(),
        authorized_ttl: Duration::from_secs(300),
        unauthorized_ttl: Duration::from_secs(300),
        timeout: Duration::from_secs(10),
        denies_on_failure: false,
        match_conditions: vec!["request.user != 'stranger'".to_owned()],
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_webhook_says_whose_a_token_is_and_is_asked_once() {
    let mut cluster = Cluster::without_server().await;
    let asked = Arc::new(AtomicUsize::new(0));
    let count = Arc::clone(&asked);
    let port = serve_json(&cluster, move |path, mut review| {
        assert_eq!((path, &review["kind"]), ("/review", &json!("TokenReview")));
        count.fetch_add(1, Ordering::Relaxed);
        review["status"] = if review["spec"]["token"] == "anns" {
            json!({"authenticated": true, "audiences": review["spec"]["audiences"],
                "user": {"username": "ann", "groups": ["people"], "extra": {"Team": ["a"]}}})
        } else {
            json!({"authenticated": false})
        };
        review
    })
    .await;
    let config = TokenWebhookConfig {
        config_file: kubeconfig(&cluster, port),
        version: "v1".to_owned(),
        cache_ttl: Duration::from_secs(300),
    };
    cluster
        .add_server_with(|server| server.with_token_webhook(&config).expect("a good configuration"))
        .await;
    let mut ann = cluster.client_to(0, None);
    let reviews = "/apis/authentication.k8s.io/v1/selfsubjectreviews";
    for _ in 0..3 {
        ann.token = Some("anns".to_owned());
        let who = ann.create(reviews, json!({})).await;
        assert_eq!(
            who["status"]["userInfo"],
            json!({"username": "ann", "groups": ["people", "system:authenticated"], "extra": {"team": ["a"]}})
        );
        ann.token = Some("nobodys".to_owned());
        assert_eq!(ann.post(reviews, json!({})).await.0, 401);
    }
    assert_eq!(asked.load(Ordering::Relaxed), 2);
}

/// The requests that a webhook received about the users of a test.
type Asked = Arc<Mutex<Vec<Value>>>;

/// Lets ann read ConfigMaps, forbids everything about Secrets, and has no opinion else.
async fn company(cluster: &Cluster) -> (u16, Asked) {
    let asked = Asked::default();
    let log = Arc::clone(&asked);
    let port = serve_json(cluster, move |_, mut review| {
        let spec = &review["spec"];
        let resource = &spec["resourceAttributes"]["resource"];
        review["status"] = if resource == "secrets" {
            json!({"allowed": false, "denied": true, "reason": "secrets are secret"})
        } else {
            json!({"allowed": spec["user"] == "ann" && resource == "configmaps"})
        };
        log.lock().expect("no panic").push(review["spec"].clone());
        review
    })
    .await;
    (port, asked)
}

#[tokio::test(flavor = "multi_thread")]
async fn a_webhook_decides_where_it_stands_among_the_authorizers() {
    let mut cluster = Cluster::without_server().await;
    let (port, asked) = company(&cluster).await;
    let webhook = AuthorizerConfig::Webhook(authorizer(kubeconfig(&cluster, port)));
    let authorizers = [AuthorizerConfig::Node, webhook, AuthorizerConfig::Rbac];
    cluster
        .add_server_with(|server| server.with_authorizers(&authorizers).expect("good authorizers"))
        .await;
    let admin = cluster.client();
    let binding = json!({"metadata": {"name": "bob"},
        "roleRef": {"apiGroup": "rbac.authorization.k8s.io", "kind": "ClusterRole", "name": "cluster-admin"},
        "subjects": [{"apiGroup": "rbac.authorization.k8s.io", "kind": "Group", "name": "admins"}]});
    admin
        .create("/apis/rbac.authorization.k8s.io/v1/clusterrolebindings", binding)
        .await;
    let user =
        |name: &str, group: &str| cluster.client_to(0, Some(&cluster.issue(name, group, Usage::Client)));
    let ann = user("ann", "people");
    let bob = user("bob", "admins");
    let stranger = user("stranger", "people");
    let path = |resource: &str| format!("/api/v1/namespaces/default/{resource}");
    for _ in 0..2 {
        let maps = ann
            .get(&format!("{}?labelSelector=a%3Db", path("configmaps")))
            .await;
        assert_eq!(maps.0, 200);
    }
    assert_eq!(ann.get(&path("pods")).await.0, 403);
    assert_eq!(stranger.get(&path("configmaps")).await.0, 403);
    until("RBAC is asked after the webhook", async || {
        bob.get(&path("pods")).await.0 == 200
    })
    .await;
    // The webhook comes before RBAC, which would have allowed it.
    let (code, rejection) = bob.get(&path("secrets")).await;
    let message = rejection["message"].as_str().unwrap_or_default();
    assert_eq!(code, 403);
    assert!(message.ends_with(": secrets are secret"), "{message}");
    let asked = asked.lock().expect("no panic").clone();
    let of = |name: &str| {
        let specs = asked.iter().filter(|spec| spec["user"] == name);
        specs
            .map(|spec| spec["resourceAttributes"].clone())
            .collect::<Vec<_>>()
    };
    assert_eq!(
        of("ann"),
        [
            json!({"verb": "list", "version": "v1", "resource": "configmaps", "namespace": "default",
                "labelSelector": {"requirements": [{"key": "a", "operator": "In", "values": ["b"]}]}}),
            json!({"verb": "list", "version": "v1", "resource": "pods", "namespace": "default"}),
        ]
    );
    assert!(
        of("stranger").is_empty(),
        "the match condition is false for strangers"
    );
    let review =
        json!({"spec": {"user": "ann", "resourceAttributes": {"verb": "get", "resource": "secrets"}}});
    let told = admin.create(REVIEWS, review).await;
    assert_eq!(
        told["status"],
        json!({"allowed": false, "denied": true, "reason": "secrets are secret"})
    );
    a_policy_asks_the_webhook(&cluster).await;
}

/// CEL expressions can't wait for a webhook, but they still get its decision.
async fn a_policy_asks_the_webhook(cluster: &Cluster) {
    let admin = cluster.client();
    let group = "/apis/admissionregistration.k8s.io/v1";
    let policy = json!({"metadata": {"name": "readers"}, "spec": {
        "matchConstraints": {"resourceRules": [{"apiGroups": [""], "apiVersions": ["v1"], "operations": ["CREATE"],
            "resources": ["configmaps"]}]},
        "variables": [{"name": "account", "expression": "authorizer.serviceAccount('default', object.data.reader)"}],
        "validations": [{"expression":
            "variables.account.group('').resource('secrets').check('get').reason() == 'secrets are secret'"}]}});
    admin
        .create(&format!("{group}/validatingadmissionpolicies"), policy)
        .await;
    let binding = json!({"metadata": {"name": "readers"}, "spec": {"policyName": "readers", "validationActions": ["Deny"]}});
    admin
        .create(&format!("{group}/validatingadmissionpolicybindings"), binding)
        .await;
    let maps = "/api/v1/namespaces/default/configmaps";
    until("the policy is in effect", async || {
        admin
            .post(
                &format!("{maps}?dryRun=All"),
                json!({"metadata": {"name": "without-data"}}),
            )
            .await
            .0
            == 422
    })
    .await;
    admin
        .create(
            maps,
            json!({"metadata": {"name": "m"}, "data": {"reader": "robot"}}),
        )
        .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn without_its_webhook_a_server_says_that_it_cannot_tell() {
    let mut cluster = Cluster::without_server().await;
    // The port is closed.
    let port = test_ports::free_port();
    let webhook = AuthorizerConfig::Webhook(authorizer(kubeconfig(&cluster, port)));
    let authorizers = [AuthorizerConfig::Node, AuthorizerConfig::Rbac, webhook];
    cluster
        .add_server_with(|server| server.with_authorizers(&authorizers).expect("good authorizers"))
        .await;
    let ann = cluster.client_to(0, Some(&cluster.issue("ann", "people", Usage::Client)));
    let (code, told) = ann.get("/api/v1/pods").await;
    assert_eq!(code, 500, "{told}");
    let message = told["message"].as_str().unwrap_or_default();
    assert!(
        message.contains("failed to call the authorizer \"company\""),
        "{message}"
    );
    // Requests that don't need the webhook are served.
    assert_eq!(cluster.client().get("/api/v1/pods").await.0, 200);
    assert_eq!(ann.get("/version").await.0, 200);
}
