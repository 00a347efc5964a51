//! Validates Endpoints and EndpointSlices (`ValidateEndpoints`, `pkg/apis/discovery/validation`).

use std::collections::BTreeSet;
use std::net::IpAddr;

use apiserver_objects_core::field_error::{ErrorList, FieldError, FieldPath};
use jsontree::Value;
use kubeview::core_v1::{EndpointAddress, Endpoints};
use kubeview::discovery_v1::{EndpointHints, EndpointPort, EndpointSlice, ForZone};
use kubeview::{List, View};

use super::check;

const MAX_ENDPOINTS: usize = 1000;
const MAX_ADDRESSES: usize = 100;
const MAX_PORTS: usize = 20_000;
const MAX_HINTS: usize = 8;

/// Rejects addresses with a different meaning on each node, such as loopback (`ValidateNonSpecialIP`).
pub(super) fn special_address(text: &str, path: &FieldPath) -> Option<FieldError> {
    let why = match check::sloppy_ip(text)?.to_canonical() {
        address if address.is_unspecified() => format!("may not be unspecified ({text})"),
        address if address.is_loopback() => {
            "may not be in the loopback range (127.0.0.0/8, ::1/128)".to_owned()
        }
        address if is_link_local(address) => {
            "may not be in the link-local range (169.254.0.0/16, fe80::/10)".to_owned()
        }
        address if is_link_local_multicast(address) => {
            "may not be in the link-local multicast range (224.0.0.0/24, ff02::/10)".to_owned()
        }
        _ => return None,
    };
    Some(FieldError::invalid(path, text, why))
}

fn is_link_local(address: IpAddr) -> bool {
    match address {
        IpAddr::V4(address) => address.is_link_local(),
        IpAddr::V6(address) => address.segments()[0] & 0xffc0 == 0xfe80,
    }
}

fn is_link_local_multicast(address: IpAddr) -> bool {
    match address {
        IpAddr::V4(address) => address.octets()[..3] == [224, 0, 0],
        IpAddr::V6(address) => address.segments()[0] & 0xff0f == 0xff02,
    }
}

pub(super) fn endpoints(object: &Value) -> ErrorList {
    let mut errors = ErrorList::new();
    for (subset, path) in check::items(Endpoints::new(object).subsets(), &FieldPath::new("subsets")) {
        let ready = subset.addresses();
        let not_ready = subset.not_ready_addresses();
        if ready.is_empty() && not_ready.is_empty() {
            let why = "must specify `addresses` or `notReadyAddresses`";
            errors.push(FieldError::required(&path, why));
        }
        errors.extend(check::each(ready, &path.child("addresses"), endpoint_address));
        errors.extend(check::each(
            not_ready,
            &path.child("notReadyAddresses"),
            endpoint_address,
        ));
        for (port, path) in check::items(subset.ports(), &path.child("ports")) {
            if !port.name().is_empty() || subset.ports().len() > 1 {
                errors.extend(check::non_empty(port.name(), &path.child("name"), check::label));
            }
            errors.extend(check::port_number(port.port(), &path.child("port")));
            errors.extend(port_protocols(port.cast(), &path));
        }
    }
    errors
}

fn port_protocols(port: EndpointPort<'_>, path: &FieldPath) -> ErrorList {
    let protocols = ["SCTP", "TCP", "UDP"];
    let mut errors: Vec<_> = check::optional_one_of(port, EndpointPort::PROTOCOL, path, &protocols)
        .into_iter()
        .collect();
    if let Some(protocol) = port.app_protocol() {
        errors.extend(check::qualified_name(protocol, &path.child("appProtocol")));
    }
    errors
}

fn endpoint_address(address: EndpointAddress<'_>, path: &FieldPath) -> ErrorList {
    let mut errors = check::ip(address.ip(), &path.child("ip"));
    errors.extend(check::unless_empty(
        address.hostname(),
        &path.child("hostname"),
        check::label,
    ));
    if let Some(node) = address.node_name() {
        errors.extend(check::subdomain(node, &path.child("nodeName")));
    }
    errors.extend(special_address(address.ip(), &path.child("ip")));
    errors
}

pub(super) fn slice(object: &Value) -> ErrorList {
    let slice = EndpointSlice::new(object);
    let root = FieldPath::default();
    let kinds = ["FQDN", "IPv4", "IPv6"];
    let mut errors: Vec<_> = check::one_of(slice, EndpointSlice::ADDRESS_TYPE, &root, &kinds)
        .into_iter()
        .collect();
    errors.extend(slice_ports(slice.ports(), &root.child("ports")));
    let path = root.child("endpoints");
    if let Some(error) = check::at_most(slice.endpoints().len(), MAX_ENDPOINTS, &path) {
        errors.push(error);
        return errors;
    }
    for (endpoint, path) in check::items(slice.endpoints(), &path) {
        let addresses = endpoint.addresses();
        let at = path.child("addresses");
        if addresses.is_empty() {
            errors.push(FieldError::required(&at, "must contain at least 1 address"));
        }
        errors.extend(check::at_most(addresses.len(), MAX_ADDRESSES, &at));
        errors.extend(check::each(addresses, &at, |address, path| {
            slice_address(address, slice.address_type(), &at, path)
        }));
        if let Some(node) = endpoint.node_name() {
            errors.extend(check::subdomain(node, &path.child("nodeName")));
        }
        if let Some(hostname) = endpoint.hostname() {
            errors.extend(check::label(hostname, &path.child("hostname")));
        }
        if let Some(given) = endpoint.hints().present() {
            errors.extend(hints(given, &path.child("hints")));
        }
    }
    errors
}

fn hints(hints: EndpointHints<'_>, path: &FieldPath) -> ErrorList {
    let mut errors = ErrorList::new();
    for (field, rule) in [
        (EndpointHints::FOR_ZONES, check::label_value as check::Rule),
        (EndpointHints::FOR_NODES, check::subdomain),
    ] {
        // Hints for zones and for nodes have the same field.
        let list: List<'_, ForZone<'_>> = hints.get_as(field);
        let path = path.child(field);
        if let Some(error) = check::at_most(list.len(), MAX_HINTS, &path) {
            errors.push(error);
            break;
        }
        let mut seen = BTreeSet::new();
        for (hint, path) in check::items(list, &path) {
            errors.extend(check::unique(&mut seen, hint.name(), &path.child("name")));
            errors.extend(rule(hint.name(), &path.child("name")));
        }
    }
    errors
}

/// As in upstream, an address of the wrong family is reported at `list`, the path of all addresses.
fn slice_address(address: &str, kind: &str, list: &FieldPath, path: &FieldPath) -> ErrorList {
    let mut errors = match kind {
        "IPv4" => check::ip(address, path),
        "IPv6" => check::canonical_ip(address, path),
        "FQDN" => return check::non_empty(address, path, domain_name),
        _ => return ErrorList::new(),
    };
    if errors.is_empty() {
        if address.contains(':') != (kind == "IPv6") {
            errors.push(FieldError::invalid(
                list,
                address,
                format!("must be an {kind} address"),
            ));
        }
        errors.extend(special_address(address, path));
    }
    errors
}

/// Validates a fully qualified domain name (`IsFullyQualifiedDomainName`).
fn domain_name(name: &str, path: &FieldPath) -> ErrorList {
    let name = name.strip_suffix('.').unwrap_or(name);
    match check::subdomain(name, path) {
        errors if !errors.is_empty() => errors,
        _ if name.contains('.') => name
            .split('.')
            .flat_map(|label| check::label(label, path))
            .collect(),
        _ => {
            let why = "should be a domain with at least two segments separated by dots";
            vec![FieldError::invalid(path, name, why)]
        }
    }
}

fn slice_ports(ports: List<'_, EndpointPort<'_>>, path: &FieldPath) -> ErrorList {
    if let Some(error) = check::at_most(ports.len(), MAX_PORTS, path) {
        return vec![error];
    }
    let mut errors = ErrorList::new();
    let mut names = BTreeSet::new();
    for (port, path) in check::items(ports, path) {
        let name = port.name().unwrap_or("");
        errors.extend(check::unless_empty(name, &path.child("name"), check::label));
        errors.extend(check::unique(&mut names, name, &path.child("name")));
        errors.extend(port_protocols(port, &path));
    }
    errors
}
