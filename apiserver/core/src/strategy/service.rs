//! Keeps the allocated addresses and ports in an update of a Service (`service/storage/alloc.go`,
//! `patchAllocatedValues`, and `service/strategy.go`, `dropTypeDependentFields`, 1.36).

use serde_json::Value;

use crate::tree;

fn kind(service: &Value) -> &str {
    match tree::text(service, &["spec", "type"]) {
        "" => "ClusterIP",
        kind => kind,
    }
}

fn has_cluster_ip(service: &Value) -> bool {
    kind(service) != "ExternalName"
}

/// Whether the Service can receive traffic from outside the cluster (`ExternallyAccessible`).
fn is_externally_accessible(service: &Value) -> bool {
    has_node_port(service)
        || (kind(service) == "ClusterIP" && !tree::list(service, &["spec", "externalIPs"]).is_empty())
}

fn has_node_port(service: &Value) -> bool {
    matches!(kind(service), "NodePort" | "LoadBalancer")
}

/// Keeps the allocated IPs and ports, unless the user requests others or the new Service type doesn't use them.
pub(super) fn prepare_update(new: &mut Value, old: &Value) {
    keep_addresses(new, old);
    keep_node_ports(new, old);
    if tree::int(new, &["spec", "healthCheckNodePort"]).unwrap_or(0) == 0 && has_health_port(new) {
        tree::restore(new, old, &["spec", "healthCheckNodePort"]);
    }
    drop_type_dependent_fields(new, old);
}

fn has_health_port(service: &Value) -> bool {
    kind(service) == "LoadBalancer" && tree::text(service, &["spec", "externalTrafficPolicy"]) == "Local"
}

/// A predicate for whether a field applies to a Service of this type.
type Has = fn(&Value) -> bool;

/// Removes a field if the new type doesn't have it, the old one did, and the user didn't change it. The server has
/// set most of these fields, so manifests can't remove them.
fn drop_type_dependent_fields(new: &mut Value, old: &Value) {
    let balanced = |service: &Value| kind(service) == "LoadBalancer";
    let fields: [(&str, Has); 4] = [
        ("healthCheckNodePort", has_health_port),
        ("allocateLoadBalancerNodePorts", balanced),
        ("loadBalancerClass", balanced),
        ("externalTrafficPolicy", is_externally_accessible),
    ];
    // Decided for all fields before any is removed, because the health check port depends on the traffic policy.
    let gone = fields.map(|(field, has)| {
        let path = ["spec", field];
        let same = tree::at(new, &path) == tree::at(old, &path);
        (field, has(old) && !has(new) && same)
    });
    for (field, _) in gone.into_iter().filter(|(_, gone)| *gone) {
        tree::remove(new, &["spec", field]);
    }
    if !balanced(new) {
        tree::set(new, &["status", "loadBalancer"], serde_json::json!({}));
    }
}

fn keep_addresses(new: &mut Value, old: &Value) {
    if has_cluster_ip(new) && has_cluster_ip(old) {
        if tree::text(new, &["spec", "clusterIP"]).is_empty() {
            tree::restore(new, old, &["spec", "clusterIP"]);
        }
        if tree::list(new, &["spec", "clusterIPs"]).is_empty()
            && tree::text(new, &["spec", "clusterIP"]) == tree::text(old, &["spec", "clusterIP"])
        {
            tree::restore(new, old, &["spec", "clusterIPs"]);
        }
        for field in ["ipFamilies", "ipFamilyPolicy"] {
            if tree::at(new, &["spec", field]).is_none() {
                tree::restore(new, old, &["spec", field]);
            }
        }
    } else if !has_cluster_ip(new) && has_cluster_ip(old) {
        for field in ["clusterIP", "clusterIPs", "ipFamilies", "ipFamilyPolicy"] {
            if tree::at(new, &["spec", field]) == tree::at(old, &["spec", field]) {
                tree::remove(new, &["spec", field]);
            }
        }
    }
}

fn keep_node_ports(new: &mut Value, old: &Value) {
    let before = tree::list(old, &["spec", "ports"]);
    let number = |port: &Value| tree::int(port, &["nodePort"]).filter(|number| *number != 0);
    if has_node_port(new) && has_node_port(old) {
        for port in tree::list_mut(new, &["spec", "ports"]) {
            if number(port).is_some() {
                continue;
            }
            let known = before.iter().find(|known| {
                tree::int(known, &["port"]) == tree::int(port, &["port"])
                    && tree::text(known, &["protocol"]) == tree::text(port, &["protocol"])
            });
            if let Some(number) = known.and_then(number) {
                tree::set(port, &["nodePort"], number);
            }
        }
    } else if has_node_port(old) && !has_node_port(new) {
        for port in tree::list_mut(new, &["spec", "ports"]) {
            if number(port).is_some_and(|now| before.iter().any(|known| number(known) == Some(now))) {
                tree::remove(port, &["nodePort"]);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    /// Tools such as Helm can't remove fields that the server filled in, so the server has to.
    #[test]
    fn a_service_changes_to_any_type_and_back() {
        let ports = json!([{"port": 80, "protocol": "TCP", "targetPort": 80}]);
        let of = |kind: &str| {
            let mut service = json!({"metadata": {"name": "s", "namespace": "n"}, "spec": {"type": kind,
                "ports": ports, "clusterIP": "10.0.0.5", "clusterIPs": ["10.0.0.5"]}});
            crate::defaults::apply("", "services", &mut service);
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
                crate::defaults::apply("", "services", &mut new);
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
