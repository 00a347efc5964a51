//! Collects environment variables and expands `$(NAME)` references.
//! Follows `third_party/forked/golang/expansion` of Kubernetes 1.36.

use crate::limits::{Budget, TooLarge};
use std::collections::BTreeMap;

/// The size limit for a container's environment, and separately for its arguments.
/// By default, Linux allows 2 MiB for both together.
pub(super) const MAX_PROCESS_BYTES: usize = 4 << 20;
/// The bytes that Linux counts for a variable besides its name and value: a pointer, `=` and the final NUL.
const OVERHEAD_BYTES: usize = 10;

/// A container's environment variables. Overwritten values still count towards the size limit, to
/// bound CPU time.
pub(super) struct Variables {
    /// The position and value of each name.
    by_name: BTreeMap<String, (usize, String)>,
    budget: Budget,
}

impl Variables {
    pub fn new() -> Self {
        Self {
            by_name: BTreeMap::new(),
            budget: Self::budget(),
        }
    }

    pub fn budget() -> Budget {
        Budget::new("the environment variables", MAX_PROCESS_BYTES)
    }

    pub fn get(&self, name: &str) -> Option<&str> {
        self.by_name.get(name).map(|(_, value)| value.as_str())
    }

    pub fn set(&mut self, name: String, value: String) -> Result<(), TooLarge> {
        self.budget.spend(name.len() + value.len() + OVERHEAD_BYTES)?;
        let position = self.by_name.len();
        self.by_name.entry(name).or_insert((position, String::new())).1 = value;
        Ok(())
    }

    pub fn extend<'a>(
        &mut self,
        prefix: &str,
        mut pairs: impl Iterator<Item = (&'a String, String)>,
    ) -> Result<(), TooLarge> {
        pairs.try_for_each(|(key, value)| self.set(format!("{prefix}{key}"), value))
    }

    /// Names and values in the order in which they were first set.
    pub fn into_list(self) -> Vec<(String, String)> {
        let mut all: Vec<_> = self.by_name.into_iter().collect();
        all.sort_by_key(|(_, (position, _))| *position);
        all.into_iter().map(|(name, (_, value))| (name, value)).collect()
    }
}

/// Replaces `$(NAME)`. `$$` is a literal `$`, and an unknown name stays as it is written.
///
/// # Errors
/// When the inserted values exceed the budget.
pub fn expand<'a>(
    text: &str,
    budget: &mut Budget,
    mut lookup: impl FnMut(&str) -> Option<&'a str>,
) -> Result<String, TooLarge> {
    // Split off the text after the last `)`, which can't contain a `$(NAME)`.
    // Searching that text for a `)` after each `$(` would take quadratic time.
    let (mut rest, end) = text.split_at(text.rfind(')').map_or(0, |at| at + 1));
    let mut result = String::with_capacity(text.len());
    while let Some((before, after)) = rest.split_once('$') {
        result.push_str(before);
        if let Some((name, after)) = after.strip_prefix('(').and_then(|r| r.split_once(')')) {
            match lookup(name) {
                Some(value) => {
                    budget.spend(value.len())?;
                    result.push_str(value);
                }
                None => result.extend(["$(", name, ")"]),
            }
            rest = after;
        } else {
            result.push('$');
            rest = after.strip_prefix('$').unwrap_or(after);
        }
    }
    result.extend([rest, &end.replace("$$", "$")]);
    Ok(result)
}

#[cfg(test)]
mod tests {
    use super::{Variables, expand};

    #[test]
    fn references_expand_and_dollars_escape() {
        let unclosed = "$(".repeat(1 << 20);
        let cases = [
            ("x$(A)y", "x1y"),
            ("$$(A) $(B) $A $", "$(A) $(B) $A $"),
            ("$$$(A)$$$", "$1$$"),
            ("$(A $$", "$(A $"),
            (&unclosed, &unclosed),
        ];
        for (text, expected) in cases {
            let expanded = expand(text, &mut Variables::budget(), |name| {
                (name == "A").then_some("1")
            });
            assert_eq!(expanded.as_deref(), Ok(expected));
        }
    }
}
