//! URL functions, which parse as Go's `net/url` does. Follows Kubernetes' `library/urls.go`.

use super::Function;
use super::strings::one;
use crate::error::EvalError;
use crate::value::{Key, Outcome, Text, Url, Value};
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, percent_decode_str, percent_encode};
use std::collections::BTreeMap;
use std::sync::Arc;

/// Why a text isn't a URL. The messages are Go's.
#[derive(Debug, thiserror::Error)]
pub enum UrlError {
    #[error("empty url")]
    Empty,
    #[error("net/url: invalid control character in URL")]
    ControlCharacter,
    #[error("invalid URI for request")]
    Relative,
    #[error("missing protocol scheme")]
    MissingScheme,
    #[error("invalid port {0:?} after host")]
    Port(String),
    #[error("missing ']' in host")]
    MissingBracket,
    #[error("invalid character {0:?} in host name")]
    HostCharacter(String),
    #[error("invalid URL escape {0:?}")]
    Escape(String),
}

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
    percent_encode(&Vec::from_iter(percent_decode_str(path)), UNSAFE).to_string()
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

/// Splits `host:port` at the last colon, unless that is inside an IPv6 address.
fn split_port(host: &str) -> (&str, Option<&str>) {
    match host.rsplit_once(':') {
        Some((name, port)) if !port.contains(']') => (name, Some(port)),
        _ => (host, None),
    }
}

/// Parses a URL as Go's `ParseRequestURI` does, but strips the fragment as `Parse` does.
///
/// # Errors
/// Fails unless `text` is an absolute URL or an absolute path.
pub fn parse(text: &str) -> Result<Url, UrlError> {
    if text.is_empty() {
        return Err(UrlError::Empty);
    }
    if text.bytes().any(|byte| byte < 0x20 || byte == 0x7f) {
        return Err(UrlError::ControlCharacter);
    }
    let text = text.split('#').next().unwrap_or_default();
    let (scheme, rest) = split_scheme(text)?;
    let (rest, query) = rest.split_once('?').unwrap_or((rest, ""));
    let mut url = Url {
        scheme: scheme.to_ascii_lowercase(),
        query: query.to_owned(),
        ..Url::default()
    };
    if !rest.starts_with('/') {
        // An opaque URL such as `mailto:a@b` has neither a host nor a path.
        return if scheme.is_empty() {
            Err(UrlError::Relative)
        } else {
            Ok(url)
        };
    }
    let path = match rest.strip_prefix("//") {
        Some(after) if !scheme.is_empty() => {
            let (authority, path) = after.split_at(after.find('/').unwrap_or(after.len()));
            let host = authority.rsplit_once('@').map_or(authority, |(_, host)| host);
            check_host(host)?;
            host.clone_into(&mut url.host);
            path
        }
        _ => rest,
    };
    check_escapes(path)?;
    path.clone_into(&mut url.path);
    Ok(url)
}

fn split_scheme(text: &str) -> Result<(&str, &str), UrlError> {
    for (at, c) in text.char_indices() {
        match c {
            'a'..='z' | 'A'..='Z' => {}
            '0'..='9' | '+' | '-' | '.' if at > 0 => {}
            ':' if at == 0 => return Err(UrlError::MissingScheme),
            ':' => return Ok((&text[..at], &text[at + 1..])),
            _ => break,
        }
    }
    Ok(("", text))
}

fn check_host(host: &str) -> Result<(), UrlError> {
    let (name, port) = split_port(host);
    if let Some(port) = port.filter(|port| !port.bytes().all(|byte| byte.is_ascii_digit())) {
        return Err(UrlError::Port(format!(":{port}")));
    }
    if name.starts_with('[') {
        return if name.ends_with(']') {
            Ok(())
        } else {
            Err(UrlError::MissingBracket)
        };
    }
    if let Some(wrong) = name
        .chars()
        .find(|c| matches!(c, ' ' | '<' | '>' | '"' | '\\' | '^' | '`' | '{' | '|' | '}'))
    {
        return Err(UrlError::HostCharacter(wrong.to_string()));
    }
    check_escapes(name)
}

fn check_escapes(text: &str) -> Result<(), UrlError> {
    for (at, _) in text.match_indices('%') {
        let code = text.get(at + 1..at + 3).unwrap_or_default();
        if code.len() != 2 || !code.bytes().all(|byte| byte.is_ascii_hexdigit()) {
            return Err(UrlError::Escape(text[at..].chars().take(3).collect()));
        }
    }
    Ok(())
}
