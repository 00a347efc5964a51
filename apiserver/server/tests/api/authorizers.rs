//! The built-in authorizers, and their default policy.

use crate::cluster::{Cluster, MAPS, PODS};
use apiserver_server::{AbacPolicy, AuthorizerConfig};
use serde_json::json;
use trireme_tls::Usage;

#[tokio::test(flavor = "multi_thread")]
async fn a_deleted_binding_for_public_information_comes_back_like_that_for_discovery() {
    let mut cluster = Cluster::start().await;
    let admin = cluster.client();
    let bindings = "/apis/rbac.authorization.k8s.io/v1/clusterrolebindings";
    let public = format!("{bindings}/system:public-info-viewer");
    for (autoupdate, has_anonymous) in [("true", true), ("false", false)] {
        let annotations = json!({"rbac.authorization.kubernetes.io/autoupdate": autoupdate, "by": "ann"});
        let patch = json!({"metadata": {"annotations": annotations}});
        assert_eq!(
            admin
                .merge(&format!("{bindings}/system:discovery"), &patch)
                .await
                .0,
            200
        );
        assert_eq!(admin.delete(&public).await.0, 200);
        cluster.add_server().await;
        let (_, binding) = admin.get(&public).await;
        assert_eq!(binding["metadata"]["annotations"], annotations);
        assert_eq!(binding["roleRef"]["name"], "system:public-info-viewer");
        let subjects = binding["subjects"].to_string();
        assert_eq!(subjects.contains("system:unauthenticated"), has_anonymous);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn abac_decides_requests_and_shows_in_a_rules_review() {
    let policy = r#"{"user": "ann", "resource": "pods", "readonly": true}
        {"user": "ann", "resource": "selfsubjectrulesreviews"}"#;
    let chain = [AuthorizerConfig::Abac(
        AbacPolicy::read(policy).expect("a policy"),
    )];
    let mut cluster = Cluster::without_server().await;
    cluster
        .add_server_with(|server| server.with_authorizers(&chain).expect("a chain"))
        .await;
    let ann = cluster.client_to(0, Some(&cluster.issue("ann", "people", Usage::Client)));
    assert_eq!(ann.get(PODS).await.0, 200);
    assert_eq!(ann.delete(PODS).await.0, 403);
    assert_eq!(ann.get(MAPS).await.0, 403);
    let reviews = "/apis/authorization.k8s.io/v1/selfsubjectrulesreviews";
    let review = ann
        .create(reviews, json!({"spec": {"namespace": "default"}}))
        .await;
    assert_eq!(
        review["status"]["resourceRules"],
        json!([
            {"verbs": ["get", "list", "watch"], "apiGroups": ["*"], "resources": ["pods"]},
            {"verbs": ["*"], "apiGroups": ["*"], "resources": ["selfsubjectrulesreviews"]},
        ])
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn only_a_chain_that_can_always_decide_is_asked_about_health_checks() {
    let mut cluster = Cluster::without_server().await;
    for chain in [
        &[AuthorizerConfig::Rbac, AuthorizerConfig::AlwaysDeny][..],
        &[AuthorizerConfig::AlwaysDeny],
    ] {
        cluster
            .add_server_with(|server| server.with_authorizers(chain).expect("a chain"))
            .await;
    }
    for (server, code) in [(0, 200), (1, 403)] {
        assert_eq!(cluster.client_to(server, None).text("/livez/ping").await.0, code);
    }
}
