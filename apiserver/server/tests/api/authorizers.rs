//! The built-in authorizers, and their default policy.

use crate::cluster::Cluster;
use apiserver_server::{Plugin, Plugins};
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
