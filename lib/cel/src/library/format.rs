//! Named string formats, such as `format.dns1123Label()`. Follows Kubernetes' `library/format.go`.

use super::Function;
use crate::error::EvalError;
use crate::time;
use crate::value::{Format, Outcome, Value};
use base64::Engine as _;
use regex::Regex;
use std::sync::OnceLock;
use url_syntax::Reference;

const fn format(name: &'static str, pattern_size: u64, check: fn(&str) -> Vec<String>) -> Format {
    Format {
        name,
        pattern_size,
        check,
    }
}

static FORMATS: [Format; 13] = [
    format("dns1123Label", 30, label),
    format("dns1123Subdomain", 60, |text| name(text, &SUBDOMAIN)),
    format("dns1035Label", 30, |text| name(text, &DNS1035_LABEL)),
    format("dns1123LabelPrefix", 30, |text| label(&whole(text))),
    format("dns1123SubdomainPrefix", 60, |text| {
        name(&whole(text), &SUBDOMAIN)
    }),
    format("dns1035LabelPrefix", 30, |text| {
        name(&whole(text), &DNS1035_LABEL)
    }),
    format("qualifiedName", 60, qualified),
    format("labelValue", 40, |text| name(text, &LABEL_VALUE)),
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

/// The constraints on one kind of name, with the error message from
/// `k8s.io/apimachinery/pkg/util/validation`.
struct Rule {
    longest: usize,
    pattern: &'static str,
    compiled: OnceLock<Regex>,
    message: &'static str,
}

const fn rule(longest: usize, pattern: &'static str, message: &'static str) -> Rule {
    Rule {
        longest,
        pattern,
        compiled: OnceLock::new(),
        message,
    }
}

static LABEL: Rule = rule(
    63,
    "[a-z0-9]([-a-z0-9]*[a-z0-9])?",
    "a lowercase RFC 1123 label must consist of lower case alphanumeric characters or '-', and must start and end with an \
     alphanumeric character (e.g. 'my-name',  or '123-abc', regex used for validation is '{}')",
);
static SUBDOMAIN: Rule = rule(
    253,
    "[a-z0-9]([-a-z0-9]*[a-z0-9])?(\\.[a-z0-9]([-a-z0-9]*[a-z0-9])?)*",
    "a lowercase RFC 1123 subdomain must consist of lower case alphanumeric characters, '-' or '.', and must start and end \
     with an alphanumeric character (e.g. 'example.com', regex used for validation is '{}')",
);
static DNS1035_LABEL: Rule = rule(
    63,
    "[a-z]([-a-z0-9]*[a-z0-9])?",
    "a DNS-1035 label must consist of lower case alphanumeric characters or '-', start with an alphabetic character, and \
     end with an alphanumeric character (e.g. 'my-name',  or 'abc-123', regex used for validation is '{}')",
);
static LABEL_VALUE: Rule = rule(
    63,
    "(([A-Za-z0-9][-A-Za-z0-9_.]*)?[A-Za-z0-9])?",
    "a valid label must be an empty string or consist of alphanumeric characters, '-', '_' or '.', and must start and end \
     with an alphanumeric character (e.g. 'MyValue',  or 'my_value',  or '12345', regex used for validation is '{}')",
);
static NAME_PART: Rule = rule(
    63,
    "([A-Za-z0-9][-A-Za-z0-9_.]*)?[A-Za-z0-9]",
    "name part must consist of alphanumeric characters, '-', '_' or '.', and must start and end with an alphanumeric \
     character (e.g. 'MyName',  or 'my.name',  or '123-abc', regex used for validation is '{}')",
);

impl Rule {
    fn matches(&self, text: &str) -> bool {
        let pattern = self.compiled.get_or_init(|| {
            Regex::new(&format!("^(?:{})$", self.pattern)).expect("the built-in patterns are valid")
        });
        pattern.is_match(text)
    }
}

fn label(text: &str) -> Vec<String> {
    let mut wrong = name(text, &LABEL);
    if text.contains('.') && SUBDOMAIN.matches(text) {
        wrong.pop();
        wrong.push("must not contain dots".to_owned());
    }
    wrong
}

fn name(text: &str, rule: &'static Rule) -> Vec<String> {
    let mut wrong = Vec::new();
    if text.len() > rule.longest {
        wrong.push(format!("must be no more than {} characters", rule.longest));
    }
    if !rule.matches(text) {
        wrong.push(rule.message.replace("{}", rule.pattern));
    }
    wrong
}

/// Replaces the trailing dash of a name prefix before validation.
/// The dash is allowed, because a suffix will follow.
fn whole(prefix: &str) -> String {
    match prefix.strip_suffix('-') {
        Some(start) if !start.is_empty() => format!("{start}a"),
        _ => prefix.to_owned(),
    }
}

fn qualified(text: &str) -> Vec<String> {
    let (prefix, part) = match text.split_once('/') {
        None => return name_part(text),
        Some((_, part)) if part.contains('/') => {
            let why = NAME_PART.message.replace("{}", NAME_PART.pattern);
            let why = why.replace("name part", "a valid label key");
            return vec![why + " with an optional DNS subdomain prefix and '/' (e.g. 'example.com/MyName')"];
        }
        Some(parts) => parts,
    };
    let wrong = match prefix {
        "" => vec!["must be non-empty".to_owned()],
        _ => name(prefix, &SUBDOMAIN),
    };
    let wrong = wrong.into_iter().map(|why| format!("prefix part {why}"));
    wrong.chain(name_part(part)).collect()
}

fn name_part(text: &str) -> Vec<String> {
    let mut wrong = unless(!text.is_empty(), "name part must be non-empty");
    wrong.extend(name(text, &NAME_PART));
    wrong
}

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
