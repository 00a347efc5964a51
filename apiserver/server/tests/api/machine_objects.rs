//! The objects that machines follow.

use crate::cluster::{Cluster, until};
use bytes::Bytes;
use http::Method;
use serde_json::{Value, json};
use trireme_tls::Usage;

const MAPS: &str = "/api/v1/namespaces/kube-system/configmaps";
const RBAC: &str = "/apis/rbac.authorization.k8s.io/v1";
const SERVER: &str = "kube-apiserver-kubelet-client";

#[track_caller]
fn assert_refused((code, status): (u16, Value)) {
    assert!(
        code == 403 && status.to_string().contains("machines follow"),
        "{status}"
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn a_permission_for_its_kind_changes_no_object_that_machines_follow() {
    let cluster = Cluster::start().await;
    let client = |name, group| cluster.client_to(0, Some(&cluster.issue(name, group, Usage::Client)));
    let (admin, server) = (cluster.client(), client(SERVER, "system:masters"));
    // A CSR can ask for the servers' name.
    let (writer, owner) = (client(SERVER, "writers"), client("alice", "owners"));
    let rules = json!([{"apiGroups": ["", "discovery.k8s.io"], "resources": ["*"], "verbs": ["*"]}]);
    let role = json!({"metadata": {"name": "writer"}, "rules": rules});
    admin.create(&format!("{RBAC}/clusterroles"), role).await;
    for (group, role, user) in [
        ("writers", "writer", &writer),
        ("owners", "cluster-admin", &owner),
    ] {
        let binding = json!({"metadata": {"name": group}, "roleRef": {"kind": "ClusterRole", "name": role},
            "subjects": [{"kind": "Group", "name": group}]});
        admin
            .create(&format!("{RBAC}/clusterrolebindings"), binding)
            .await;
        until("the binding takes effect", async || user.get(MAPS).await.0 == 200).await;
    }
    let data = json!({"data": {"release": "YQ=="}});
    let owners = json!([{"apiVersion": "v1", "kind": "Pod", "name": "gone", "uid": "1"}]);
    for (collection, name, author, other) in [
        (MAPS, "trireme-nodes", &server, &admin),
        (MAPS, "trireme-authorities", &server, &writer),
        (MAPS, "trireme-revocations", &server, &owner),
        (MAPS, "trireme-settings", &server, &admin),
        (MAPS, "trireme-wireguard", &server, &admin),
        (MAPS, "trireme-images", &owner, &writer),
        (MAPS, "trireme-upgrade", &owner, &writer),
        (MAPS, "kubelet-config", &owner, &writer),
        (
            "/api/v1/namespaces/kube-system/secrets",
            "trireme-settings-files",
            &admin,
            &writer,
        ),
    ] {
        let path = format!("{collection}/{name}");
        assert_refused(other.post(collection, json!({"metadata": {"name": name}})).await);
        let unchanged = author.create_named(collection, name).await;
        assert_eq!(other.json(Method::PUT, &path, &unchanged).await.0, 200);
        for patch in [
            &data,
            &json!({"immutable": true}),
            &json!({"metadata": {"ownerReferences": owners}}),
        ] {
            assert_refused(other.merge(&path, patch).await);
        }
        assert_refused(other.delete(&path).await);
        assert_refused(
            other
                .delete(&format!("{collection}?fieldSelector=metadata.name={name}"))
                .await,
        );
        assert_eq!(author.merge(&path, &data).await.0, 200);
    }

    admin.create_named("/api/v1/nodes", "n").await;
    admin
        .create_named("/api/v1/namespaces/kube-public/configmaps", "cluster-info")
        .await;
    let annotated = |key: &str| json!({"metadata": {"annotations": {key: "dns"}}});
    for (path, patch) in [
        ("nodes/n", annotated("trireme.io/machine")),
        ("nodes/n/status", annotated("trireme.io/trusts")),
        ("namespaces/kube-system", annotated("trireme.io/disabled")),
        (
            "namespaces/kube-public/configmaps/cluster-info",
            json!({"data": {"kubeconfig": "a"}}),
        ),
    ] {
        let path = format!("/api/v1/{path}");
        assert_refused(writer.merge(&path, &patch).await);
        assert_eq!(writer.merge(&path, &annotated("other")).await.0, 200);
        assert_eq!(owner.merge(&path, &patch).await.0, 200);
    }
    let slice = json!({"metadata": {"name": "kubernetes"}, "addressType": "IPv4"});
    assert_refused(
        writer
            .post(
                "/apis/discovery.k8s.io/v1/namespaces/default/endpointslices",
                slice,
            )
            .await,
    );
    let as_server = [
        ("impersonate-user", SERVER),
        ("impersonate-group", "system:masters"),
    ];
    assert_eq!(
        admin.send(Method::GET, MAPS, &as_server, Bytes::new()).await.0,
        403
    );

    let hooks = json!({"metadata": {"name": "all"}, "webhooks": [{"name": "all.example.com", "sideEffects": "None",
        "admissionReviewVersions": ["v1"], "clientConfig": {"service": {"namespace": "default", "name": "absent"}},
        "rules": [{"apiGroups": [""], "apiVersions": ["v1"], "resources": ["configmaps"], "operations": ["*"]}]}]});
    admin
        .create(
            "/apis/admissionregistration.k8s.io/v1/mutatingwebhookconfigurations",
            hooks,
        )
        .await;
    let write = async |name: &str| {
        server
            .merge(&format!("{MAPS}/{name}"), &annotated("other"))
            .await
            .0
    };
    until("the webhook is called", async || {
        write("kubelet-config").await == 500
    })
    .await;
    assert_eq!(write("trireme-nodes").await, 200);
}
