//! Named string formats, such as `format.dns1123Label()`. Follows Kubernetes' `library/format.go`.

use super::Function;
use crate::error::EvalError;
use crate::time;
use crate::value::{Format, Outcome, Value};
use base64::Engine as _;
use kuberules::names::{dns1035_label, dns1123_label, dns1123_subdomain, label_value, qualified_name};
use url_syntax::Reference;

const fn format(name: &'static str, pattern_size: u64, check: fn(&str) -> Vec<String>) -> Format {
    Format {
        name,
        pattern_size,
        check,
    }
}

static FORMATS: [Format; 13] = [
    format("dns1123Label", 30, |text| dns1123_label(text, false)),
    format("dns1123Subdomain", 60, |text| dns1123_subdomain(text, false)),
    format("dns1035Label", 30, |text| dns1035_label(text, false)),
    format("dns1123LabelPrefix", 30, |text| dns1123_label(text, true)),
    format("dns1123SubdomainPrefix", 60, |text| dns1123_subdomain(text, true)),
    format("dns1035LabelPrefix", 30, |text| dns1035_label(text, true)),
    format("qualifiedName", 60, qualified_name),
    format("labelValue", 40, label_value),
    format("uri", 1100, |text| match Reference::parse_request(text) {
        Ok(_) => Vec::new(),
        Err(why) => vec![format!("parse {text:?}: {why}")],
    }),
    format("uuid", 71, |text| {
        let plain = text.len() == 36 || text.len() == 32;
        let shaped = text.char_indices().all(|(at, c)| match c {
            '-' => text.len() == 36 && matches!(at, 8 | 13 | 18 | 23),
            _ => c.is_ascii_hexdigit(),
        });
        unless(plain && shaped, "does not match the UUID format")
    }),
    format("byte", 89, |text| {
        let decoded = base64::engine::general_purpose::STANDARD.decode(text);
        unless(!text.is_empty() && decoded.is_ok(), "invalid base64")
    }),
    format("date", 92, |text| unless(time::is_date(text), "invalid date")),
    format("datetime", 92, |text| {
        unless(time::is_date_time(text), "invalid datetime")
    }),
];

fn unless(right: bool, message: &str) -> Vec<String> {
    if right {
        Vec::new()
    } else {
        vec![message.to_owned()]
    }
}

fn named(name: &str) -> Option<&'static Format> {
    FORMATS.iter().find(|format| format.name == name)
}

/// Declares `format.NAME()` for each format, along with `format.named` and `validate`.
macro_rules! constants {
    ($($name:literal),*) => { &[
        $(Function {
            name: concat!("format.", $name),
            signatures: &["() -> format"],
            call: |_| named($name).map(Value::Format).ok_or_else(EvalError::no_such_overload),
        },)*
        Function {
            name: "format.named",
            signatures: &["(string) -> optional<format>"],
            call: |args| super::strings::one(args, |name| {
                Ok(named(name).map_or(Value::none(), |format| Value::some(Value::Format(format))))
            }),
        },
        Function {
            name: "validate",
            signatures: &["format.(string) -> optional<list<string>>"],
            call: validate,
        },
    ] };
}

pub(super) const FUNCTIONS: &[Function] = constants!(
    "dns1123Label",
    "dns1123Subdomain",
    "dns1035Label",
    "dns1123LabelPrefix",
    "dns1123SubdomainPrefix",
    "dns1035LabelPrefix",
    "qualifiedName",
    "labelValue",
    "uri",
    "uuid",
    "byte",
    "date",
    "datetime"
);

fn validate<'a>(args: &[Value<'a>]) -> Outcome<'a> {
    let [Value::Format(format), Value::String(text)] = args else {
        return Err(EvalError::no_such_overload());
    };
    let wrong = (format.check)(text);
    Ok(if wrong.is_empty() {
        Value::none()
    } else {
        Value::some(Value::texts(wrong))
    })
}
