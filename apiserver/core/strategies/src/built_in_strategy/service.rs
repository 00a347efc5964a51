//! Keeps the allocated addresses and ports in an update of a Service (`service/storage/alloc.go`,
//! `patchAllocatedValues`, and `service/strategy.go`, `dropTypeDependentFields`, 1.36).

use std::collections::{BTreeMap, BTreeSet};

use apiserver_objects_core::defaults::is_externally_accessible;
use jsontree::{Value, json};
use kubeview::core_v1::{Service, ServicePort, ServiceSpec};
use kubeview::{Edit, Field, View};

/// Keeps the allocated IPs and ports, unless the user requests others or the new Service type
/// doesn't use them.
pub(super) fn prepare_update(new: &mut Value, old: &Value) {
    let mut service = Service::edit(new);
    let old = Service::new(old).spec();
    let mut spec = service.spec();
    keep_addresses(&mut spec, old);
    keep_node_ports(&mut spec, old);
    if spec.view().health_check_node_port() == 0 && has_health_port(old) && has_health_port(spec.view()) {
        spec.copy_from(old, ServiceSpec::HEALTH_CHECK_NODE_PORT);
    }
    drop_type_dependent_fields(&mut spec, old);
    if !is_load_balancer(spec.view()) {
        service.status().load_balancer().set(json!({}));
    }
}

fn has_cluster_ip(spec: ServiceSpec<'_>) -> bool {
    spec.type_() != "ExternalName"
}

fn has_node_port(spec: ServiceSpec<'_>) -> bool {
    matches!(spec.type_(), "NodePort" | "LoadBalancer")
}

fn is_load_balancer(spec: ServiceSpec<'_>) -> bool {
    spec.type_() == "LoadBalancer"
}

fn has_health_port(spec: ServiceSpec<'_>) -> bool {
    is_load_balancer(spec) && spec.external_traffic_policy() == "Local"
}

/// Removes each field that only the old Service type supports, unless the user changed that field.
/// The server set most of these fields itself, so users can't remove them by editing a manifest.
fn drop_type_dependent_fields(spec: &mut Edit<'_, ServiceSpec<'static>>, old: ServiceSpec<'_>) {
    // Evaluate all conditions before removing any field, because the health check port depends on
    // the traffic policy.
    let lost = |has: fn(ServiceSpec<'_>) -> bool| has(old) && !has(spec.view());
    let fields = [
        (ServiceSpec::HEALTH_CHECK_NODE_PORT, lost(has_health_port)),
        (
            ServiceSpec::ALLOCATE_LOAD_BALANCER_NODE_PORTS,
            lost(is_load_balancer),
        ),
        (ServiceSpec::LOAD_BALANCER_CLASS, lost(is_load_balancer)),
        (
            ServiceSpec::EXTERNAL_TRAFFIC_POLICY,
            lost(is_externally_accessible),
        ),
    ];
    for (field, _) in fields.into_iter().filter(|(_, is_lost)| *is_lost) {
        remove_if_unchanged(spec, old, field);
    }
}

fn remove_if_unchanged(
    spec: &mut Edit<'_, ServiceSpec<'static>>,
    old: ServiceSpec<'_>,
    field: Field<ServiceSpec<'static>>,
) {
    if spec.view().get(field) == old.get(field) {
        spec.remove(field);
    }
}

/// Keeps `clusterIP` and `clusterIPs` in step, for clients that only know or change the first
/// (`normalizeClusterIPs`).
fn keep_addresses(spec: &mut Edit<'_, ServiceSpec<'static>>, old: ServiceSpec<'_>) {
    let is_kept = has_cluster_ip(old) && has_cluster_ip(spec.view());
    if is_kept && spec.view().cluster_ip().is_empty() {
        spec.copy_from(old, ServiceSpec::CLUSTER_IP);
    }
    let is_same = spec.view().cluster_ip() == old.cluster_ip();
    if spec.view().cluster_ips().is_empty() && (is_kept || is_same) {
        spec.copy_from(old, ServiceSpec::CLUSTER_IPS);
    }
    let is_same_list = spec.view().cluster_ips().as_slice() == old.cluster_ips().as_slice();
    if is_same_list && !is_same {
        match spec.view().cluster_ip().to_owned() {
            ip if ip.is_empty() => drop(spec.remove(ServiceSpec::CLUSTER_IPS)),
            ip => spec.cluster_ips().set([ip]),
        }
    }
    if has_cluster_ip(old) && !has_cluster_ip(spec.view()) {
        if is_same && is_same_list {
            spec.remove(ServiceSpec::CLUSTER_IP);
            spec.remove(ServiceSpec::CLUSTER_IPS);
        }
        remove_if_unchanged(spec, old, ServiceSpec::IP_FAMILIES);
        remove_if_unchanged(spec, old, ServiceSpec::IP_FAMILY_POLICY);
    }
}

/// A port without a node port gets that of the old port with its name, unless another port
/// requests that number.
fn keep_node_ports(spec: &mut Edit<'_, ServiceSpec<'static>>, old: ServiceSpec<'_>) {
    let numbers = |spec: ServiceSpec<'_>| -> BTreeSet<i64> {
        spec.ports()
            .iter()
            .map(ServicePort::node_port)
            .filter(|number| *number != 0)
            .collect()
    };
    let allocates = |spec: ServiceSpec<'_>| {
        has_node_port(spec)
            && !(is_load_balancer(spec) && spec.allocate_load_balancer_node_ports() == Some(false))
    };
    let requested = numbers(spec.view());
    if allocates(old) && allocates(spec.view()) {
        let known: BTreeMap<_, _> = old
            .ports()
            .iter()
            .map(|port| (port.name(), port.node_port()))
            .collect();
        for mut port in spec.ports() {
            let number = known.get(port.view().name()).copied().unwrap_or(0);
            if number != 0 && !requested.contains(&number) {
                port.node_port().set_if_zero(number);
            }
        }
    } else if has_node_port(old) && !has_node_port(spec.view()) && requested.is_subset(&numbers(old)) {
        for mut port in spec.ports() {
            port.remove(ServicePort::NODE_PORT);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Tools such as Helm can't remove fields that the server filled in, so the server has to.
    #[test]
    fn a_service_changes_to_any_type_and_back() {
        let ports = json!([{"port": 80, "protocol": "TCP", "targetPort": 80}]);
        let of = |kind: &str| {
            let mut service = json!({"metadata": {"name": "s", "namespace": "n"}, "spec": {"type": kind,
                "ports": ports, "clusterIP": "10.0.0.5", "clusterIPs": ["10.0.0.5"]}});
            apiserver_objects_core::defaults::apply("", "services", &mut service);
            let spec = &mut service["spec"];
            spec["ipFamilies"] = json!(["IPv4"]);
            spec["ipFamilyPolicy"] = json!("SingleStack");
            if kind != "ClusterIP" {
                spec["ports"][0]["nodePort"] = json!(30001);
            }
            service
        };
        for from in ["NodePort", "LoadBalancer"] {
            for to in ["ClusterIP", "NodePort", "LoadBalancer", "ExternalName"] {
                let old = of(from);
                let mut new = old.clone();
                new["spec"]["type"] = json!(to);
                if to == "ExternalName" {
                    new["spec"]["externalName"] = json!("example.com");
                }
                apiserver_objects_core::defaults::apply("", "services", &mut new);
                prepare_update(&mut new, &old);
                let errors = crate::validation::validate_update("", "services", &new, &old);
                assert!(errors.is_empty(), "{from} to {to}: {errors:?}");
            }
        }
        let old = json!({"spec": {"type": "ClusterIP", "externalIPs": ["192.0.2.1"], "externalTrafficPolicy": "Local"}});
        let mut new = json!({"spec": {"type": "ClusterIP", "externalTrafficPolicy": "Local"}});
        prepare_update(&mut new, &old);
        assert!(new["spec"].get("externalTrafficPolicy").is_none());
    }

    #[test]
    fn a_service_keeps_its_address_and_ports() {
        let old = json!({"spec": {"type": "NodePort", "clusterIP": "10.0.0.5", "clusterIPs": ["10.0.0.5"],
            "ports": [{"port": 80, "protocol": "TCP", "nodePort": 30001}]}});
        let mut new = json!({"spec": {"type": "NodePort", "ports": [{"port": 80, "protocol": "TCP"}]}});
        prepare_update(&mut new, &old);
        assert_eq!(new["spec"], old["spec"]);
        let mut plain = old.clone();
        plain["spec"]["type"] = json!("ClusterIP");
        prepare_update(&mut plain, &old);
        assert!(plain["spec"]["ports"][0].get("nodePort").is_none());
        assert_eq!(plain["spec"]["clusterIP"], "10.0.0.5");
        let mut external = old.clone();
        external["spec"]["type"] = json!("ExternalName");
        prepare_update(&mut external, &old);
        assert!(external["spec"].get("clusterIP").is_none());
    }
}
