//! Validates IP addresses and CIDRs, and warns about unusual spellings
//! (`apimachinery/pkg/util/validation/ip.go`).

use std::net::IpAddr;

use apiserver_objects_core::field_error::{ErrorList, FieldError, FieldPath};
use ipnet::IpNet;
pub(in crate::validation) use kuberules::address::{sloppy_cidr, sloppy_ip};

fn is_mapped(address: IpAddr) -> bool {
    address != address.to_canonical()
}

/// Whether a valid CIDR has leading zeros in an IPv4 address or in its prefix length.
fn has_leading_zeros(cidr: &str) -> bool {
    let (address, length) = cidr.split_once('/').unwrap_or_default();
    address.parse::<IpAddr>().is_err() || (length.len() > 1 && length.starts_with('0'))
}

/// Rewrites an IPv4-mapped network as an IPv4 network.
fn unmapped(net: IpNet) -> IpNet {
    let length = net.prefix_len().checked_sub(96).filter(|_| is_mapped(net.addr()));
    let unmapped = length.and_then(|length| IpNet::new(net.addr().to_canonical(), length).ok());
    unmapped.unwrap_or(net)
}

/// Validates an address that all programs read alike.
/// IPv6 needn't be in canonical form (`IsValidIPForLegacyField`).
pub(in crate::validation) fn ip(text: &str, path: &FieldPath) -> ErrorList {
    let why = match text.parse() {
        Ok(address) if is_mapped(address) => "must not be an IPv4-mapped IPv6 address",
        Ok(_) => return ErrorList::new(),
        Err(_) if sloppy_ip(text).is_some() => "must not have leading 0s",
        Err(_) => "must be a valid IP address, (e.g. 10.9.8.7 or 2001:db8::ffff)",
    };
    vec![FieldError::invalid(path, text, why)]
}

/// Validates an address in canonical form (`IsValidIP`).
pub(crate) fn canonical_ip(text: &str, path: &FieldPath) -> ErrorList {
    match text.parse() {
        Ok(address @ IpAddr::V6(_)) if !is_mapped(address) => canonical(text, address.to_string(), path),
        _ => ip(text, path),
    }
}

/// Validates a network that all programs read alike (`IsValidCIDRForLegacyField`).
pub(in crate::validation) fn cidr(text: &str, path: &FieldPath) -> ErrorList {
    let why = match sloppy_cidr(text) {
        None => "must be a valid CIDR value, (e.g. 10.9.8.0/24 or 2001:db8::/64)",
        Some(_) if has_leading_zeros(text) => "must not have leading 0s in IP or prefix length",
        Some(net) if is_mapped(net.addr()) => "must not have an IPv4-mapped IPv6 address",
        Some(net) if net != net.trunc() => "must not have bits set beyond the prefix length",
        Some(_) => return ErrorList::new(),
    };
    vec![FieldError::invalid(path, text, why)]
}

/// Validates a network in canonical form (`IsValidCIDR`).
pub(in crate::validation) fn canonical_cidr(text: &str, path: &FieldPath) -> ErrorList {
    let errors = cidr(text, path);
    match sloppy_cidr(text) {
        Some(net) if errors.is_empty() => canonical(text, net.to_string(), path),
        _ => errors,
    }
}

/// Validates an address with the prefix length of its network (`IsValidInterfaceAddress`).
pub(in crate::validation) fn interface_address(text: &str, path: &FieldPath) -> ErrorList {
    let why = "must be a valid address in CIDR form, (e.g. 10.9.8.7/24 or 2001:db8::1/64)";
    match sloppy_cidr(text) {
        Some(net) => canonical(text, unmapped(net).to_string(), path),
        None => vec![FieldError::invalid(path, text, why)],
    }
}

fn canonical(text: &str, wanted: String, path: &FieldPath) -> ErrorList {
    let error = || FieldError::invalid(path, text, format!("must be in canonical form ({wanted:?})"));
    (text != wanted).then(error).into_iter().collect()
}

/// Warns about an address that isn't in canonical form (`GetWarningsForIP`).
/// `path` is only called for a warning.
pub(in crate::validation) fn ip_warning(text: &str, path: impl FnOnce() -> FieldPath) -> Option<String> {
    let address = sloppy_ip(text)?;
    let wanted = address.to_canonical();
    if is_mapped(address) || text.parse::<IpAddr>().is_err() {
        return Some(format!(
            "{}: non-standard IP address {text:?} is invalid: use \"{wanted}\"",
            path()
        ));
    }
    (address.is_ipv6() && wanted.to_string() != text).then(|| {
        format!(
            "{}: IPv6 address {text:?} should be in RFC 5952 canonical format (\"{wanted}\")",
            path()
        )
    })
}

/// Warns about a network that isn't in canonical form (`GetWarningsForCIDR`).
pub(in crate::validation) fn cidr_warnings(text: &str, path: &FieldPath) -> Vec<String> {
    let mut warnings = Vec::new();
    let Some(given) = sloppy_cidr(text) else {
        return warnings;
    };
    let wanted = unmapped(given.trunc());
    if given != given.trunc() {
        let single = format!("{}/{}", given.addr().to_canonical(), given.max_prefix_len());
        warnings.push(format!(
            "{path}: CIDR value {text:?} is ambiguous in this context (should be \"{wanted}\" or {single:?}?)"
        ));
    }
    if has_leading_zeros(text) || is_mapped(given.addr()) {
        warnings.push(format!(
            "{path}: non-standard CIDR value {text:?} is invalid: use \"{wanted}\""
        ));
    }
    if warnings.is_empty() && wanted.to_string() != text {
        warnings.push(format!(
            "{path}: IPv6 CIDR value {text:?} should be in RFC 5952 canonical format (\"{wanted}\")"
        ));
    }
    warnings
}
