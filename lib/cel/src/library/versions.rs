//! Semantic version functions. Follows Kubernetes' `library/semverlib.go` (version 1).
//!
//! The comparisons are in `quantities.rs`, because versions and quantities share these functions.

use super::Function;
use crate::error::EvalError;
use crate::value::{Outcome, Value};
use semver::Version;
use std::borrow::Cow;
use std::sync::Arc;

pub(super) const FUNCTIONS: &[Function] = &[
    Function {
        name: "semver",
        signatures: &["(string) -> semver", "(string, bool) -> semver"],
        call: |args| Ok(Value::Semver(Arc::new(parse(args)?))),
    },
    Function {
        name: "isSemver",
        signatures: &["(string) -> bool", "(string, bool) -> bool"],
        call: |args| Ok(Value::Bool(parse(args).is_ok())),
    },
    Function {
        name: "major",
        signatures: &["semver.() -> int"],
        call: |args| part(args, |version| version.major),
    },
    Function {
        name: "minor",
        signatures: &["semver.() -> int"],
        call: |args| part(args, |version| version.minor),
    },
    Function {
        name: "patch",
        signatures: &["semver.() -> int"],
        call: |args| part(args, |version| version.patch),
    },
];

/// Parses a version. If the second argument is true, forms such as `v1`, `1.2` and `01.2.3` are
/// normalized first.
fn parse(args: &[Value<'_>]) -> Result<Version, EvalError> {
    let Some(Value::String(text)) = args.first() else {
        return Err(EvalError::no_such_overload());
    };
    let tolerant = matches!(args.get(1), Some(Value::Bool(true)));
    let text: Cow<'_, str> = if tolerant {
        normalized(text)?.into()
    } else {
        (&**text).into()
    };
    Version::parse(&text).map_err(|error| EvalError::new(error.to_string()))
}

fn normalized(text: &str) -> Result<String, EvalError> {
    let text = text.strip_prefix('v').unwrap_or(text);
    let mut parts: Vec<String> = text
        .splitn(3, '.')
        .map(|part| {
            let bare = part.trim_start_matches('0');
            let digit = bare.starts_with(|c: char| c.is_ascii_digit());
            if part.len() < 2 {
                part.to_owned()
            } else if digit {
                bare.to_owned()
            } else {
                format!("0{bare}")
            }
        })
        .collect();
    if parts.len() < 3 && parts.last().is_some_and(|last| last.contains(['+', '-'])) {
        return Err(EvalError::new(
            "short version cannot contain PreRelease/Build meta data",
        ));
    }
    parts.resize(3, "0".to_owned());
    Ok(parts.join("."))
}

fn part<'a>(args: &[Value<'a>], of: fn(&Version) -> u64) -> Outcome<'a> {
    match args {
        [Value::Semver(version)] => Ok(Value::Int(i64::try_from(of(version)).unwrap_or(i64::MAX))),
        _ => Err(EvalError::no_such_overload()),
    }
}
