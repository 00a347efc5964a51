//! Restores a copy beside the living cluster, and is as careless in it as an operator may be.

use super::api::{Api, text};
use super::checks;
use super::cluster::Cluster;
use super::model::{Model, Source};
use http::Method;
use serde_json::json;
use test_harness::wait;

const WORKLOAD: &str = "namespaces/default/pods/billing";

/// Creates a pod that only a server can run. The original's server has no node, and a copy's has one.
pub fn add_workload(cluster: &Cluster) {
    let api = cluster.api();
    api.get_until(
        "a service account",
        "namespaces/default/serviceaccounts/default",
        |account| !account.is_null(),
    );
    let pod = json!({"metadata": {"name": "billing"}, "spec": {
        "nodeSelector": {"node-role.kubernetes.io/control-plane": ""},
        "containers": [{"name": "c", "image": "trireme/hello:1"}],
    }});
    api.apply("namespaces/default/pods", &pod);
}

pub fn rehearse(cluster: &mut Cluster, source: Source, model: &Model) {
    cluster.copy = None;
    let mut copy = cluster
        .lan
        .machine(100 + u8::try_from(model.step).expect("few steps"));
    let restore = cluster.prepare_restore(&copy, source);
    copy.start_until_ready(&restore.replace(" --no-node", ""));
    let api = Api::new(&copy);
    let workload = api.get_until("a decision on the original's workload", WORKLOAD, |pod| {
        pod["spec"]["nodeName"].is_string() || pod["status"].to_string().contains("trireme release")
    });
    assert!(
        workload["spec"]["nodeName"].is_null(),
        "the copy runs the original's workload"
    );
    let objects = &model.content(source).objects;
    checks::secrets(&api, objects);

    // Otherwise the agent would refuse a deletion only because the volume is in use.
    wait("a worker without pods", || {
        let mut pods =
            std::fs::read_dir(cluster.worker.path("/var/lib/trireme-agent/pods")).expect("a folder");
        pods.next().map_or(Ok(()), |pod| Err(format!("{pod:?}")))
    });
    let path =
        |volume: &serde_json::Value| format!("persistentvolumes/{}", text(&volume["metadata"]["name"]));
    let volumes: Vec<_> = api.list("persistentvolumes").iter().map(path).collect();
    for volume in &volumes {
        api.send(
            Method::PATCH,
            volume,
            &json!({"spec": {"persistentVolumeReclaimPolicy": "Delete"}}),
        );
    }
    for app in objects.namespaces.keys() {
        api.delete(&format!("namespaces/{app}"));
    }
    for volume in &volumes {
        api.get_until("the copy's attempt to delete a volume", volume, |volume| {
            volume.is_null() || volume["status"]["phase"] == "Failed"
        });
    }
    if cluster.bucket.is_some() {
        // The copy may not have had its turn to write yet.
        let (_, status) = copy.attempt("status");
        let schedule = status.lines().find(|line| line.starts_with("backups:"));
        assert!(
            schedule.is_some_and(|line| !line.contains("s3://")),
            "the copy must have no bucket: {status}"
        );
    }
    cluster.copy = Some(copy);
}
