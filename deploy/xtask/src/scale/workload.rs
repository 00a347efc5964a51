//! The objects of the measurement: Deployments, each with a NetworkPolicy and some with a Service.

use super::api::{Api, JSON};
use super::items;
use serde_json::{Value, json};
use std::collections::BTreeSet;

const REPLICAS: u32 = 30;
const DEPLOYMENTS_IN_NAMESPACE: u32 = 10;
const SIMULATED: &str = "trireme.io/simulated";
/// All pods of the Deployments.
pub const PODS: &str = "/api/v1/pods?labelSelector=scale";
const METADATA: &str = "application/json;as=PartialObjectMetadataList;g=meta.k8s.io;v=v1";

fn pod_spec() -> Value {
    json!({
        "nodeSelector": {SIMULATED: "true"},
        "tolerations": [{"key": SIMULATED, "operator": "Exists"}],
        "containers": [{"name": "web", "image": "example.invalid/web:1",
            "resources": {"requests": {"cpu": "100m", "memory": "128Mi"}}}],
    })
}

fn post(api: &Api, path: &str, (version, kind): (&str, &str), name: &str, spec: Value) -> anyhow::Result<()> {
    let object = json!({"apiVersion": version, "kind": kind, "metadata": {"name": name}, "spec": spec});
    api.send("POST", path, &object)
}

/// Returns the namespace and the name of a Deployment.
fn place(number: u32) -> (String, String) {
    let namespace = format!("scale-{}", number / DEPLOYMENTS_IN_NAMESPACE);
    (namespace, format!("web-{number}"))
}

/// Creates the namespaces, a NetworkPolicy for each Deployment, and a Service for `percent` of them.
pub fn create_policies_and_services(api: &Api, pods: u32, percent: u32) -> anyhow::Result<()> {
    for number in 0..pods.div_ceil(REPLICAS) {
        let (namespace, name) = place(number);
        if number.is_multiple_of(DEPLOYMENTS_IN_NAMESPACE) {
            post(
                api,
                "/api/v1/namespaces",
                ("v1", "Namespace"),
                &namespace,
                json!({}),
            )?;
        }
        let own = json!({"matchLabels": {"scale": name}});
        let policy = json!({"podSelector": own, "ingress": [{"from": [{"podSelector": own}]}]});
        let path = format!("/apis/networking.k8s.io/v1/namespaces/{namespace}/networkpolicies");
        post(
            api,
            &path,
            ("networking.k8s.io/v1", "NetworkPolicy"),
            &name,
            policy,
        )?;
        if number * percent % 100 >= percent {
            continue;
        }
        let service = json!({"selector": {"scale": name}, "ports": [{"port": 80}]});
        let path = format!("/api/v1/namespaces/{namespace}/services");
        post(api, &path, ("v1", "Service"), &name, service)?;
    }
    Ok(())
}

pub fn create_deployments(api: &Api, pods: u32) -> anyhow::Result<()> {
    for number in 0..pods.div_ceil(REPLICAS) {
        let (namespace, name) = place(number);
        let labels = json!({"scale": name});
        let deployment = json!({"replicas": REPLICAS.min(pods - number * REPLICAS), "selector": {"matchLabels": labels},
            "template": {"metadata": {"labels": labels}, "spec": pod_spec()}});
        let path = format!("/apis/apps/v1/namespaces/{namespace}/deployments");
        post(api, &path, ("apps/v1", "Deployment"), &name, deployment)?;
    }
    Ok(())
}

/// Creates a pod on `node` that nothing selects, and returns its path.
pub fn create_unrelated(api: &Api, node: &str) -> anyhow::Result<String> {
    const PATH: &str = "/api/v1/namespaces/default/pods";
    let mut spec = pod_spec();
    spec["nodeName"] = node.into();
    post(api, PATH, ("v1", "Pod"), "unrelated", spec)?;
    Ok(format!("{PATH}/unrelated"))
}

/// Counts the ready pods of the Deployments.
pub fn ready(api: &Api) -> anyhow::Result<u64> {
    let list = api.get("/apis/apps/v1/deployments", JSON)?;
    let is_own = |item: &&Value| item["spec"]["selector"]["matchLabels"]["scale"].is_string();
    let own = items(&list["items"]).filter(is_own);
    Ok(own
        .filter_map(|item| item["status"]["readyReplicas"].as_u64())
        .sum())
}

/// Returns the paths of the pods that aren't being deleted, and the list's resource version.
pub fn pods(api: &Api) -> anyhow::Result<(BTreeSet<String>, String)> {
    let list = api.get(PODS, METADATA)?;
    let version = list["metadata"]["resourceVersion"].as_str().unwrap_or_default();
    let paths = items(&list["items"]).filter(|pod| is_alive(pod)).map(path_of);
    Ok((paths.collect(), version.to_owned()))
}

/// Whether a node whose name begins with `prefix` has a pod of the Deployments that isn't being deleted.
pub fn has_pods_on(api: &Api, prefix: &str) -> anyhow::Result<bool> {
    let nodes = api.get("/api/v1/nodes", METADATA)?;
    let names = items(&nodes["items"]).filter_map(|node| node["metadata"]["name"].as_str());
    for name in names.filter(|name| name.starts_with(prefix)) {
        let pods = api.get(&format!("{PODS}&fieldSelector=spec.nodeName%3D{name}"), METADATA)?;
        if items(&pods["items"]).any(is_alive) {
            return Ok(true);
        }
    }
    Ok(false)
}

fn is_alive(pod: &Value) -> bool {
    pod["metadata"]["deletionTimestamp"].is_null()
}

pub fn path_of(pod: &Value) -> String {
    let field = |name: &str| pod["metadata"][name].as_str().unwrap_or_default();
    format!("/api/v1/namespaces/{}/pods/{}", field("namespace"), field("name"))
}
