//! URL functions, which parse as Go's `net/url` does. Follows Kubernetes' `library/urls.go`.

use super::Function;
use super::strings::one;
use crate::error::EvalError;
use crate::value::{Key, Outcome, Text, Url, Value};
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, percent_decode_str, percent_encode};
use std::collections::BTreeMap;
use std::sync::Arc;
use url_syntax::{Reference, UrlError, split_port};

pub(super) const FUNCTIONS: &[Function] = &[
    Function {
        name: "url",
        signatures: &["(string) -> url"],
        call: |args| {
            one(args, |text| match parse(text) {
                Ok(url) => Ok(Value::Url(Arc::new(url))),
                Err(why) => Err(EvalError::new(format!(
                    "URL parse error during conversion from string: parse {text:?}: {why}"
                ))),
            })
        },
    },
    Function {
        name: "isURL",
        signatures: &["(string) -> bool"],
        call: |args| one(args, |text| Ok(Value::Bool(parse(text).is_ok()))),
    },
    Function {
        name: "getScheme",
        signatures: &["url.() -> string"],
        call: |args| part(args, |url| url.scheme.clone()),
    },
    Function {
        name: "getHost",
        signatures: &["url.() -> string"],
        call: |args| part(args, |url| url.host.clone()),
    },
    Function {
        name: "getHostname",
        signatures: &["url.() -> string"],
        call: |args| {
            part(args, |url| {
                let name = split_port(&url.host).0;
                name.trim_start_matches('[').trim_end_matches(']').to_owned()
            })
        },
    },
    Function {
        name: "getPort",
        signatures: &["url.() -> string"],
        call: |args| part(args, |url| split_port(&url.host).1.unwrap_or_default().to_owned()),
    },
    Function {
        name: "getEscapedPath",
        signatures: &["url.() -> string"],
        call: |args| part(args, |url| escaped(&url.path)),
    },
    Function {
        name: "getQuery",
        signatures: &["url.() -> map<string, list<string>>"],
        call: query,
    },
];

fn part<'a>(args: &[Value<'a>], of: fn(&Url) -> String) -> Outcome<'a> {
    match args {
        [Value::Url(url)] => Ok(Value::text(of(url))),
        _ => Err(EvalError::no_such_overload()),
    }
}

/// Returns the path as it was written if that is a valid encoding, and otherwise encodes it anew.
fn escaped(path: &str) -> String {
    const UNSAFE: &AsciiSet = &NON_ALPHANUMERIC
        .remove(b'-')
        .remove(b'_')
        .remove(b'.')
        .remove(b'~')
        .remove(b'$')
        .remove(b'&')
        .remove(b'+')
        .remove(b',')
        .remove(b'/')
        .remove(b':')
        .remove(b';')
        .remove(b'=')
        .remove(b'@');
    if path
        .bytes()
        .all(|byte| byte.is_ascii_graphic() && !b"\"<>\\^`{|}".contains(&byte))
    {
        return path.to_owned();
    }
    percent_encode(&percent_decode_str(path).collect::<Vec<_>>(), UNSAFE).to_string()
}

fn query<'a>(args: &[Value<'a>]) -> Outcome<'a> {
    let [Value::Url(url)] = args else {
        return Err(EvalError::no_such_overload());
    };
    let plain = |text: &str| {
        let text = text.replace('+', " ");
        percent_decode_str(&text).decode_utf8_lossy().into_owned()
    };
    let mut found: BTreeMap<String, Vec<String>> = BTreeMap::new();
    for pair in url
        .query
        .split('&')
        .filter(|pair| !pair.is_empty() && !pair.contains(';'))
    {
        let (name, value) = pair.split_once('=').unwrap_or((pair, ""));
        found.entry(plain(name)).or_default().push(plain(value));
    }
    let entries = found.into_iter();
    Ok(Value::map(
        entries
            .map(|(name, values)| (Key::String(Text::Owned(name.into())), Value::texts(values)))
            .collect(),
    ))
}

fn parse(text: &str) -> Result<Url, UrlError> {
    let url = Reference::parse_request(text)?;
    Ok(Url {
        scheme: url.scheme.unwrap_or_default().to_ascii_lowercase(),
        host: url.host().to_owned(),
        path: url.path.to_owned(),
        query: url.query.unwrap_or_default().to_owned(),
    })
}
