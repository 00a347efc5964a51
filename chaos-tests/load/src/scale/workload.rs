//! The objects of the measurement: Deployments, each with a NetworkPolicy and some with a Service.

use super::api::Api;
use super::items;
use anyhow::Context as _;
use http::Method;
use serde_json::{Value, json};
use std::collections::BTreeSet;
use std::ops::Range;

pub const REPLICAS: u32 = 30;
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

async fn post(api: &Api, path: &str, name: &str, spec: Value) -> anyhow::Result<()> {
    let object = json!({"metadata": {"name": name}, "spec": spec});
    api.write(Method::POST, path, &object).await
}

/// Returns the namespace and the name of a Deployment.
fn place(number: u32) -> (String, String) {
    let namespace = format!("scale-{}", number / DEPLOYMENTS_IN_NAMESPACE);
    (namespace, format!("web-{number}"))
}

/// Returns the numbers of the Deployments that add these pods.
fn deployments(pods: &Range<u32>) -> Range<u32> {
    pods.start.div_ceil(REPLICAS)..pods.end.div_ceil(REPLICAS)
}

/// Returns the number in the name of a Deployment or of one of its pods.
fn number_in(name: &str) -> Option<u32> {
    name.strip_prefix("web-")?.split('-').next()?.parse().ok()
}

/// Creates the namespaces, a NetworkPolicy for each Deployment, and a Service for `percent` of them.
pub async fn create_policies_and_services(api: &Api, pods: &Range<u32>, percent: u32) -> anyhow::Result<()> {
    for number in deployments(pods) {
        let (namespace, name) = place(number);
        if number.is_multiple_of(DEPLOYMENTS_IN_NAMESPACE) {
            post(api, "/api/v1/namespaces", &namespace, json!({})).await?;
        }
        let own = json!({"matchLabels": {"scale": name}});
        let policy = json!({"podSelector": own, "ingress": [{"from": [{"podSelector": own}]}]});
        let path = format!("/apis/networking.k8s.io/v1/namespaces/{namespace}/networkpolicies");
        post(api, &path, &name, policy).await?;
        if number * percent % 100 >= percent {
            continue;
        }
        let service = json!({"selector": {"scale": name}, "ports": [{"port": 80}]});
        let path = format!("/api/v1/namespaces/{namespace}/services");
        post(api, &path, &name, service).await?;
    }
    Ok(())
}

pub async fn create_deployments(api: &Api, pods: &Range<u32>) -> anyhow::Result<()> {
    for number in deployments(pods) {
        let (namespace, name) = place(number);
        let labels = json!({"scale": name});
        let deployment = json!({"replicas": REPLICAS.min(pods.end - number * REPLICAS), "selector": {"matchLabels": labels},
            "template": {"metadata": {"labels": labels}, "spec": pod_spec()}});
        let path = format!("/apis/apps/v1/namespaces/{namespace}/deployments");
        post(api, &path, &name, deployment).await?;
    }
    Ok(())
}

/// Creates a pod on `node` that nothing selects, and returns its path.
pub async fn create_unrelated(api: &Api, name: &str, node: &str) -> anyhow::Result<String> {
    const PATH: &str = "/api/v1/namespaces/default/pods";
    let mut spec = pod_spec();
    spec["nodeName"] = node.into();
    post(api, PATH, name, spec).await?;
    Ok(format!("{PATH}/{name}"))
}

/// Counts the ready pods of the Deployments.
pub async fn ready(api: &Api) -> anyhow::Result<u32> {
    Ok(api
        .rows("/apis/apps/v1/deployments", ready_replicas)
        .await?
        .iter()
        .sum())
}

/// Reads the columns Name and Ready of a Deployment.
fn ready_replicas(cells: &Value) -> Option<u32> {
    number_in(cells[0].as_str()?)?;
    cells[1].as_str()?.split_once('/')?.0.parse().ok()
}

/// Returns the paths of the pods that run and aren't being deleted.
pub async fn running_pods(api: &Api) -> anyhow::Result<BTreeSet<String>> {
    Ok(api.rows(PODS, path_if_running).await?.into_iter().collect())
}

/// Reads the columns Name and Status of a pod.
fn path_if_running(cells: &Value) -> Option<String> {
    let name = cells[0].as_str()?;
    let (namespace, _) = place(number_in(name)?);
    (cells[2] == "Running").then(|| format!("/api/v1/namespaces/{namespace}/pods/{name}"))
}

/// Returns the current resource version of the pods.
pub async fn version(api: &Api) -> anyhow::Result<String> {
    let list = api.get("/api/v1/namespaces/default/pods", METADATA).await?;
    let version = list["metadata"]["resourceVersion"].as_str();
    Ok(version.context("the list of pods has no version")?.to_owned())
}

/// Counts the ready nodes whose names begin with `prefix`.
pub async fn ready_nodes(api: &Api, prefix: &str) -> anyhow::Result<usize> {
    let ready = |cells: &Value| (cells[0].as_str()?.starts_with(prefix) && cells[1] == "Ready").then_some(());
    Ok(api.rows("/api/v1/nodes", ready).await?.len())
}

/// Whether a node whose name begins with `prefix` has a pod of the Deployments that isn't being deleted.
pub async fn has_pods_on(api: &Api, prefix: &str) -> anyhow::Result<bool> {
    let nodes = api.get("/api/v1/nodes", METADATA).await?;
    let names = items(&nodes["items"]).filter_map(|node| node["metadata"]["name"].as_str());
    for name in names.filter(|name| name.starts_with(prefix)) {
        let pods = api
            .get(&format!("{PODS}&fieldSelector=spec.nodeName%3D{name}"), METADATA)
            .await?;
        if items(&pods["items"]).any(is_alive) {
            return Ok(true);
        }
    }
    Ok(false)
}

fn is_alive(pod: &Value) -> bool {
    pod["metadata"]["deletionTimestamp"].is_null()
}

pub fn pod_path(pod: &Value) -> String {
    let field = |name: &str| pod["metadata"][name].as_str().unwrap_or_default();
    format!("/api/v1/namespaces/{}/pods/{}", field("namespace"), field("name"))
}

#[cfg(test)]
mod tests {
    use super::{deployments, json, path_if_running, ready_replicas};

    #[test]
    fn a_larger_size_adds_only_the_missing_deployments() {
        assert_eq!(deployments(&(0..31)), 0..2);
        assert_eq!(deployments(&(90..150)), 3..5);
    }

    #[test]
    fn only_our_deployments_count() {
        assert_eq!(ready_replicas(&json!(["web-12", "7/30"])), Some(7));
        assert_eq!(ready_replicas(&json!(["coredns", "2/2"])), None);
    }

    #[test]
    fn the_name_of_a_pod_tells_its_namespace() {
        let path = |status: &str| path_if_running(&json!(["web-12-5f-x", "1/1", status]));
        assert_eq!(
            path("Running").unwrap(),
            "/api/v1/namespaces/scale-1/pods/web-12-5f-x"
        );
        assert_eq!(path("Terminating"), None);
    }
}
