//! What happens in a namespace that others than the operator use: its next tenant, and a program with a lock.

use super::api::{Api, text};
use super::cluster::Cluster;
use super::model::App;
use http::Method;
use jiff::Timestamp;
use serde_json::json;
use std::time::Duration;
use test_harness::wait;

const ADMINISTRATOR: &str = "/etc/trireme/admin.conf";
/// The history tells times apart only if they are this far from each other.
const RESOLUTION: Duration = Duration::from_millis(501);

/// The checks of the model then find any Secret or volume that has come back.
pub fn hand_over(cluster: &Cluster, app: App) {
    let api = cluster.api();
    api.apply("namespaces", &json!({"metadata": {"name": app}}));
    let tenant = admit(cluster, &api, app, "tenant");
    let past = cluster
        .server
        .trireme(&format!("history -n {app} --derived --kubeconfig {tenant}"));
    assert!(past.contains("serviceaccount/tenant"), "{past}");
    assert!(
        !past.contains("/password") && !past.contains("/data"),
        "the new tenant sees the former one's past: {past}"
    );
    for kubeconfig in [&tenant, ADMINISTRATOR] {
        for object in ["secret/password", "pvc/data"] {
            let (code, said) = cluster
                .server
                .attempt(&format!("undo {object} -n {app} --yes --kubeconfig {kubeconfig}"));
            assert_ne!(code, Some(0), "the former tenant's {object} is back: {said}");
        }
    }
}

pub fn roll_back(cluster: &Cluster, app: App) {
    let api = cluster.api();
    let program = admit(cluster, &api, app, "database");
    let maps = format!("namespaces/{app}/configmaps");
    let set = |value: &str| {
        api.apply(
            &maps,
            &json!({"metadata": {"name": "settings"}, "data": {"value": value}}),
        )
    };
    let lock = |holder: &str| {
        let map = json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": "lock"}, "data": {"value": holder}});
        std::fs::write(cluster.server.path("/var/log/lock.json"), map.to_string()).expect("written");
        let apply = [
            "apply",
            "--server-side",
            "--field-manager=database",
            "--validate=false",
            "-f",
            "/var/log/lock.json",
        ];
        cluster.server.run(
            "kubectl",
            &[&apply[..], &["-n", app, "--kubeconfig", &program]].concat(),
        );
    };
    set("good");
    lock("db-0");
    // The response waits until the history has these writes.
    api.get("/history?limit=1");
    let then = Timestamp::now();
    std::thread::sleep(RESOLUTION);
    lock("db-1");
    set("bad");
    cluster.server.trireme(&format!(
        "undo namespace/{app} --to {then} --yes --kubeconfig {ADMINISTRATOR}"
    ));
    let values = ["settings", "lock"].map(|name| api.get(&format!("{maps}/{name}"))["data"]["value"].take());
    assert_eq!(
        values,
        ["good", "db-1"],
        "the undo must take back only the mistake"
    );
}

/// Makes a service account the administrator of a namespace. Returns the path of its kubeconfig on the server.
fn admit(cluster: &Cluster, api: &Api, app: App, name: &str) -> String {
    let accounts = format!("namespaces/{app}/serviceaccounts");
    api.apply(&accounts, &json!({"metadata": {"name": name}}));
    let binding = json!({"metadata": {"name": name}, "subjects": [{"kind": "ServiceAccount", "name": name, "namespace": app}],
        "roleRef": {"apiGroup": "rbac.authorization.k8s.io", "kind": "ClusterRole", "name": "admin"}});
    api.apply(
        &format!("/apis/rbac.authorization.k8s.io/v1/namespaces/{app}/rolebindings"),
        &binding,
    );
    let request = json!({"apiVersion": "authentication.k8s.io/v1", "kind": "TokenRequest", "spec": {}});
    let token = api.send(Method::POST, &format!("{accounts}/{name}/token"), &request);
    let server = json!({"server": format!("https://{}:6443", cluster.server.address), "certificate-authority": "/etc/trireme/ca.crt"});
    let kubeconfig = json!({"apiVersion": "v1", "kind": "Config", "current-context": "c",
        "clusters": [{"name": "c", "cluster": server}],
        "users": [{"name": "c", "user": {"token": text(&token["status"]["token"])}}],
        "contexts": [{"name": "c", "context": {"cluster": "c", "user": "c"}}]});
    let file = format!("/var/log/{name}.conf");
    std::fs::write(cluster.server.path(&file), kubeconfig.to_string()).expect("written");
    wait("the role binding", || {
        let output = cluster.server.output(
            "kubectl",
            &["get", "configmaps", "-n", app, "--kubeconfig", &file],
        );
        output.status.success().then_some(()).ok_or(format!("{output:?}"))
    });
    file
}
