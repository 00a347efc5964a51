//! Settings of a node, with the names and the syntax of the kubelet's flags.
//!
//! Each flag is a list of entries. Empty entries are skipped, and spaces around keys and values are ignored,
//! as in `component-base/cli/flag` (1.36).

mod labels;
mod reserved;
mod sysctls;
#[cfg(test)]
mod tests;
mod thresholds;

pub use labels::{node_labels, node_taints};
pub use reserved::NodeResources;
pub use sysctls::unsafe_sysctls;
pub use thresholds::{Headroom, Signal, Thresholds};

use quantity::Quantity;

/// Why an entry of a flag's value is invalid.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("`{entry}`: {problem}")]
pub struct SettingError {
    entry: String,
    problem: Problem,
}

#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
enum Problem {
    #[error("{0}")]
    Rule(&'static str),
    #[error("expected {0}")]
    Form(&'static str),
    #[error("{what} must be one of {}", .allowed.join(", "))]
    NotOneOf {
        what: &'static str,
        allowed: Vec<&'static str>,
    },
    #[error("{0} must have up to 63 letters, digits, `-`, `_` and `.`, with a letter or digit at both ends")]
    Name(&'static str),
}

/// Calls `take` with each entry.
fn each<T: AsRef<str>>(
    entries: &[T],
    mut take: impl FnMut(&str) -> Result<(), Problem>,
) -> Result<(), SettingError> {
    let entries = entries.iter().map(|entry| entry.as_ref().trim());
    entries.filter(|entry| !entry.is_empty()).try_for_each(|entry| {
        take(entry).map_err(|problem| SettingError {
            entry: entry.to_owned(),
            problem,
        })
    })
}

/// Splits `entry` at `separator`. `form` describes the expected syntax in the error.
fn pair<'a>(entry: &'a str, separator: char, form: &'static str) -> Result<(&'a str, &'a str), Problem> {
    let parts = entry.split_once(separator);
    let (key, value) = parts.ok_or(Problem::Form(form))?;
    Ok((key.trim(), value.trim()))
}

fn quantity(text: &str) -> Result<Quantity, Problem> {
    match text.parse::<Quantity>() {
        Ok(amount) if amount.is_negative() => Err(Problem::Rule("the quantity is negative")),
        Ok(amount) => Ok(amount),
        Err(_) => Err(Problem::Form("a quantity, such as 500Mi")),
    }
}
