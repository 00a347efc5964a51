//! Validates Ingresses, IngressClasses, NetworkPolicies, IPAddresses and ServiceCIDRs
//! (`pkg/apis/networking/validation`).

use apiserver_objects_core::field_error::{ErrorList, FieldError, FieldPath};
use apiserver_objects_core::names;
use jsontree::Value;
use kubeview::View;
use kubeview::core_v1::TypedLocalObjectReference as Reference;
use kubeview::networking_v1::{
    HTTPIngressPath, IPAddress, IPBlock, Ingress, IngressBackend, IngressClass,
    IngressClassParametersReference as Parameters, IngressServiceBackend, NetworkPolicy, NetworkPolicyPeer,
    NetworkPolicyPort, NetworkPolicySpec, ServiceCIDR,
};

use super::{check, service};

const INGRESS_CLASS: &str = "kubernetes.io/ingress.class";

pub(super) fn ingress(object: &Value) -> ErrorList {
    let spec = Ingress::new(object).spec();
    let path = FieldPath::new("spec");
    let mut errors = ErrorList::new();
    if let Some(backend) = spec.default_backend().present() {
        errors.extend(ingress_backend(backend, &path.child("defaultBackend")));
    } else if spec.rules().is_empty() {
        let why = "either `defaultBackend` or `rules` must be specified";
        errors.push(FieldError::invalid(&path, spec.rules().as_slice(), why));
    }
    for (rule, path) in check::items(spec.rules(), &path.child("rules")) {
        errors.extend(check::unless_empty(rule.host(), &path.child("host"), host));
        let paths = rule.http().paths();
        let path = path.child("http.paths");
        if rule.http().is_set() && paths.is_empty() {
            errors.push(FieldError::required(&path, ""));
        }
        errors.extend(check::each(paths, &path, http_path));
    }
    for (tls, path) in check::items(spec.tls(), &path.child("tls")) {
        errors.extend(check::each(tls.hosts(), &path.child("hosts"), host_name));
        errors.extend(check::unless_empty(
            tls.secret_name(),
            &path.child("secretName"),
            check::subdomain,
        ));
    }
    if let Some(class) = spec.ingress_class_name() {
        errors.extend(check::subdomain(class, &path.child("ingressClassName")));
    }
    errors
}

/// Checks that the class annotation of a new Ingress agrees with its `ingressClassName`.
pub(super) fn ingress_create(object: &Value) -> Option<FieldError> {
    let ingress = Ingress::new(object);
    let annotation = ingress.metadata().annotations().get(INGRESS_CLASS)?;
    let why = "must match `ingressClassName` when both are specified";
    (annotation != ingress.spec().ingress_class_name()?).then(|| {
        FieldError::invalid(
            &FieldPath::new("annotations").child(INGRESS_CLASS),
            annotation,
            why,
        )
    })
}

pub(super) fn ingress_status(object: &Value) -> ErrorList {
    let list = Ingress::new(object).status().load_balancer().ingress();
    let path = FieldPath::new("status.loadBalancer.ingress");
    check::each(list, &path, |ingress, path| {
        service::ingress_point(ingress.cast(), path)
    })
}

fn host(name: &str, path: &FieldPath) -> ErrorList {
    let mut errors: Vec<_> = service::not_an_ip(name, path).into_iter().collect();
    errors.extend(host_name(name, path));
    errors
}

/// Validates a host name, which may start with the wildcard `*.`.
fn host_name(name: &str, path: &FieldPath) -> ErrorList {
    if !name.contains('*') {
        return check::subdomain(name, path);
    }
    let valid = name
        .strip_prefix("*.")
        .is_some_and(|rest| names::dns1123_subdomain(rest, false).is_empty());
    let why = "a wildcard DNS-1123 subdomain must start with '*.', followed by a valid DNS subdomain, which must \
               consist of lower case alphanumeric characters, '-' or '.' and end with an alphanumeric character (e.g. \
               '*.example.com', regex used for validation is \
               '\\*\\.[a-z0-9]([-a-z0-9]*[a-z0-9])?(\\.[a-z0-9]([-a-z0-9]*[a-z0-9])?)*')";
    if valid {
        ErrorList::new()
    } else {
        vec![FieldError::invalid(path, name, why)]
    }
}

/// Sequences that are forbidden in Ingress paths, because servers may normalize them to another path.
const BAD_SEQUENCES: [&str; 5] = ["//", "/./", "/../", "%2f", "%2F"];
const BAD_SUFFIXES: [&str; 2] = ["/..", "/."];

fn http_path(item: HTTPIngressPath<'_>, path: &FieldPath) -> ErrorList {
    let mut errors = ErrorList::new();
    let Some(kind) = item.path_type() else {
        return vec![FieldError::required(
            &path.child("pathType"),
            "pathType must be specified",
        )];
    };
    let text = item.path();
    let is_strict = matches!(kind, "Exact" | "Prefix");
    let at = path.child("path");
    if (is_strict || (kind == "ImplementationSpecific" && !text.is_empty())) && !text.starts_with('/') {
        errors.push(FieldError::invalid(&at, text, "must be an absolute path"));
    }
    if is_strict {
        for bad in BAD_SEQUENCES.iter().filter(|bad| text.contains(**bad)) {
            errors.push(FieldError::invalid(
                &at,
                text,
                format!("must not contain '{bad}'"),
            ));
        }
        for bad in BAD_SUFFIXES.iter().filter(|bad| text.ends_with(**bad)) {
            errors.push(FieldError::invalid(&at, text, format!("cannot end with '{bad}'")));
        }
    }
    errors.extend(check::supported(
        kind,
        &path.child("pathType"),
        &["Exact", "ImplementationSpecific", "Prefix"],
    ));
    errors.extend(ingress_backend(item.backend(), &path.child("backend")));
    errors
}

fn ingress_backend(backend: IngressBackend<'_>, path: &FieldPath) -> ErrorList {
    match (backend.service().present(), backend.resource().present()) {
        (Some(_), Some(_)) => {
            let why = "cannot set both resource and service backends";
            vec![FieldError::invalid(path, "", why)]
        }
        (None, None) => {
            let why = "resource or service backend is required";
            vec![FieldError::invalid(path, "", why)]
        }
        (Some(service), None) => backend_service(service, path),
        (None, Some(resource)) => reference(resource, &path.child("resource")),
    }
}

fn reference(reference: Reference<'_>, path: &FieldPath) -> ErrorList {
    let group = reference.api_group();
    let mut errors = group.map_or_else(Vec::new, |group| check::subdomain(group, &path.child("apiGroup")));
    for field in [Reference::KIND, Reference::NAME] {
        errors.extend(check::non_empty(
            reference.get_as(field),
            &path.child(field),
            check::path_segment,
        ));
    }
    errors
}

/// `path` is that of the backend.
fn backend_service(service: IngressServiceBackend<'_>, path: &FieldPath) -> ErrorList {
    let mut errors = check::non_empty(service.name(), &path.child("service.name"), check::label);
    errors.extend(match (service.port().name(), service.port().number()) {
        ("", 0) => vec![FieldError::required(path, "port name or number is required")],
        ("", number) => check::port_number(number, &path.child("service.port.number")),
        (name, 0) => check::invalid(&path.child("service.port.name"), name, names::port_name(name)),
        _ => vec![FieldError::invalid(
            path,
            "",
            "cannot set both port name & port number",
        )],
    });
    errors
}

pub(super) fn network_policy(object: &Value) -> ErrorList {
    let spec = NetworkPolicy::new(object).spec();
    let path = FieldPath::new("spec");
    let mut errors = check::selector(spec, NetworkPolicySpec::POD_SELECTOR, &path);
    for (rule, path) in check::items(spec.ingress(), &path.child("ingress")) {
        errors.extend(check::each(rule.ports(), &path.child("ports"), policy_port));
        errors.extend(check::each(rule.from(), &path.child("from"), policy_peer));
    }
    for (rule, path) in check::items(spec.egress(), &path.child("egress")) {
        errors.extend(check::each(rule.ports(), &path.child("ports"), policy_port));
        errors.extend(check::each(rule.to(), &path.child("to"), policy_peer));
    }
    let kinds = spec.policy_types();
    let path = path.child("policyTypes");
    if kinds.len() > 2 {
        let why = "may not specify more than two policyTypes";
        errors.push(FieldError::invalid(&path, kinds.as_slice(), why));
        return errors;
    }
    for (kind, path) in check::items(kinds, &path) {
        errors.extend(check::supported(kind, &path, &["Ingress", "Egress"]));
    }
    errors
}

fn policy_port(port: NetworkPolicyPort<'_>, path: &FieldPath) -> ErrorList {
    let field = NetworkPolicyPort::PROTOCOL;
    let protocols = ["TCP", "UDP", "SCTP"];
    let mut errors: Vec<_> = check::optional_one_of(port, field, path, &protocols)
        .into_iter()
        .collect();
    let first = port.port();
    if first.is_some() {
        errors.extend(check::port(first, &path.child("port")));
    }
    let Some(last) = port.end_port() else {
        return errors;
    };
    let at = path.child("endPort");
    match first {
        None => {
            let why = "may not be specified when `port` is not specified";
            errors.push(FieldError::invalid(&at, last, why));
        }
        Some(Value::String(_)) => {
            let why = "may not be specified when `port` is non-numeric";
            errors.push(FieldError::invalid(&at, last, why));
        }
        Some(first) => {
            if last < first.as_i64().unwrap_or(0) {
                let why = "must be greater than or equal to `port`";
                errors.push(FieldError::invalid(&at, first.clone(), why));
            }
            errors.extend(check::port_number(last, &at));
        }
    }
    errors
}

fn policy_peer(peer: NetworkPolicyPeer<'_>, path: &FieldPath) -> ErrorList {
    let mut errors = check::selector(peer, NetworkPolicyPeer::POD_SELECTOR, path);
    errors.extend(check::selector(peer, NetworkPolicyPeer::NAMESPACE_SELECTOR, path));
    let selects = peer.pod_selector().is_set() || peer.namespace_selector().is_set();
    if let Some(block) = peer.ip_block().present() {
        errors.extend(ip_block(block, &path.child("ipBlock")));
        if selects {
            errors.push(FieldError::forbidden(
                path,
                "may not specify both ipBlock and another peer",
            ));
        }
    } else if !selects {
        errors.push(FieldError::required(path, "must specify a peer"));
    }
    errors
}

fn ip_block(block: IPBlock<'_>, path: &FieldPath) -> ErrorList {
    let mut errors = check::non_empty(block.cidr(), &path.child("cidr"), check::cidr);
    let Some(whole) = check::sloppy_cidr(block.cidr()) else {
        return errors;
    };
    for (except, path) in check::items(block.except(), &path.child("except")) {
        errors.extend(check::cidr(except, &path));
        if let Some(part) = check::sloppy_cidr(except)
            && (!whole.contains(&part.network()) || part.prefix_len() <= whole.prefix_len())
        {
            errors.push(FieldError::invalid(
                &path,
                except,
                "must be a strict subset of `cidr`",
            ));
        }
    }
    errors
}

pub(super) fn ingress_class(object: &Value) -> ErrorList {
    const MAX_CONTROLLER: usize = 250;
    let spec = IngressClass::new(object).spec();
    let path = FieldPath::new("spec.controller");
    let mut errors: Vec<_> = check::max_bytes(spec.controller(), MAX_CONTROLLER, &path)
        .into_iter()
        .collect();
    errors.extend(check::domain_prefixed_path(spec.controller(), &path));
    if let Some(parameters) = spec.parameters().present() {
        errors.extend(class_parameters(parameters, &FieldPath::new("spec.parameters")));
    }
    errors
}

fn class_parameters(parameters: Parameters<'_>, path: &FieldPath) -> ErrorList {
    let mut errors = reference(parameters.cast(), path);
    let at = path.child("namespace");
    match (parameters.scope().unwrap_or(""), parameters.namespace()) {
        ("Namespace", Some(namespace)) => errors.extend(check::label(namespace, &at)),
        ("Namespace", None) => errors.push(FieldError::required(
            &at,
            "`parameters.scope` is set to 'Namespace'",
        )),
        ("Cluster", Some(_)) => errors.push(FieldError::forbidden(
            &at,
            "`parameters.scope` is set to 'Cluster'",
        )),
        (scope, _) => errors.extend(check::supported(
            scope,
            &path.child("scope"),
            &["Cluster", "Namespace"],
        )),
    }
    errors
}

pub(super) fn ip_address(object: &Value) -> ErrorList {
    let parent = IPAddress::new(object).spec().parent_ref();
    let path = FieldPath::new("spec.parentRef");
    if !parent.is_set() {
        return vec![FieldError::required(&path, "")];
    }
    let mut errors = check::unless_empty(parent.group(), &path.child("group"), check::subdomain);
    errors.extend(check::non_empty(
        parent.resource(),
        &path.child("resource"),
        check::path_segment,
    ));
    errors.extend(check::non_empty(
        parent.name(),
        &path.child("name"),
        check::path_segment,
    ));
    errors.extend(check::unless_empty(
        parent.namespace(),
        &path.child("namespace"),
        check::path_segment,
    ));
    errors
}

pub(super) fn service_cidr(object: &Value) -> ErrorList {
    let cidrs = ServiceCIDR::new(object).spec().cidrs();
    let path = FieldPath::new("spec.cidrs");
    let invalid = |why: &str| FieldError::invalid(&path, cidrs.as_slice(), why);
    let mut errors = match cidrs.len() {
        0 => return vec![FieldError::required(&path, "at least one CIDR required")],
        1 | 2 => check::each(cidrs, &path, check::canonical_cidr),
        _ => return vec![invalid("may only hold up to 2 values")],
    };
    let families = cidrs
        .iter()
        .filter_map(check::sloppy_cidr)
        .map(|net| net.addr().is_ipv4());
    if matches!(families.into_iter().collect::<Vec<_>>()[..], [first, second] if first == second) {
        let why = "may specify no more than one IP for each IP family, i.e 192.168.0.0/24 and 2001:db8::/64";
        errors.push(invalid(why));
    }
    errors
}

/// Validates an update of a ServiceCIDR. The only change allowed is adding a second CIDR to a
/// single-stack ServiceCIDR.
pub(super) fn service_cidr_update(object: &Value, old: &Value) -> ErrorList {
    let [new, old] = [object, old].map(|object| ServiceCIDR::new(object).spec().cidrs());
    let path = FieldPath::new("spec.cidrs");
    let mut errors = match (old.len(), new.len()) {
        (1, 2) => service_cidr(object),
        (before, now) if before == now => ErrorList::new(),
        _ => return vec![FieldError::invalid(&path, new.as_slice(), check::IMMUTABLE)],
    };
    let changed = check::items(new, &path)
        .zip(old)
        .filter(|((now, _), before)| now != before);
    errors.extend(changed.map(|((now, path), _)| FieldError::invalid(&path, now, check::IMMUTABLE)));
    errors
}
