//! Reduces the objects that an agent caches for the whole cluster to the fields that it reads.
//!
//! Code that reads a further field of these objects must keep that field here.

use k8s_openapi::api::core::v1::{
    Container, Namespace, Node, NodeSpec, NodeStatus, Pod, PodSpec, PodStatus, Service,
};
use k8s_openapi::api::discovery::v1::EndpointSlice;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use kuberules::status::is_terminal_phase;
use kuberules::well_known::SOURCE_RANGES;
use nodeagent_network_core::{KEY_ANNOTATION, OVERLAY_ANNOTATION, container_ports};
use nodeagent_services_core::PROXY_LABELS;
use std::collections::BTreeMap;

type Strings = Option<BTreeMap<String, String>>;

/// Keeps what routes and WireGuard read. Two results are equal if the Nodes differ in nothing else.
pub fn trim_node(node: Node) -> Node {
    let meta = node.metadata;
    Node {
        metadata: ObjectMeta {
            name: meta.name,
            creation_timestamp: meta.creation_timestamp,
            annotations: only(meta.annotations, &[KEY_ANNOTATION, OVERLAY_ANNOTATION]),
            ..ObjectMeta::default()
        },
        spec: node.spec.map(|spec| NodeSpec {
            pod_cidr: spec.pod_cidr,
            pod_cidrs: spec.pod_cidrs,
            ..NodeSpec::default()
        }),
        status: node.status.map(|status| {
            let addresses = status.addresses.into_iter().flatten();
            NodeStatus {
                addresses: Some(
                    addresses
                        .filter(|address| address.type_ == "InternalIP")
                        .collect(),
                ),
                ..NodeStatus::default()
            }
        }),
    }
}

/// Keeps what NetworkPolicies read. Two results are equal if the pods differ in nothing else.
pub fn trim_peer(pod: &Pod) -> Pod {
    let named = container_ports(pod).filter(|port| port.name.is_some());
    let ports: Vec<_> = named.cloned().collect();
    let container = (!ports.is_empty()).then(|| Container {
        ports: Some(ports),
        ..Container::default()
    });
    let has_ended = |phase: &String| is_terminal_phase(phase);
    Pod {
        metadata: ObjectMeta {
            name: pod.metadata.name.clone(),
            namespace: pod.metadata.namespace.clone(),
            labels: pod.metadata.labels.clone(),
            ..ObjectMeta::default()
        },
        spec: pod.spec.as_ref().map(|spec| PodSpec {
            node_name: spec.node_name.clone(),
            host_network: spec.host_network,
            containers: container.into_iter().collect(),
            ..PodSpec::default()
        }),
        status: pod.status.as_ref().map(|status| PodStatus {
            phase: status.phase.clone().filter(has_ended),
            pod_ip: status.pod_ip.clone(),
            pod_ips: status.pod_ips.clone(),
            ..PodStatus::default()
        }),
    }
}

/// Keeps what the namespace selectors of NetworkPolicies read.
pub fn trim_namespace(namespace: Namespace) -> Namespace {
    Namespace {
        metadata: ObjectMeta {
            name: namespace.metadata.name,
            labels: namespace.metadata.labels,
            ..ObjectMeta::default()
        },
        ..Namespace::default()
    }
}

/// Drops what neither the proxy, DNS nor the variables of containers read.
pub fn trim_service(service: &mut Service) {
    let created = service.metadata.creation_timestamp.take();
    let annotations = only(service.metadata.annotations.take(), &[SOURCE_RANGES]);
    trim_proxied(&mut service.metadata);
    service.metadata.annotations = annotations;
    service.metadata.creation_timestamp = created;
    if let Some(spec) = &mut service.spec {
        spec.selector = None;
    }
    if let Some(status) = &mut service.status {
        status.conditions = None;
    }
}

/// Drops what neither the proxy nor DNS reads.
pub fn trim_slice(slice: &mut EndpointSlice) {
    trim_proxied(&mut slice.metadata);
    for endpoint in slice.endpoints.iter_mut().flatten() {
        endpoint.target_ref = None;
        endpoint.deprecated_topology = None;
        endpoint.zone = None;
    }
}

/// Keeps the labels that the proxy reads, and what an event needs to refer to the object.
fn trim_proxied(meta: &mut ObjectMeta) {
    let whole = std::mem::take(meta);
    *meta = ObjectMeta {
        name: whole.name,
        namespace: whole.namespace,
        uid: whole.uid,
        resource_version: whole.resource_version,
        labels: only(whole.labels, &PROXY_LABELS),
        ..ObjectMeta::default()
    };
}

fn only(all: Strings, keys: &[&str]) -> Strings {
    let mut kept = all?;
    kept.retain(|key, _| keys.contains(&key.as_str()));
    (!kept.is_empty()).then_some(kept)
}

#[cfg(test)]
mod tests {
    use super::{KEY_ANNOTATION, trim_node, trim_peer};
    use serde_json::{Value, json};

    fn with(mut object: Value, pointer: &str, value: Value) -> Value {
        *object.pointer_mut(pointer).expect("the field") = value;
        object
    }

    #[test]
    fn a_trimmed_node_changes_only_with_what_routes_read() {
        let node = json!({"metadata": {"name": "n", "resourceVersion": "1", "annotations": {"a": "b"}},
            "spec": {"podCIDR": "10.244.1.0/24", "unschedulable": false},
            "status": {"addresses": [{"type": "InternalIP", "address": "10.0.0.1"}], "conditions": []}});
        let trim = |node: Value| trim_node(serde_json::from_value(node).expect("a node"));
        for (field, value, matters) in [
            ("/metadata/resourceVersion", json!("2"), false),
            ("/metadata/annotations", json!({"a": "c"}), false),
            ("/spec/unschedulable", json!(true), false),
            (
                "/status/conditions",
                json!([{"type": "Ready", "status": "True"}]),
                false,
            ),
            ("/metadata/annotations", json!({KEY_ANNOTATION: "key"}), true),
            ("/spec/podCIDR", json!("10.244.2.0/24"), true),
            ("/status/addresses/0/address", json!("10.0.0.2"), true),
        ] {
            let changed = trim(with(node.clone(), field, value));
            assert_eq!(changed != trim(node.clone()), matters, "{field}");
        }
    }

    #[test]
    fn a_trimmed_pod_changes_only_with_what_policies_read() {
        let pod = json!({"metadata": {"name": "p", "labels": {}},
            "spec": {"containers": [{"name": "c", "image": "a", "ports": [{"name": "http", "containerPort": 80}]}]},
            "status": {"phase": "Pending", "podIP": "10.244.1.2", "conditions": []}});
        let trim = |pod: Value| trim_peer(&serde_json::from_value(pod).expect("a pod"));
        for (field, value, matters) in [
            ("/spec/containers/0/image", json!("b"), false),
            ("/status/phase", json!("Running"), false),
            (
                "/status/conditions",
                json!([{"type": "Ready", "status": "True"}]),
                false,
            ),
            ("/metadata/labels", json!({"a": "b"}), true),
            ("/spec/containers/0/ports/0/containerPort", json!(81), true),
            ("/status/phase", json!("Failed"), true),
            ("/status/podIP", json!("10.244.1.3"), true),
        ] {
            let changed = trim(with(pod.clone(), field, value));
            assert_eq!(changed != trim(pod.clone()), matters, "{field}");
        }
    }
}
