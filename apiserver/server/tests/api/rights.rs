//! What users and nodes may do, compared with kube-apiserver.
//! `tests/rights/README.md` describes the data files, and how to run these tests against kube-apiserver.

mod matrix;
mod routes;
mod script;
mod target;

use crate::cluster::Cluster;
use serde_json::json;
use std::time::Duration;
use target::Target;

async fn run(name: &str) {
    script::run(&Target::start().await, &["cluster", name]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_is_authorized_only_for_what_its_pods_need() {
    run("node-authorizer").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn admission_restricts_a_node_whatever_its_roles_allow() {
    run("node-restriction").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn nobody_grants_permissions_that_they_lack() {
    run("escalation").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_pod_cannot_get_around_its_admission() {
    run("pods").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn each_part_of_a_status_needs_its_own_right() {
    run("statuses").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_token_ends_a_minute_after_the_deletion_of_an_object_that_a_finalizer_keeps() {
    const ACCOUNTS: &str = "/api/v1/namespaces/default/serviceaccounts";
    let cluster = Cluster::start_on_etcd().await;
    let admin = cluster.client();
    let metadata = json!({"name": "default", "finalizers": ["example.com/keep"]});
    let account = admin.create(ACCOUNTS, json!({"metadata": metadata})).await;
    let pod = json!({"metadata": metadata, "spec": {"containers": [{"name": "c", "image": "i"}]}});
    let pod = admin.create("/api/v1/namespaces/default/pods", pod).await;
    let bound = json!({"boundObjectRef": {"apiVersion": "v1", "kind": "Pod", "name": "default"}});
    for (resource, mut object, spec) in [("pods", pod, bound), ("serviceaccounts", account, json!({}))] {
        let issued = admin
            .create(&format!("{ACCOUNTS}/default/token"), json!({"spec": spec}))
            .await;
        let mut holder = cluster.client_to(0, None);
        holder.token = issued["status"]["token"].as_str().map(str::to_owned);
        // The API doesn't let a client choose the time of a deletion.
        for (seconds_ago, code) in [(61, 401), (1, 200)] {
            let time = jiff::Timestamp::now() - Duration::from_secs(seconds_ago);
            object["metadata"]["deletionTimestamp"] = json!(format!("{time:.0}"));
            let key = format!("/registry/{resource}/default/default");
            cluster.etcd().etcdctl(&["put", &key, &object.to_string()]);
            let what = format!("{resource}: {code}");
            crate::cluster::until(&what, async || holder.get("/api").await.0 == code).await;
        }
    }
}
