//! Validates the string formats of OpenAPI schemas (`kube-openapi/pkg/validation/strfmt`, 1.36).

use std::net::{IpAddr, Ipv6Addr};
use std::sync::LazyLock;

use kubecel::{Pattern, Steps, is_date, is_date_time, parse_duration};

use crate::names;

/// Returns a check that a text matches a constant pattern.
macro_rules! matching {
    ($pattern:expr) => {
        |text: &str| {
            static PATTERN: LazyLock<Pattern> =
                LazyLock::new(|| Pattern::new($pattern).expect("the pattern is valid"));
            let mut steps = Steps::FULL;
            PATTERN.is_match(text, &mut steps) == Ok(true)
        }
    };
}

/// Whether `text` has the format. Unknown formats accept everything.
pub(super) fn is_valid(format: &str, text: &str) -> bool {
    format.is_empty() || check_of(format).is_none_or(|check| check(text))
}

/// Whether `format` has a meaning for a schema of type `kind`.
pub fn is_known(kind: &str, format: &str) -> bool {
    match kind {
        "" | "string" => check_of(format).is_some(),
        "integer" => matches!(format, "int32" | "int64"),
        "number" => matches!(format, "float" | "double"),
        _ => false,
    }
}

fn check_of(format: &str) -> Option<fn(&str) -> bool> {
    Some(match format.replace('-', "").as_str() {
        "bsonobjectid" => |text| text.len() == 24 && is_hex(text),
        "byte" => is_base64,
        "cidr" => is_cidr,
        "creditcard" => is_credit_card,
        "date" => is_date,
        "datetime" => is_date_time,
        "duration" => |text| parse_duration(text).is_some(),
        "email" => is_email,
        "hexcolor" => matching!("(?i)^#?([0-9a-f]{3}){1,2}$"),
        "hostname" => is_hostname,
        "ipv4" => |text| text.contains('.') && address(text).is_some(),
        "ipv6" => |text| text.parse::<Ipv6Addr>().is_ok(),
        "isbn" => |text| is_isbn(text, 10) || is_isbn(text, 13),
        "isbn10" => |text| is_isbn(text, 10),
        "isbn13" => |text| is_isbn(text, 13),
        "k8sshortname" => |text| names::dns1123_label(text, false).is_empty(),
        "k8slongname" => |text| names::dns1123_subdomain(text, false).is_empty(),
        "mac" => is_mac,
        "password" => |_| true,
        "rgbcolor" => is_rgb_color,
        "ssn" => matching!(r"^\d{3}[- ]\d{2}[- ]\d{4}$"),
        "uri" => |text| url_syntax::Reference::parse_request(text).is_ok(),
        "uuid" => |text| is_uuid(text, None),
        "uuid3" => |text| is_uuid(text, Some(b'3')),
        "uuid4" => |text| is_uuid(text, Some(b'4')),
        "uuid5" => |text| is_uuid(text, Some(b'5')),
        _ => return None,
    })
}

fn is_hex(text: &str) -> bool {
    text.bytes().all(|byte| byte.is_ascii_hexdigit())
}

fn is_base64(text: &str) -> bool {
    let data = text.trim_end_matches('=');
    !text.is_empty()
        && text.len().is_multiple_of(4)
        && text.len() - data.len() <= 2
        && data
            .bytes()
            .all(|byte| byte.is_ascii_alphanumeric() || byte == b'+' || byte == b'/')
}

/// Parses a decimal number without a sign. It may have leading zeros.
fn byte(text: &str) -> Option<u8> {
    text.parse().ok().filter(|_| !text.starts_with('+'))
}

fn address(text: &str) -> Option<IpAddr> {
    text.parse().ok().or_else(|| {
        let bytes: Vec<u8> = text.split('.').map(byte).collect::<Option<_>>()?;
        <[u8; 4]>::try_from(bytes).ok().map(IpAddr::from)
    })
}

fn is_cidr(text: &str) -> bool {
    let parsed = text
        .split_once('/')
        .and_then(|(ip, length)| address(ip).zip(byte(length)));
    parsed.is_some_and(|(ip, length)| length <= if ip.is_ipv4() { 32 } else { 128 })
}

/// Accepts the common forms of RFC 5322: an address, optionally with a name or a comment.
fn is_email(text: &str) -> bool {
    let address = text
        .trim()
        .strip_suffix('>')
        .and_then(|text| text.rsplit_once('<'))
        .map_or(text, |(_, address)| address);
    matching!(concat!(
        r#"^\s*("([^"\\]|\\.)+"|[^\s.()<>\[\]:;@\\,"]+(\.[^\s.()<>\[\]:;@\\,"]+)*)"#,
        r#"@(\[[^\s\[\]]+\]|[^\s.()<>\[\]:;@\\,"]+(\.[^\s.()<>\[\]:;@\\,"]+)*)\s*(\(.*\)\s*)?$"#
    ))(address)
}

/// A name without dots may only have a dash as its second character.
/// The last of several labels has only letters.
fn is_hostname(text: &str) -> bool {
    text.len() <= 255
        && text.split('.').all(|label| label.len() <= 63)
        && matching!(r"^([\d\pS\pL]-?[\d\pS\pL]*|([\d\pS\pL]([-\d\pS\pL]*[\d\pS\pL])?\.)+\pL{2,})$")(text)
}

fn is_mac(text: &str) -> bool {
    [(':', 2), ('-', 2), ('.', 4), (' ', text.len())]
        .into_iter()
        .any(|(separator, length)| {
            let parts = || text.split(separator);
            matches!(parts().count() * length, 12 | 16 | 40)
                && parts().all(|part| part.len() == length && is_hex(part))
        })
}

fn is_rgb_color(text: &str) -> bool {
    let parts = text.strip_prefix("rgb(").and_then(|text| text.strip_suffix(')'));
    let is_part = |part: &str| byte(part.trim()).is_some_and(|value| value.to_string() == part.trim());
    parts.is_some_and(|parts| parts.split(',').count() == 3 && parts.split(',').all(is_part))
}

fn is_uuid(text: &str, version: Option<u8>) -> bool {
    let digits = text.replace('-', "").into_bytes();
    matching!("^[[:xdigit:]]{8}(-?[[:xdigit:]]{4}){3}-?[[:xdigit:]]{12}$")(text)
        && version.is_none_or(|version| {
            digits[12] == version && (version == b'3' || b"89abAB".contains(&digits[16]))
        })
}

fn is_isbn(text: &str, length: u32) -> bool {
    let characters = text.chars().filter(|c| *c != '-' && !c.is_ascii_whitespace());
    let terms = (1..).zip(characters).map(|(place, c)| match (length, c) {
        (10, 'X') if place == 10 => Some(100),
        (10, _) => Some(c.to_digit(10)? * place),
        _ => Some(c.to_digit(10)? * if place % 2 == 0 { 3 } else { 1 }),
    });
    terms.collect::<Option<Vec<u32>>>().is_some_and(|terms| {
        terms.len() == length as usize && terms.iter().sum::<u32>() % if length == 10 { 11 } else { 10 } == 0
    })
}

/// Checks the issuer's prefix, the length and the Luhn digit. Anything but digits is ignored.
fn is_credit_card(text: &str) -> bool {
    let digits: String = text.chars().filter(char::is_ascii_digit).collect();
    let values = digits.chars().rev().filter_map(|c| c.to_digit(10));
    let terms = values
        .zip([1, 2].into_iter().cycle())
        .map(|(value, factor)| value * factor);
    matching!(
        r"^(4\d{12}(\d{3})?|5[1-5]\d{14}|6(011|5\d\d)\d{12}|3[47]\d{13}|3(0[0-5]|[68]\d)\d{11}|(2131|1800|35\d{3})\d{11})$"
    )(&digits)
        && terms.map(|term| term / 10 + term % 10).sum::<u32>() % 10 == 0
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
