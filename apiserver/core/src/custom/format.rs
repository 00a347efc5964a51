//! Validates the string formats of OpenAPI schemas (`kube-openapi/pkg/validation/strfmt`, 1.36).

use std::net::{Ipv4Addr, Ipv6Addr};
use std::sync::LazyLock;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use ipnet::IpNet;
use regex::Regex;

use crate::names;

/// Whether `text` has the format. Unknown formats accept everything.
pub(super) fn is_valid(format: &str, text: &str) -> bool {
    match format.replace('-', "").as_str() {
        "byte" => STANDARD.decode(text).is_ok(),
        "cidr" => text.parse::<IpNet>().is_ok(),
        "date" => is_date(text),
        "datetime" => kubeschema::time::parse_rfc3339(text).is_some(),
        "duration" => is_duration(text),
        "email" => text
            .rsplit_once('@')
            .is_some_and(|(user, host)| !user.is_empty() && !host.is_empty() && !text.contains(' ')),
        "hexcolor" => {
            let digits = text.strip_prefix('#').unwrap_or(text);
            matches!(digits.len(), 3 | 6) && is_hex(digits)
        }
        "hostname" => {
            !text.is_empty()
                && text.len() <= 255
                && text
                    .trim_end_matches('.')
                    .split('.')
                    .all(|label| names::dns1123_label(&label.to_lowercase(), false).is_empty())
        }
        "ipv4" => text.parse::<Ipv4Addr>().is_ok(),
        "ipv6" => text.parse::<Ipv6Addr>().is_ok(),
        "k8sshortname" => names::dns1123_label(text, false).is_empty(),
        "k8slongname" => names::dns1123_subdomain(text, false).is_empty(),
        "mac" => is_mac(text),
        "uri" => text.starts_with('/') || text.split_once(':').is_some_and(|(scheme, _)| is_scheme(scheme)),
        "uuid" => is_uuid(text, None),
        "uuid3" => is_uuid(text, Some('3')),
        "uuid4" => is_uuid(text, Some('4')),
        "uuid5" => is_uuid(text, Some('5')),
        _ => true,
    }
}

fn is_hex(text: &str) -> bool {
    text.bytes().all(|byte| byte.is_ascii_hexdigit())
}

fn is_date(text: &str) -> bool {
    text.len() == 10 && kubeschema::time::parse_rfc3339(&format!("{text}T00:00:00Z")).is_some()
}

fn is_mac(text: &str) -> bool {
    let separator = if text.contains('-') { '-' } else { ':' };
    let parts: Vec<&str> = text.split(separator).collect();
    matches!(parts.len(), 6 | 8 | 20) && parts.iter().all(|part| part.len() == 2 && is_hex(part))
}

fn is_scheme(scheme: &str) -> bool {
    scheme.starts_with(|c: char| c.is_ascii_alphabetic())
        && scheme
            .bytes()
            .all(|byte| byte.is_ascii_alphanumeric() || b"+-.".contains(&byte))
}

fn is_uuid(text: &str, version: Option<char>) -> bool {
    let digits = text.replace('-', "");
    digits.len() == 32
        && is_hex(&digits)
        && version.is_none_or(|version| digits.chars().nth(12) == Some(version))
}

/// Whether `text` is a duration in Go's syntax, or contains a number with a known unit, such as `22 ns` or `3 days`.
fn is_duration(text: &str) -> bool {
    const SYMBOLS: [&str; 11] = ["ns", "us", "µs", "ms", "s", "m", "h", "hr", "d", "w", "wk"];
    const PREFIXES: [&str; 8] = ["nano", "micro", "milli", "sec", "min", "hour", "day", "week"];
    static TERM: LazyLock<Regex> =
        LazyLock::new(|| Regex::new(r"([0-9]+)[\t\n\f\r ]*([A-Za-zµ]+)").expect("the pattern is valid"));
    if duration::parse(text).is_ok() {
        return true;
    }
    let mut has_unit = false;
    for term in TERM.captures_iter(text) {
        if term[1].parse::<i64>().is_err() {
            return false;
        }
        let unit = term[2].to_ascii_lowercase();
        has_unit |= SYMBOLS.contains(&&*unit) || PREFIXES.iter().any(|prefix| unit.starts_with(prefix));
    }
    has_unit
}

#[cfg(test)]
mod tests {
    use super::is_valid;

    #[test]
    fn durations_are_validated_as_upstream() {
        for valid in [
            "0", "-1.5s", "1h30m", "22 ns", "3 days", "2 Weeks", "5min", "1hr", "in 3d",
        ] {
            assert!(is_valid("duration", valid), "{valid}");
        }
        for invalid in ["", "5", "days", "1y", "2 hrs", "99999999999999999999d"] {
            assert!(!is_valid("duration", invalid), "{invalid}");
        }
    }
}
