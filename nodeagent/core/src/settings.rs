//! Settings of a node, with the names and the syntax of the kubelet's flags.
//!
//! Each flag is a list of entries. Empty entries are skipped, and spaces around keys and values are ignored, as in
//! `component-base/cli/flag` (1.36).

mod labels;
mod reserved;
#[cfg(test)]
mod tests;
mod thresholds;

pub use labels::{node_labels, node_taints};
pub use reserved::NodeResources;
pub use thresholds::{Headroom, Signal, Thresholds};

use quantity::Quantity;

/// Why an entry of a flag's value is invalid.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("`{entry}`: {problem}")]
pub struct SettingError {
    entry: String,
    problem: String,
}

/// Calls `take` with each entry.
fn each<T: AsRef<str>>(
    entries: &[T],
    mut take: impl FnMut(&str) -> Result<(), String>,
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
fn pair<'a>(entry: &'a str, separator: char, form: &str) -> Result<(&'a str, &'a str), String> {
    let parts = entry.split_once(separator);
    let (key, value) = parts.ok_or_else(|| format!("expected {form}"))?;
    Ok((key.trim(), value.trim()))
}

fn quantity(text: &str) -> Result<Quantity, String> {
    match text.parse::<Quantity>() {
        Ok(amount) if amount.is_negative() => Err("the quantity is negative".to_owned()),
        Ok(amount) => Ok(amount),
        Err(_) => Err("expected a quantity, such as 500Mi".to_owned()),
    }
}
