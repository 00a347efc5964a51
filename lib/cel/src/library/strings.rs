//! String functions: the standard ones, `ext/strings.go` (version 2) and Kubernetes' regex functions.
//!
//! Indexes count characters, not bytes.

use super::{Function, format_text};
use crate::error::EvalError;
use crate::pattern::{OutOfSteps, Pattern, Steps};
use crate::value::{List, Outcome, Value};

pub(super) const FUNCTIONS: &[Function] = &[
    Function {
        name: "contains",
        signatures: &["string.(string) -> bool"],
        call: |args| two(args, |text, part| Ok(Value::Bool(text.contains(part)))),
    },
    Function {
        name: "startsWith",
        signatures: &["string.(string) -> bool"],
        call: |args| two(args, |text, part| Ok(Value::Bool(text.starts_with(part)))),
    },
    Function {
        name: "endsWith",
        signatures: &["string.(string) -> bool"],
        call: |args| two(args, |text, part| Ok(Value::Bool(text.ends_with(part)))),
    },
    Function {
        name: "matches",
        signatures: &["(string, string) -> bool", "string.(string) -> bool"],
        call: without_pattern,
    },
    Function {
        name: "find",
        signatures: &["string.(string) -> string"],
        call: without_pattern,
    },
    Function {
        name: "findAll",
        signatures: &[
            "string.(string) -> list<string>",
            "string.(string, int) -> list<string>",
        ],
        call: without_pattern,
    },
    Function {
        name: "charAt",
        signatures: &["string.(int) -> string"],
        call: |args| {
            let text = characters(args);
            let at = number(args, 1).unwrap_or(0);
            match usize::try_from(at) {
                Ok(index) if index == text.len() => Ok(Value::borrowed("")),
                Ok(index) if index < text.len() => Ok(Value::text(text[index])),
                _ => Err(out_of_range(at)),
            }
        },
    },
    Function {
        name: "indexOf",
        signatures: &["string.(string) -> int", "string.(string, int) -> int"],
        call: |args| position(args, false),
    },
    Function {
        name: "lastIndexOf",
        signatures: &["string.(string) -> int", "string.(string, int) -> int"],
        call: |args| position(args, true),
    },
    Function {
        name: "lowerAscii",
        signatures: &["string.() -> string"],
        call: |args| one(args, |text| Ok(Value::text(text.to_ascii_lowercase()))),
    },
    Function {
        name: "upperAscii",
        signatures: &["string.() -> string"],
        call: |args| one(args, |text| Ok(Value::text(text.to_ascii_uppercase()))),
    },
    Function {
        name: "trim",
        signatures: &["string.() -> string"],
        call: |args| one(args, |text| Ok(Value::text(text.trim()))),
    },
    Function {
        name: "replace",
        signatures: &[
            "string.(string, string) -> string",
            "string.(string, string, int) -> string",
        ],
        call: |args| {
            let most = usize::try_from(number(args, 3).unwrap_or(-1)).unwrap_or(usize::MAX);
            match args {
                [Value::String(text), Value::String(old), Value::String(new), ..] => {
                    Ok(Value::text(text.replacen(&**old, new, most)))
                }
                _ => Err(EvalError::no_such_overload()),
            }
        },
    },
    Function {
        name: "split",
        signatures: &[
            "string.(string) -> list<string>",
            "string.(string, int) -> list<string>",
        ],
        call: |args| {
            let most = usize::try_from(number(args, 2).unwrap_or(-1)).unwrap_or(usize::MAX);
            two(args, |text, separator| {
                Ok(Value::texts(split(text, separator, most)))
            })
        },
    },
    Function {
        name: "substring",
        signatures: &["string.(int) -> string", "string.(int, int) -> string"],
        call: substring,
    },
    Function {
        name: "join",
        signatures: &["list<string>.() -> string", "list<string>.(string) -> string"],
        call: join,
    },
    Function {
        name: "format",
        signatures: &["string.(list<dyn>) -> string"],
        call: |args| match args {
            [Value::String(text), Value::List(values)] => {
                format_text::format(text, &values.items()?).map(Value::text)
            }
            _ => Err(EvalError::no_such_overload()),
        },
    },
    Function {
        name: "strings.quote",
        signatures: &["(string) -> string"],
        call: |args| one(args, |text| Ok(Value::text(quote(text)))),
    },
    Function {
        name: "jsonpatch.escapeKey",
        signatures: &["(string) -> string"],
        call: |args| {
            one(args, |text| {
                Ok(Value::text(text.replace('~', "~0").replace('/', "~1")))
            })
        },
    },
];

/// The interpreter calls [`search`] itself if the pattern is a string, so only other arguments get here.
fn without_pattern<'a>(_: &[Value<'a>]) -> Outcome<'a> {
    Err(EvalError::no_such_overload())
}

/// Evaluates `matches`, `find` or `findAll` with a compiled regex.
pub(crate) fn search<'a>(
    function: &str,
    pattern: &Pattern,
    args: &[Value<'a>],
    steps: &mut Steps,
) -> Outcome<'a> {
    let most = usize::try_from(number(args, 2).unwrap_or(-1)).unwrap_or(usize::MAX);
    one(args, |text| {
        let result = match function {
            "matches" => pattern.is_match(text, steps).map(Value::Bool),
            "find" => pattern
                .find_all(text, 1, steps)
                .map(|first| Value::text(first.concat())),
            _ => {
                let all = pattern.find_all(text, most, steps);
                all.map(|all| Value::texts(all.into_iter().map(str::to_owned)))
            }
        };
        result.map_err(|OutOfSteps| EvalError::too_costly())
    })
}

pub(super) fn one<'a>(args: &[Value<'a>], work: impl FnOnce(&str) -> Outcome<'a>) -> Outcome<'a> {
    match args {
        [Value::String(text), ..] => work(text),
        _ => Err(EvalError::no_such_overload()),
    }
}

pub(super) fn two<'a>(args: &[Value<'a>], work: impl FnOnce(&str, &str) -> Outcome<'a>) -> Outcome<'a> {
    match args {
        [Value::String(a), Value::String(b), ..] => work(a, b),
        _ => Err(EvalError::no_such_overload()),
    }
}

fn number(args: &[Value<'_>], at: usize) -> Option<i64> {
    match args.get(at) {
        Some(Value::Int(value)) => Some(*value),
        _ => None,
    }
}

fn characters(args: &[Value<'_>]) -> Vec<char> {
    match &args[0] {
        Value::String(text) => text.chars().collect(),
        _ => Vec::new(),
    }
}

fn out_of_range(index: i64) -> EvalError {
    EvalError::new(format!("index out of range: {index}"))
}

fn position<'a>(args: &[Value<'a>], last: bool) -> Outcome<'a> {
    let text = characters(args);
    let part = characters(&args[1..]);
    let length = i64::try_from(text.len()).unwrap_or(i64::MAX);
    let given = number(args, 2);
    let from = given.unwrap_or(if last { length } else { 0 });
    if part.is_empty() {
        return Ok(Value::Int(from));
    }
    let Ok(from) = usize::try_from(from) else {
        return Err(out_of_range(from));
    };
    if (given.is_some() && from >= text.len()) || part.len() > text.len() {
        return Ok(Value::Int(-1));
    }
    let matches = |at: &usize| text[*at..].starts_with(&part);
    let end = text.len() - part.len();
    let found = if last {
        (0..=from.min(end)).rev().find(matches)
    } else {
        (from..=end).find(matches)
    };
    Ok(found.map_or(Value::Int(-1), Value::length))
}

/// Splits like Go's `strings.SplitN`: the last part keeps the rest, and an empty separator splits
/// into characters.
fn split(text: &str, separator: &str, most: usize) -> Vec<String> {
    if !separator.is_empty() {
        return text.splitn(most, separator).map(str::to_owned).collect();
    }
    let mut parts = Vec::new();
    let mut rest = text.chars();
    while parts.len() + 1 < most {
        match rest.next() {
            Some(c) => parts.push(c.to_string()),
            None => return parts,
        }
    }
    if most > 0 && !rest.as_str().is_empty() {
        parts.push(rest.as_str().to_owned());
    }
    parts
}

fn substring<'a>(args: &[Value<'a>]) -> Outcome<'a> {
    let text = characters(args);
    let length = i64::try_from(text.len()).unwrap_or(i64::MAX);
    let start = number(args, 1).unwrap_or(0);
    let end = number(args, 2).unwrap_or(length);
    if args.len() == 3 && start > end {
        return Err(EvalError::new(format!(
            "invalid substring range. start: {start}, end: {end}"
        )));
    }
    let within = |at: i64| {
        let index = usize::try_from(at).ok().filter(|index| *index <= text.len());
        index.ok_or_else(|| out_of_range(at))
    };
    Ok(Value::text(
        text[within(start)?..within(end)?].iter().collect::<String>(),
    ))
}

fn join<'a>(args: &[Value<'a>]) -> Outcome<'a> {
    match args {
        [Value::List(list)] => Ok(Value::text(texts(list)?.concat())),
        [Value::List(list), Value::String(separator)] => Ok(Value::text(texts(list)?.join(&**separator))),
        _ => Err(EvalError::no_such_overload()),
    }
}

fn texts(list: &List<'_>) -> Result<Vec<String>, EvalError> {
    list.iter()
        .map(|item| match item? {
            Value::String(text) => Ok(text.to_string()),
            other => Err(EvalError::new(format!(
                "join: invalid input: {}",
                super::conversion::plain(&other)
            ))),
        })
        .collect()
}

/// Quotes and escapes `text` as a CEL string literal.
pub(super) fn quote(text: &str) -> String {
    let mut quoted = String::from('"');
    for c in text.chars() {
        match c {
            '\u{7}' => quoted.push_str("\\a"),
            '\u{8}' => quoted.push_str("\\b"),
            '\u{c}' => quoted.push_str("\\f"),
            '\n' => quoted.push_str("\\n"),
            '\r' => quoted.push_str("\\r"),
            '\t' => quoted.push_str("\\t"),
            '\u{b}' => quoted.push_str("\\v"),
            '\\' | '"' => quoted.extend(['\\', c]),
            _ => quoted.push(c),
        }
    }
    quoted.push('"');
    quoted
}
