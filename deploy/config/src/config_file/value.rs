//! Converts a value of a configuration file to flags. The flag's type determines whether an ambiguous YAML
//! scalar such as `no` or `1e3` is read as a string, a boolean or a number.

use anyhow::anyhow;
use clap::{Arg, ArgAction, Command};
use std::any::TypeId;
use std::error::Error as _;
use yaml::{Content, Node, Scalar};

/// Why a flag doesn't take a value.
#[derive(Debug, thiserror::Error)]
pub(super) enum ValueError {
    #[error("{}", parser_message(.0))]
    Rejected(clap::Error),
    #[error("expected one of {}", .names.join(", "))]
    NotOneOf { names: Vec<String> },
    #[error("invalid value")]
    Invalid,
}

/// Converts the entry `key: node` to command-line flags.
pub(super) fn flags(flag: &Arg, key: &str, node: &Node) -> anyhow::Result<Vec<String>> {
    if let (Content::Map(_), Some(separator)) = (&node.content, separator(flag)) {
        let pairs = node.entries(key)?.into_iter().map(|(name, value)| {
            let scalar = value.as_scalar().filter(|scalar| !scalar.is_null());
            let scalar = scalar.ok_or_else(|| value.mismatch(key, "a single value"))?;
            let text = checked(flag, format!("{name}{separator}{}", scalar.text()));
            let text = text.map_err(|why| anyhow!("line {}: {key}: {why}", value.line))?;
            Ok(format!("--{key}={text}"))
        });
        return pairs.collect();
    }
    let form = match (flag.get_action(), flag.get_value_names()) {
        (ArgAction::Append, Some([name])) => format!("{name}, or a list of those"),
        _ => "a single value".to_owned(),
    };
    let values = match (&node.content, flag.get_action()) {
        _ if node.is_null() || is_unset(flag, node) => &[],
        (_, ArgAction::SetTrue) => {
            let is_set = node
                .as_scalar()
                .and_then(|scalar| scalar.as_bool().or_else(|| scalar.text().parse().ok()));
            let is_set = is_set.ok_or_else(|| node.mismatch(key, "a boolean"))?;
            return Ok(is_set.then(|| format!("--{key}")).into_iter().collect::<Vec<_>>());
        }
        (Content::List(items), action) if items.len() == 1 || matches!(action, ArgAction::Append) => {
            &items[..]
        }
        _ => std::slice::from_ref(node),
    };
    let flags = values.iter().map(|value| {
        let scalar = value.as_scalar().filter(|scalar| !scalar.is_null());
        let scalar = scalar.ok_or_else(|| value.mismatch(key, &form))?;
        let text = argument(flag, scalar).map_err(|why| anyhow!("line {}: {key}: {why}", value.line))?;
        Ok(format!("--{key}={text}"))
    });
    flags.collect()
}

/// Returns what stands between a name and its value, if the flag takes pairs. A map can stand for those.
pub(super) fn separator(flag: &Arg) -> Option<char> {
    match flag.get_value_names()?.first()?.as_str() {
        "THRESHOLD" => Some('<'),
        form => (form.contains('=') && !form.contains(':')).then_some('='),
    }
}

/// As in Go, an empty string is an absent value, unless the flag gives it a meaning, has a
/// default or is a boolean.
fn is_unset(flag: &Arg, node: &Node) -> bool {
    node.as_scalar().and_then(Scalar::as_str) == Some("")
        && flag.get_default_values().is_empty()
        && flag.get_value_parser().type_id() != TypeId::of::<bool>()
        && checked(flag, String::new()).is_err()
}

/// Converts a scalar to a flag value. If the flag's parser accepts the text, it is used as on the command
/// line, so `010` is ten and not octal. Otherwise the text is interpreted as a YAML 1.1 boolean or number.
fn argument(flag: &Arg, scalar: &Scalar) -> Result<String, ValueError> {
    if let Some(value) = scalar.as_bool()
        && flag.get_value_parser().type_id() == TypeId::of::<bool>()
    {
        return Ok(value.to_string());
    }
    checked(flag, scalar.to_argument())
        .or_else(|why| checked(flag, scalar.as_number().ok_or(why)?.to_string()))
}

/// Validates `text` with the flag's own parser. An error from parsing the whole command line
/// wouldn't name the file.
pub(super) fn checked(flag: &Arg, text: String) -> Result<String, ValueError> {
    let alone = Arg::new("value")
        .long("value")
        .value_parser(flag.get_value_parser().clone())
        .value_delimiter(flag.get_value_delimiter())
        .ignore_case(flag.is_ignore_case_set());
    let command = Command::new("trireme").no_binary_name(true).arg(alone);
    let Err(error) = command.try_get_matches_from([format!("--value={text}")]) else {
        return Ok(text);
    };
    if error.source().is_some() {
        return Err(ValueError::Rejected(error));
    }
    let possible = flag.get_possible_values();
    if possible.is_empty() {
        return Err(ValueError::Invalid);
    }
    let names = possible.iter().map(|value| value.get_name().to_owned());
    Err(ValueError::NotOneOf {
        names: names.collect(),
    })
}

/// Returns the message of the flag's parser, without the text that clap puts around it.
fn parser_message(error: &clap::Error) -> String {
    error.source().map(|cause| cause.to_string()).unwrap_or_default()
}
