//! The usage of an object for ResourceQuotas, and whether a quota allows it. The server updates `status.used` by
//! optimistic writes. Follows `pkg/quota/v1/evaluator/core` and `apiserver/pkg/admission/plugin/resourcequota`
//! (Kubernetes 1.36).

mod charge;

pub use charge::QuotaCharge;

use super::pod_resources::{Side, effective};
use crate::resource::Resource;
use crate::tree;
use quantity::Quantity;
use serde_json::Value;
use std::collections::BTreeMap;

/// Quota usage by resource name, such as `pods`, `requests.cpu` or `count/deployments.apps`.
pub type QuotaUsage = BTreeMap<String, Quantity>;

const OF_CLASS: &str = ".storageclass.storage.k8s.io/";
/// The suffix of quota resources that count DRA devices by class: `gpu.deviceclass.resource.k8s.io/devices`.
const OF_DEVICES: &str = ".deviceclass.resource.k8s.io/devices";
/// A request for all devices is charged as the most devices that a ResourceClaim can have.
const ALL_DEVICES: i64 = 32;
const CLASS_ANNOTATION: &str = "volume.beta.kubernetes.io/storage-class";

/// Returns the name of the object count quota for a resource, such as `count/deployments.apps`.
fn count_name(resource: &Resource) -> String {
    if resource.gvr.group.is_empty() {
        format!("count/{}", resource.gvr.resource)
    } else {
        format!("count/{}.{}", resource.gvr.resource, resource.gvr.group)
    }
}

/// Returns the legacy quota name, without `count/`, for the resources that have one.
fn plain_name(resource: &Resource) -> Option<&str> {
    let name = resource.gvr.resource.as_str();
    let known = matches!(
        name,
        "configmaps" | "secrets" | "replicationcontrollers" | "resourcequotas"
    );
    (resource.gvr.group.is_empty() && known).then_some(name)
}

/// The usage of one object of `resource`.
pub fn quota_usage(resource: &Resource, object: &Value) -> QuotaUsage {
    let mut usage = QuotaUsage::new();
    usage.insert(count_name(resource), Quantity::from_int(1));
    if let Some(name) = plain_name(resource) {
        usage.insert(name.to_owned(), Quantity::from_int(1));
    }
    match (resource.gvr.group.as_str(), resource.gvr.resource.as_str()) {
        ("", "pods") => pod(object, &mut usage),
        ("", "services") => service(object, &mut usage),
        ("", "persistentvolumeclaims") => claim(object, &mut usage),
        ("resource.k8s.io", "resourceclaims") => devices(object, &mut usage),
        _ => {}
    }
    usage
}

fn pod(pod: &Value, usage: &mut QuotaUsage) {
    // A finished pod counts only towards `count/pods`.
    if matches!(tree::text(pod, &["status", "phase"]), "Succeeded" | "Failed") {
        return;
    }
    usage.insert("pods".to_owned(), Quantity::from_int(1));
    for (name, amount) in effective(pod, Side::Requests) {
        // Extended resources are tracked only as `requests.NAME`.
        let native = matches!(name.as_str(), "cpu" | "memory" | "ephemeral-storage");
        if native || name.starts_with("hugepages-") {
            usage.insert(name.clone(), amount);
        }
        usage.insert(format!("requests.{name}"), amount);
    }
    for (name, amount) in effective(pod, Side::Limits) {
        if matches!(name.as_str(), "cpu" | "memory" | "ephemeral-storage") {
            usage.insert(format!("limits.{name}"), amount);
        }
    }
}

fn service(service: &Value, usage: &mut QuotaUsage) {
    usage.insert("services".to_owned(), Quantity::from_int(1));
    let ports = tree::list(service, &["spec", "ports"]);
    let count = |count: usize| Quantity::from_int(i64::try_from(count).unwrap_or(i64::MAX));
    match tree::text(service, &["spec", "type"]) {
        "NodePort" => {
            usage.insert("services.nodeports".to_owned(), count(ports.len()));
        }
        "LoadBalancer" => {
            let all =
                tree::at(service, &["spec", "allocateLoadBalancerNodePorts"]) != Some(&Value::Bool(false));
            let given = |port: &&Value| tree::int(port, &["nodePort"]).is_some_and(|number| number != 0);
            let taken = if all {
                ports.len()
            } else {
                ports.iter().filter(given).count()
            };
            usage.insert("services.nodeports".to_owned(), count(taken));
            usage.insert("services.loadbalancers".to_owned(), Quantity::from_int(1));
        }
        _ => {}
    }
}

fn claim(claim: &Value, usage: &mut QuotaUsage) {
    usage.insert("persistentvolumeclaims".to_owned(), Quantity::from_int(1));
    let class = tree::annotation(claim, CLASS_ANNOTATION)
        .unwrap_or_else(|| tree::text(claim, &["spec", "storageClassName"]));
    let of_class = |what: &str| format!("{class}{OF_CLASS}{what}");
    if !class.is_empty() {
        usage.insert(of_class("persistentvolumeclaims"), Quantity::from_int(1));
    }
    // A PVC that shrinks after a failed expansion is still charged for its allocated size, rounded up to whole bytes.
    let amounts = [
        tree::at(claim, &["spec", "resources", "requests", "storage"]),
        tree::at(claim, &["status", "allocatedResources", "storage"]),
    ];
    let amount = |value: Option<&Value>| value.and_then(|value| Quantity::from_value(value).ok());
    let Some(requested) = amount(amounts[0]) else {
        return;
    };
    let most = amount(amounts[1]).map_or(requested, |allocated| requested.max(allocated));
    let most = if most.is_integer() {
        most
    } else {
        Quantity::from_int(most.value())
    };
    if !class.is_empty() {
        usage.insert(of_class("requests.storage"), most);
    }
    usage.insert("requests.storage".to_owned(), most);
}

/// Adds a ResourceClaim's devices to `usage`. Among alternatives, the largest count for each class is charged.
fn devices(claim: &Value, usage: &mut QuotaUsage) {
    for request in tree::list(claim, &["spec", "devices", "requests"]) {
        let exactly = tree::at(request, &["exactly"]).into_iter();
        let mut most: BTreeMap<&str, i64> = BTreeMap::new();
        for wanted in exactly.chain(tree::list(request, &["firstAvailable"])) {
            let amount = match tree::text(wanted, &["allocationMode"]) {
                "All" => ALL_DEVICES,
                _ => tree::int(wanted, &["count"]).unwrap_or(0),
            };
            let class = most.entry(tree::text(wanted, &["deviceClassName"])).or_default();
            *class = amount.max(*class);
        }
        for (class, amount) in most {
            let sum = usage.entry(format!("{class}{OF_DEVICES}")).or_default();
            *sum = *sum + Quantity::from_int(amount);
        }
    }
}
