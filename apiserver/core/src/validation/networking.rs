//! Validates Ingresses, IngressClasses, NetworkPolicies, IPAddresses and ServiceCIDRs
//! (`pkg/apis/networking/validation`).

use ipnet::IpNet;
use kubeview::View;
use kubeview::core_v1::TypedLocalObjectReference as Reference;
use kubeview::networking_v1::{
    HTTPIngressPath, IPAddress, IPBlock, Ingress, IngressBackend, IngressClass,
    IngressClassParametersReference as Parameters, IngressServiceBackend, NetworkPolicy, NetworkPolicyPeer,
    NetworkPolicyPort, NetworkPolicySpec, ServiceCIDR, ServiceCIDRSpec,
};
use serde_json::Value;

use super::check;
use crate::field_error::{ErrorList, FieldError, FieldPath};
use crate::names;

const INGRESS_CLASS: &str = "kubernetes.io/ingress.class";

pub(super) fn ingress(object: &Value) -> ErrorList {
    let (spec, path) = (Ingress::new(object).spec(), FieldPath::new("spec"));
    let mut errors = ErrorList::new();
    if let Some(backend) = spec.default_backend().present() {
        errors.extend(ingress_backend(backend, &path.child("defaultBackend")));
    } else if spec.rules().is_empty() {
        let why = "either `defaultBackend` or `rules` must be specified";
        errors.push(FieldError::invalid(&path, spec.rules().as_slice(), why));
    }
    for (rule, path) in check::items(spec.rules(), &path.child("rules")) {
        errors.extend(check::unless_empty(rule.host(), &path.child("host"), host));
        let (paths, path) = (rule.http().paths(), path.child("http.paths"));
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
    let class = spec.ingress_class_name().unwrap_or("");
    errors.extend(check::unless_empty(
        class,
        &path.child("ingressClassName"),
        check::subdomain,
    ));
    errors
}

/// Validates a new Ingress, which may not have both the class annotation and `ingressClassName`.
pub(super) fn ingress_create(object: &Value) -> ErrorList {
    let mut errors = ingress(object);
    let ingress = Ingress::new(object);
    if let Some(annotation) = ingress.metadata().annotations().get(INGRESS_CLASS)
        && ingress.spec().ingress_class_name().is_some()
    {
        let path = FieldPath::new("metadata.annotations").child(INGRESS_CLASS);
        let why = "can not be set when the class field is also set";
        errors.push(FieldError::invalid(&path, annotation, why));
    }
    errors
}

fn host(name: &str, path: &FieldPath) -> ErrorList {
    let mut errors = ErrorList::new();
    if names::ip(name).is_empty() {
        let why = "must be a DNS name, not an IP address";
        errors.push(FieldError::invalid(path, name, why));
    }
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
const BAD_SEQUENCES: [&str; 6] = ["//", "/./", "/../", "%2f", "%2F", "\\"];
const BAD_SUFFIXES: [&str; 2] = ["/..", "/."];

fn http_path(item: HTTPIngressPath<'_>, path: &FieldPath) -> ErrorList {
    let mut errors = ErrorList::new();
    let (text, kind) = (item.path(), item.path_type().unwrap_or(""));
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
    let at = path.child("pathType");
    errors.extend(match kind {
        "" => Some(FieldError::required(&at, "pathType must be specified")),
        _ => check::supported(kind, &at, &["Exact", "ImplementationSpecific", "Prefix"]),
    });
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
            vec![FieldError::required(path, why)]
        }
        (Some(service), None) => backend_service(service, &path.child("service")),
        (None, Some(resource)) => check::all_required(
            resource,
            &[Reference::KIND, Reference::NAME],
            &path.child("resource"),
        ),
    }
}

fn backend_service(service: IngressServiceBackend<'_>, path: &FieldPath) -> ErrorList {
    let mut errors = check::non_empty(service.name(), &path.child("name"), check::label);
    let path = path.child("port");
    errors.extend(match (service.port().name(), service.port().number()) {
        ("", 0) => vec![FieldError::required(&path, "port name or number is required")],
        ("", number) => check::port_number(number, &path.child("number")),
        (name, 0) => check::invalid(&path.child("name"), name, names::port_name(name)),
        _ => vec![FieldError::invalid(
            &path,
            "",
            "cannot set both port name & port number",
        )],
    });
    errors
}

pub(super) fn network_policy(object: &Value) -> ErrorList {
    let (spec, path) = (NetworkPolicy::new(object).spec(), FieldPath::new("spec"));
    let mut errors = check::selector(spec, NetworkPolicySpec::POD_SELECTOR, &path);
    for (rule, path) in check::items(spec.ingress(), &path.child("ingress")) {
        errors.extend(check::each(rule.ports(), &path.child("ports"), policy_port));
        errors.extend(check::each(rule.from(), &path.child("from"), policy_peer));
    }
    for (rule, path) in check::items(spec.egress(), &path.child("egress")) {
        errors.extend(check::each(rule.ports(), &path.child("ports"), policy_port));
        errors.extend(check::each(rule.to(), &path.child("to"), policy_peer));
    }
    let (kinds, path) = (spec.policy_types(), path.child("policyTypes"));
    if kinds.len() > 2 {
        let why = "may not specify more than two policyTypes";
        errors.push(FieldError::invalid(&path, kinds.as_slice(), why));
        return errors;
    }
    for (kind, path) in check::items(kinds, &path) {
        errors.extend(check::supported(kind, &path, &["Egress", "Ingress"]));
    }
    errors
}

fn policy_port(port: NetworkPolicyPort<'_>, path: &FieldPath) -> ErrorList {
    let (field, protocols) = (NetworkPolicyPort::PROTOCOL, ["SCTP", "TCP", "UDP"]);
    let mut errors = Vec::from_iter(check::optional_one_of(port, field, path, &protocols));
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
                errors.push(FieldError::invalid(&at, last, why));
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
    match peer.ip_block().present() {
        Some(_) if selects => {
            let why = "may not specify both ipBlock and another peer";
            errors.push(FieldError::forbidden(path, why));
        }
        Some(block) => errors.extend(ip_block(block, &path.child("ipBlock"))),
        None if !selects => errors.push(FieldError::required(path, "must specify a peer")),
        None => {}
    }
    errors
}

fn ip_block(block: IPBlock<'_>, path: &FieldPath) -> ErrorList {
    let Ok(whole) = block.cidr().parse::<IpNet>() else {
        return check::non_empty(block.cidr(), &path.child("cidr"), check::cidr);
    };
    check::each(
        block.except(),
        &path.child("except"),
        |except, path| match except.parse::<IpNet>() {
            Ok(part) if !whole.contains(&part.network()) || part.prefix_len() <= whole.prefix_len() => {
                vec![FieldError::invalid(
                    path,
                    except,
                    "must be a strict subset of `cidr`",
                )]
            }
            _ => check::cidr(except, path),
        },
    )
}

pub(super) fn ingress_class(object: &Value) -> ErrorList {
    const MAX_CONTROLLER: usize = 250;
    let (spec, path) = (IngressClass::new(object).spec(), FieldPath::new("spec"));
    let controller = spec.controller();
    let at = path.child("controller");
    let mut errors = ErrorList::new();
    if controller.len() > MAX_CONTROLLER {
        errors.push(FieldError::too_long(&at, MAX_CONTROLLER));
    }
    match controller.split_once('/') {
        Some((domain, rest)) if !rest.is_empty() => errors.extend(check::subdomain(domain, &at)),
        _ => {
            let why = "must be a domain-prefixed path (such as \"acme.io/foo\")";
            errors.push(FieldError::invalid(&at, controller, why));
        }
    }
    if let Some(parameters) = spec.parameters().present() {
        let path = path.child("parameters");
        errors.extend(check::all_required(
            parameters,
            &[Parameters::KIND, Parameters::NAME],
            &path,
        ));
        errors.extend(check::one_of(
            parameters,
            Parameters::SCOPE,
            &path,
            &["Cluster", "Namespace"],
        ));
        let path = path.child("namespace");
        errors.extend(
            match (
                parameters.scope(),
                parameters.namespace().unwrap_or("").is_empty(),
            ) {
                (Some("Namespace"), true) => Some(FieldError::required(
                    &path,
                    "`parameters.scope` is set to 'Namespace'",
                )),
                (Some("Cluster"), false) => Some(FieldError::forbidden(
                    &path,
                    "`parameters.scope` is set to 'Cluster'",
                )),
                _ => None,
            },
        );
    }
    errors
}

pub(super) fn ip_address(object: &Value) -> ErrorList {
    let (parent, path) = (
        IPAddress::new(object).spec().parent_ref(),
        FieldPath::new("spec.parentRef"),
    );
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
    let (cidrs, path) = (
        ServiceCIDR::new(object).spec().cidrs(),
        FieldPath::new("spec.cidrs"),
    );
    let invalid = |why: &str| FieldError::invalid(&path, cidrs.as_slice(), why);
    let mut errors = match cidrs.len() {
        0 => return vec![FieldError::required(&path, "at least one CIDR required")],
        1 | 2 => check::each(cidrs, &path, canonical_cidr),
        _ => return vec![invalid("may only hold up to 2 values")],
    };
    let families = cidrs
        .iter()
        .flat_map(str::parse::<IpNet>)
        .map(|net| net.addr().is_ipv4());
    if matches!(Vec::from_iter(families)[..], [first, second] if first == second) {
        let why = "may specify no more than one IP for each IP family, i.e 192.168.0.0/24 and 2001:db8::/64";
        errors.push(invalid(why));
    }
    errors
}

fn canonical_cidr(text: &str, path: &FieldPath) -> ErrorList {
    let why = match text.parse::<IpNet>() {
        Ok(net) if net.addr() != net.addr().to_canonical() => {
            "must not have an IPv4-mapped IPv6 address".to_owned()
        }
        Ok(net) if net != net.trunc() => "must not have bits set beyond the prefix length".to_owned(),
        Ok(net) if net.to_string() != text => format!("must be in canonical form (\"{net}\")"),
        _ => return check::cidr(text, path),
    };
    vec![FieldError::invalid(path, text, why)]
}

/// Validates an update of a ServiceCIDR. The only change allowed is adding a second CIDR to a single-stack ServiceCIDR.
pub(super) fn service_cidr_update(object: &Value, old: &Value) -> ErrorList {
    let (new, old) = (ServiceCIDR::new(object).spec(), ServiceCIDR::new(old).spec());
    match (new.cidrs().as_slice(), old.cidrs().as_slice()) {
        ([first, _], [only]) if first == only => service_cidr(object),
        _ => check::immutable(new, old, &[ServiceCIDRSpec::CIDRS], &FieldPath::new("spec")),
    }
}
