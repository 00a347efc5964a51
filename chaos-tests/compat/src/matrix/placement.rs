//! Gives every fault the same start: each application has a pod on the target, and no two on one machine.

use super::cluster::Cluster;
use anyhow::{Context as _, ensure};
use serde_json::{Value, json};
use std::collections::BTreeSet;
use test_harness::wait::until;

pub struct Pod {
    name: String,
    application: String,
    node: String,
}

/// Chooses the target by whether it leads the controllers, and moves the pods.
pub fn prepare(cluster: &mut Cluster, hits_leader: bool) -> anyhow::Result<()> {
    remove_webhook(cluster, "guard")?;
    let leader = until("the controllers have a leader", || leader_of(cluster))?;
    if hits_leader {
        cluster.target = leader;
    } else if cluster.target == leader {
        cluster.target = (leader + 2) % cluster.machines.len();
    }
    let target = cluster.target().name();
    cluster.kubectl("label nodes --all --overwrite target=false")?;
    cluster.kubectl(&format!("label node {target} --overwrite target=true"))?;
    until("the pods are in their places", || {
        std::thread::sleep(std::time::Duration::from_secs(1));
        let names = misplaced(&pods(&objects(cluster)?), target).join(" ");
        if !names.is_empty() {
            cluster.kubectl(&format!("delete pods {names}"))?;
        }
        ensure!(
            misplaced(&settled_pods(cluster)?, target).is_empty(),
            "some must move again"
        );
        Ok(())
    })?;
    let guarded = json!({
        "rules": [{"apiGroups": [""], "apiVersions": ["v1"], "resources": ["pods"], "operations": ["CREATE"]}],
        "objectSelector": {"matchLabels": {"guarded": "true"}},
    });
    add_webhook(cluster, "guard", "webhook", guarded)?;
    let trial = "run trial --image=none --labels=guarded=true --dry-run=server";
    until("the webhook admits pods", || cluster.kubectl(trial))?;
    ensure!(
        (leader_of(cluster)? == cluster.target) == hits_leader,
        "the leader has changed"
    );
    Ok(())
}

/// Registers a webhook that fails closed. `webhook` has its rules and selectors.
pub fn add_webhook(cluster: &Cluster, name: &str, service: &str, mut webhook: Value) -> anyhow::Result<()> {
    webhook["name"] = json!("webhook.matrix.test");
    webhook["admissionReviewVersions"] = json!(["v1"]);
    webhook["sideEffects"] = json!("None");
    webhook["clientConfig"] = json!({
        "service": {"namespace": "default", "name": service, "port": 8080},
        "caBundle": cluster.bystander().query("base64 -w0 /etc/matrix/tls.crt")?,
    });
    cluster.apply(&json!({
        "apiVersion": "admissionregistration.k8s.io/v1", "kind": "ValidatingWebhookConfiguration",
        "metadata": {"name": name}, "webhooks": [webhook],
    }))
}

pub fn remove_webhook(cluster: &Cluster, name: &str) -> anyhow::Result<()> {
    cluster
        .kubectl(&format!(
            "delete validatingwebhookconfiguration {name} --ignore-not-found"
        ))
        .map(drop)
}

/// Fails unless all nodes and pods are ready, and each application has its number of pods.
pub fn settled_pods(cluster: &Cluster) -> anyhow::Result<Vec<Pod>> {
    let objects = objects(cluster)?;
    let pods = pods(&objects);
    for object in &objects {
        let name = &object["metadata"]["name"];
        let is_settled = if let Some(replicas) = object["spec"].get("replicas") {
            *replicas == pods.iter().filter(|pod| *name == pod.application).count()
        } else {
            let mut conditions = object["status"]["conditions"].as_array().into_iter().flatten();
            conditions.any(|condition| condition["type"] == "Ready" && condition["status"] == "True")
                && object["metadata"]["deletionTimestamp"].is_null()
        };
        ensure!(is_settled, "{name} hasn't settled: {}", object["status"]);
    }
    Ok(pods)
}

fn leader_of(cluster: &Cluster) -> anyhow::Result<usize> {
    let holder = cluster
        .kubectl("get lease -n kube-system kube-controller-manager -o jsonpath={.spec.holderIdentity}")?;
    let is_holder = |machine: &test_harness::Machine| {
        holder.contains(machine.name()) || holder.contains(&machine.address)
    };
    cluster
        .machines
        .iter()
        .position(is_holder)
        .with_context(|| format!("no machine is {holder:?}"))
}

fn objects(cluster: &Cluster) -> anyhow::Result<Vec<Value>> {
    let mut list: Value =
        serde_json::from_str(&cluster.kubectl("get nodes,pods,deployments,statefulsets -o json")?)?;
    Ok(serde_json::from_value(list["items"].take())?)
}

/// The pods that have a node and aren't being deleted.
fn pods(objects: &[Value]) -> Vec<Pod> {
    let staying = objects
        .iter()
        .filter(|object| object["metadata"]["deletionTimestamp"].is_null());
    staying
        .filter_map(|object| {
            Some(Pod {
                name: object["metadata"]["name"].as_str()?.to_owned(),
                application: object["metadata"]["labels"]["app"].as_str()?.to_owned(),
                node: object["spec"]["nodeName"].as_str()?.to_owned(),
            })
        })
        .collect()
}

/// The pods to delete. Their affinities take the replacements to the right machines.
fn misplaced<'a>(pods: &'a [Pod], target: &str) -> Vec<&'a str> {
    let mut taken = BTreeSet::new();
    let wrong = pods.iter().filter(|pod| {
        let is_hit = pods
            .iter()
            .any(|other| other.application == pod.application && other.node == target);
        !is_hit || !taken.insert((pod.application.clone(), pod.node.clone()))
    });
    wrong.map(|pod| pod.name.as_str()).collect()
}
