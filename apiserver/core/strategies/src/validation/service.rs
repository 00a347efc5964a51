//! Validates Services (`ValidateService`, `ValidateServiceUpdate`).

use kuberules::well_known::SOURCE_RANGES;
use std::collections::BTreeSet;

use apiserver_objects_core::defaults::is_externally_accessible;
use apiserver_objects_core::field_error::{ErrorList, FieldError, FieldPath};
use apiserver_objects_core::object_meta;
use jsontree::{Value, json};
use kubeview::core_v1::{LoadBalancerIngress, Service, ServicePort, ServiceSpec as Spec};
use kubeview::{Field, List, View};

use super::{check, endpoints};

fn is_headless(spec: Spec<'_>) -> bool {
    spec.cluster_ips().iter().eq(["None"])
}

fn has_health_port(spec: Spec<'_>) -> bool {
    spec.type_() == "LoadBalancer" && spec.external_traffic_policy() == "Local"
}

pub(super) fn service(object: &Value) -> ErrorList {
    let service = Service::new(object);
    let spec = service.spec();
    let path = FieldPath::new("spec");
    let mut errors: Vec<_> = topology_mode(service).into_iter().collect();
    match spec.type_() {
        "ExternalName" => errors.extend(external_name(spec, &path)),
        kind @ ("LoadBalancer" | "NodePort") if is_headless(spec) => {
            let why = format!("may not be set to 'None' for {kind} services");
            errors.push(FieldError::invalid(
                &path.child("clusterIPs").index(0),
                "None",
                why,
            ));
        }
        _ if spec.ports().is_empty() && !is_headless(spec) => {
            errors.push(FieldError::required(&path.child("ports"), ""));
        }
        _ => {}
    }
    errors.extend(ports(spec, &path.child("ports")));
    errors.extend(object_meta::validate_labels(
        spec.get_as(Spec::SELECTOR),
        &path.child("selector"),
    ));
    errors.extend(affinity(spec, &path));
    if spec.type_() != "ExternalName" {
        errors.extend(cluster_ips(spec, &path));
    }
    for (address, path) in check::items(spec.external_ips(), &path.child("externalIPs")) {
        match check::ip(address, &path) {
            invalid if invalid.is_empty() => errors.extend(endpoints::special_address(address, &path)),
            invalid => errors.extend(invalid),
        }
    }
    let kinds = ["ClusterIP", "ExternalName", "LoadBalancer", "NodePort"];
    errors.extend(check::one_of(spec, Spec::TYPE, &path, &kinds));
    errors.extend(load_balancer(service, &path));
    errors.extend(traffic(spec, &path));
    errors
}

fn topology_mode(service: Service<'_>) -> Option<FieldError> {
    const MODE: &str = "service.kubernetes.io/topology-mode";
    const HINTS: &str = "service.kubernetes.io/topology-aware-hints";
    let annotations = service.metadata().annotations();
    let mode = annotations.get(MODE)?;
    (mode != annotations.get(HINTS)?).then(|| {
        let why = format!("must match annotations[{HINTS}] when both are specified");
        FieldError::invalid(&FieldPath::new("metadata.annotations").key(MODE), mode, why)
    })
}

fn external_name(spec: Spec<'_>, path: &FieldPath) -> ErrorList {
    let mut errors = ErrorList::new();
    for field in [Spec::CLUSTER_IPS, Spec::IP_FAMILIES, Spec::IP_FAMILY_POLICY] {
        if spec
            .get(field)
            .is_some_and(|value| value.as_array().is_none_or(|list| !list.is_empty()))
        {
            let why = "may not be set for ExternalName services";
            errors.push(FieldError::forbidden(&path.child(field), why));
        }
    }
    let name = spec
        .external_name()
        .strip_suffix('.')
        .unwrap_or(spec.external_name());
    errors.extend(check::non_empty(
        name,
        &path.child("externalName"),
        check::subdomain,
    ));
    errors
}

fn ports(spec: Spec<'_>, path: &FieldPath) -> ErrorList {
    let mut errors = ErrorList::new();
    let mut names = BTreeSet::new();
    let mut numbers = BTreeSet::new();
    let mut node_ports = BTreeSet::new();
    for (port, path) in check::items(spec.ports(), path) {
        if !port.name().is_empty() {
            errors.extend(check::label(port.name(), &path.child("name")));
            errors.extend(check::unique(&mut names, port.name(), &path.child("name")));
        } else if spec.ports().len() > 1 {
            errors.push(FieldError::required(&path.child("name"), ""));
        }
        let number = port.port();
        let node_port = port.node_port();
        let protocol = port.protocol();
        errors.extend(check::port_number(number, &path.child("port")));
        errors.extend(check::protocol(port, ServicePort::PROTOCOL, &path));
        errors.extend(check::port(port.target_port(), &path.child("targetPort")));
        if let Some(protocol) = port.app_protocol() {
            errors.extend(check::qualified_name(protocol, &path.child("appProtocol")));
        }
        if spec.type_() == "ClusterIP" && node_port != 0 {
            let why = "may not be used when `type` is 'ClusterIP'";
            errors.push(FieldError::forbidden(&path.child("nodePort"), why));
        }
        if node_port != 0 && !node_ports.insert((protocol, node_port)) {
            errors.push(FieldError::duplicate(&path.child("nodePort"), node_port));
        }
        if !numbers.insert((protocol, number)) {
            let key = json!({"port": number, "protocol": protocol});
            errors.push(FieldError::duplicate(&path, key));
        }
    }
    errors
}

/// The longest session affinity timeout: one day.
const MAX_AFFINITY_SECONDS: i64 = 86_400;

fn affinity(spec: Spec<'_>, path: &FieldPath) -> ErrorList {
    let mut errors: Vec<_> = check::one_of(spec, Spec::SESSION_AFFINITY, path, &["ClientIP", "None"])
        .into_iter()
        .collect();
    let config = spec.session_affinity_config();
    let path = path.child("sessionAffinityConfig");
    let at = path.child("clientIP.timeoutSeconds");
    errors.push(
        match (spec.session_affinity(), config.client_ip().timeout_seconds()) {
            ("None", _) if config.is_set() => {
                FieldError::forbidden(&path, "must not be set when session affinity is None")
            }
            ("ClientIP", None) => FieldError::required(&at, "when session affinity type is ClientIP"),
            ("ClientIP", Some(seconds)) if !(1..=MAX_AFFINITY_SECONDS).contains(&seconds) => {
                let why = format!("must be greater than 0 and less than {MAX_AFFINITY_SECONDS}");
                FieldError::invalid(&at, seconds, why)
            }
            _ => return errors,
        },
    );
    errors
}

/// Validates the fields that the allocation of cluster IPs reads. An update may keep the errors of `old`.
pub fn cluster_ip_fields(new: Spec<'_>, old: Spec<'_>) -> ErrorList {
    let path = FieldPath::new("spec");
    check::ratchet(new, old, |spec| cluster_ips(spec, &path))
}

/// Checks that `clusterIP`, `clusterIPs`, `ipFamilies` and `ipFamilyPolicy` agree
/// (`ValidateServiceClusterIPsRelatedFields`).
fn cluster_ips(spec: Spec<'_>, path: &FieldPath) -> ErrorList {
    let ips = spec.cluster_ips();
    let ips_path = path.child("clusterIPs");
    let invalid = |why: &str| FieldError::invalid(&ips_path, ips.as_slice(), why);
    let mut errors: Vec<_> = (match (spec.cluster_ip(), ips.first()) {
        ("", None) => None,
        ("", Some(_)) => Some(invalid("must be empty when `clusterIP` is not specified")),
        (_, None) => Some(FieldError::required(&ips_path, "")),
        (single, Some(first)) => (single != first).then(|| invalid("first value must match `clusterIP`")),
    })
    .into_iter()
    .collect();
    let mut seen = BTreeSet::new();
    for (family, path) in check::items(spec.ip_families(), &path.child("ipFamilies")) {
        errors.extend(check::supported(family, &path, &["IPv4", "IPv6"]));
        errors.extend(check::unique(&mut seen, family, &path));
    }
    let policies = ["PreferDualStack", "RequireDualStack", "SingleStack"];
    errors.extend(check::optional_one_of(
        spec,
        Spec::IP_FAMILY_POLICY,
        path,
        &policies,
    ));
    let mut malformed = ErrorList::new();
    for (i, address) in ips.iter().enumerate() {
        if i > 0 || address != "None" {
            malformed.extend(check::ip(address, &ips_path.index(i)));
        } else if ips.len() > 1 {
            malformed.push(invalid("'None' must be the first and only value"));
        }
    }
    let is_malformed = !malformed.is_empty();
    errors.extend(malformed);
    if ips.len() > 2 {
        errors.push(invalid("may only hold up to 2 values"));
    }
    if is_malformed || is_headless(spec) {
        return errors;
    }
    let sixes = ips.iter().filter(|address| address.contains(':')).count();
    if ips.len() > 1 && (sixes == 0 || sixes == ips.len()) {
        errors.push(invalid("may specify no more than one IP for each IP family"));
    }
    for (i, (address, family)) in ips.iter().zip(spec.ip_families()).enumerate() {
        if family == if address.contains(':') { "IPv4" } else { "IPv6" } {
            let why = format!("expected an {family} value as indicated by `ipFamilies[{i}]`");
            errors.push(FieldError::invalid(&ips_path.index(i), address, why));
        }
    }
    errors
}

fn load_balancer(service: Service<'_>, path: &FieldPath) -> ErrorList {
    const ONLY: &str = "may only be used when `type` is 'LoadBalancer'";
    let mut errors = ErrorList::new();
    let spec = service.spec();
    let balanced = spec.type_() == "LoadBalancer";
    let ranges = spec.load_balancer_source_ranges();
    let ranges_path = path.child("LoadBalancerSourceRanges");
    if !ranges.is_empty() && !balanced {
        errors.push(FieldError::forbidden(&ranges_path, ONLY));
    }
    for (i, range) in ranges.iter().enumerate() {
        errors.extend(check::cidr(range.trim(), &ranges_path.index(i)));
    }
    if let Some(text) = service.metadata().annotations().get(SOURCE_RANGES)
        && ranges.is_empty()
    {
        let path = FieldPath::new("metadata.annotations").key(SOURCE_RANGES);
        if !balanced {
            errors.push(FieldError::forbidden(&path, ONLY));
        }
        for range in text.trim().split(',').filter(|_| !text.trim().is_empty()) {
            errors.extend(check::cidr(range.trim(), &path));
        }
    }
    if spec.allocate_load_balancer_node_ports().is_some() && !balanced {
        let path = path.child("allocateLoadBalancerNodePorts");
        errors.push(FieldError::forbidden(&path, ONLY));
    }
    if let Some(class) = spec.load_balancer_class() {
        let path = path.child("loadBalancerClass");
        if balanced {
            errors.extend(check::qualified_name(class, &path));
        } else {
            errors.push(FieldError::forbidden(&path, ONLY));
        }
    }
    errors
}

fn traffic(spec: Spec<'_>, path: &FieldPath) -> ErrorList {
    let mut errors = ErrorList::new();
    let policies = ["Cluster", "Local"];
    let external = spec.external_traffic_policy();
    let field = Spec::EXTERNAL_TRAFFIC_POLICY;
    if is_externally_accessible(spec) {
        errors.extend(check::one_of(spec, field, path, &policies));
    } else if !external.is_empty() {
        let why = "may only be set for externally-accessible services";
        errors.push(FieldError::invalid(&path.child(field), external, why));
    }
    let health = spec.health_check_node_port();
    let health_path = path.child("healthCheckNodePort");
    match (has_health_port(spec), health) {
        (false, 0) => {}
        (false, _) => {
            let why = "may only be set when `type` is 'LoadBalancer' and `externalTrafficPolicy` is 'Local'";
            errors.push(FieldError::invalid(&health_path, health, why));
        }
        (true, 0) => errors.push(FieldError::required(&health_path, "")),
        (true, _) => errors.extend(check::port_number(health, &health_path)),
    }
    let field = Spec::INTERNAL_TRAFFIC_POLICY;
    if matches!(spec.type_(), "ClusterIP" | "NodePort" | "LoadBalancer") && !spec.has(field) {
        errors.push(FieldError::required(&path.child(field), ""));
    }
    errors.extend(check::optional_one_of(spec, field, path, &policies));
    let distributions = ["PreferClose", "PreferSameZone", "PreferSameNode"];
    errors.extend(check::optional_one_of(
        spec,
        Spec::TRAFFIC_DISTRIBUTION,
        path,
        &distributions,
    ));
    errors
}

/// Validates an update of a Service. The primary cluster IP is immutable; a secondary one may be
/// added or removed.
pub(super) fn update(new: &Value, old: &Value) -> ErrorList {
    let mut errors = ErrorList::new();
    let path = FieldPath::new("spec");
    let (new, old) = (Service::new(new).spec(), Service::new(old).spec());
    let both = |test: fn(Spec<'_>) -> bool| test(old) && test(new);
    if both(|spec| spec.type_() != "ExternalName") {
        if !both(is_headless) {
            errors.extend(list_update(new, old, Spec::CLUSTER_IPS, "clusterIP", &path));
        }
        if both(|spec| !is_headless(spec)) {
            errors.extend(list_update(new, old, Spec::IP_FAMILIES, "ipFamily", &path));
        }
    }
    if both(|spec| spec.type_() == "LoadBalancer") && new.load_balancer_class() != old.load_balancer_class() {
        let path = path.child("loadBalancerClass");
        errors.push(FieldError::invalid(
            &path,
            new.load_balancer_class(),
            "may not change once set",
        ));
    }
    if both(has_health_port) && new.health_check_node_port() != old.health_check_node_port() {
        errors.push(FieldError::forbidden(
            &path.child("healthCheckNodePort"),
            check::IMMUTABLE,
        ));
    }
    errors
}

fn list_update<'a>(
    new: Spec<'a>,
    old: Spec<'a>,
    field: Field<Spec<'a>>,
    noun: &str,
    path: &FieldPath,
) -> ErrorList {
    let mut errors = ErrorList::new();
    let [now, before]: [List<'_, &str>; 2] = [new.get_as(field), old.get_as(field)];
    let invalid = |i, why: &str| FieldError::invalid(&path.child(field).index(i), now.as_slice(), why);
    if now.is_empty() && !before.is_empty() {
        errors.push(invalid(0, &format!("primary {noun} can not be unset")));
    }
    let changed = now
        .iter()
        .zip(before)
        .enumerate()
        .filter(|(_, (now, before))| now != before);
    // Upstream reports any change of the families at index 0.
    let index = |i| if field == Spec::IP_FAMILIES { 0 } else { i };
    errors.extend(changed.map(|(i, _)| invalid(index(i), "may not change once set")));
    if before.len() > 1 && now.len() == 1 && new.ip_family_policy() != Some("SingleStack") {
        let why = format!("must be set to 'SingleStack' when releasing the secondary {noun}");
        errors.push(FieldError::invalid(
            &path.child("ipFamilyPolicy"),
            new.ip_family_policy(),
            why,
        ));
    }
    errors
}

/// Validates the load balancer addresses in a Service's status.
pub(super) fn status(object: &Value) -> ErrorList {
    let service = Service::new(object);
    let list = service.status().load_balancer().ingress();
    let path = FieldPath::new("status.loadBalancer.ingress");
    if service.spec().type_() != "LoadBalancer" && !list.is_empty() {
        return vec![FieldError::forbidden(
            &path,
            "may only be used when `spec.type` is 'LoadBalancer'",
        )];
    }
    check::each(list, &path, |ingress, path| {
        let mut errors = ingress_point(ingress, path);
        let at = path.child("ipMode");
        errors.extend(match (ingress.ip(), ingress.ip_mode()) {
            ("", None) => None,
            ("", Some(_)) => Some(FieldError::forbidden(
                &at,
                "may not be specified when `ip` is not set",
            )),
            (_, None) => Some(FieldError::required(&at, "must be specified when `ip` is set")),
            (_, Some(mode)) => check::supported(mode, &at, &["Proxy", "VIP"]),
        });
        errors
    })
}

/// Validates the IP and the host name of a load balancer, in the status of a Service or an Ingress.
pub(super) fn ingress_point(ingress: LoadBalancerIngress<'_>, path: &FieldPath) -> ErrorList {
    let mut errors = check::unless_empty(ingress.ip(), &path.child("ip"), check::ip);
    let name = ingress.hostname();
    let path = path.child("hostname");
    errors.extend(check::unless_empty(name, &path, check::subdomain));
    errors.extend(not_an_ip(name, &path));
    errors
}

pub(super) fn not_an_ip(name: &str, path: &FieldPath) -> Option<FieldError> {
    check::sloppy_ip(name).map(|_| FieldError::invalid(path, name, "must be a DNS name, not an IP address"))
}

#[cfg(test)]
mod tests;
