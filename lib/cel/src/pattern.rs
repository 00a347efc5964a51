//! Regular expressions in Go's dialect, for the `pattern` of CRD schemas and for CEL.
//!
//! Follows `regexp/syntax` of Go 1.26. The `regex` crate differs in syntax (`[\w-.]`, `{{`, `\Q`) and in
//! meaning (`\w` is all of Unicode). It also copies a class for each repetition, so that `\pL{1,256}` takes
//! megabytes. Here, `parse` builds a program whose instructions share their classes, and `machine` runs it.

mod class;
mod code;
mod machine;
mod parse;
#[cfg(test)]
mod tests;

use machine::Machine;

/// The maximum size of a pattern: its instructions and the ranges of its classes. Each takes up to 12 bytes.
pub(crate) const MAX_SIZE: usize = 100_000;

/// A compiled regular expression.
#[derive(Debug, Clone)]
pub struct Pattern(Dialect);

#[derive(Debug, Clone)]
enum Dialect {
    Go(Machine),
    Rust(regex::Regex),
}

/// A pattern is invalid. The message is Go's.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("error parsing regexp: {fault}: `{part}`")]
pub struct PatternError {
    fault: Fault,
    part: String,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
enum Fault {
    #[error("invalid character class range")]
    Range,
    #[error("invalid escape sequence")]
    Escape,
    #[error("invalid named capture")]
    Name,
    #[error("invalid or unsupported Perl syntax")]
    Flags,
    #[error("invalid nested repetition operator")]
    NestedRepetition,
    #[error("invalid repeat count")]
    Count,
    #[error("missing closing ]")]
    MissingBracket,
    #[error("missing closing )")]
    MissingParenthesis,
    #[error("missing argument to repetition operator")]
    NothingToRepeat,
    #[error("trailing backslash at end of expression")]
    TrailingBackslash,
    #[error("unexpected )")]
    UnexpectedParenthesis,
    #[error("expression nests too deeply")]
    TooDeep,
    #[error("expression too large")]
    TooLarge,
}

impl Fault {
    fn in_part(self, part: &str) -> PatternError {
        let part = part.to_owned();
        PatternError { fault: self, part }
    }

    /// Returns the error for the text that was read between `before` and its suffix `after`.
    fn between(self, before: &str, after: &str) -> PatternError {
        self.in_part(&before[..before.len() - after.len()])
    }
}

/// How many more instructions a series of searches may run.
/// A search takes up to the length of the text times the size of the pattern.
#[derive(Debug, Clone, Copy)]
pub struct Steps(usize);

/// The searches have used up their [`Steps`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("matching the regular expressions takes too long")]
pub struct OutOfSteps;

impl Steps {
    /// The limit for one object or expression, which is reached after a few seconds.
    pub const FULL: Self = Self(500_000_000);

    /// Returns how many steps have been taken from [`Steps::FULL`].
    pub(crate) fn taken(self) -> u64 {
        (Self::FULL.0 - self.0) as u64
    }

    pub(crate) fn take(&mut self, steps: usize) -> Result<(), OutOfSteps> {
        self.0 = self.0.saturating_sub(steps);
        if self.0 == 0 { Err(OutOfSteps) } else { Ok(()) }
    }
}

impl Pattern {
    /// Compiles a pattern.
    ///
    /// # Errors
    /// Fails if Go rejects the pattern, or if it is too large.
    pub fn new(text: &str) -> Result<Self, PatternError> {
        parse::parse(text).map(|machine| Self(Dialect::Go(machine)))
    }

    /// Compiles a pattern of a stored object. Stored objects may use the dialect of the `regex` crate, so
    /// a pattern that is valid only there keeps that meaning.
    ///
    /// # Errors
    /// Returns Go's error if the pattern is invalid in both dialects.
    pub fn stored(text: &str) -> Result<Self, PatternError> {
        Self::new(text).or_else(|error| {
            let built = regex::RegexBuilder::new(text).size_limit(1 << 20).build();
            built.map(|regex| Self(Dialect::Rust(regex))).map_err(|_| error)
        })
    }

    /// The work that compiling took, in the unit of [`MAX_SIZE`].
    pub(crate) fn size(&self) -> usize {
        match &self.0 {
            Dialect::Go(machine) => machine.size,
            Dialect::Rust(_) => MAX_SIZE,
        }
    }

    /// Whether the pattern matches any part of `text`.
    ///
    /// # Errors
    /// Fails if `steps` run out.
    pub fn is_match(&self, text: &str, steps: &mut Steps) -> Result<bool, OutOfSteps> {
        match &self.0 {
            Dialect::Go(machine) => Ok(machine.search(text, 0, true, steps)?.is_some()),
            Dialect::Rust(regex) => Ok(regex.is_match(text)),
        }
    }

    /// Returns the first `most` matches that don't overlap.
    /// An empty match directly after another match doesn't count.
    pub(crate) fn find_all<'t>(
        &self,
        text: &'t str,
        most: usize,
        steps: &mut Steps,
    ) -> Result<Vec<&'t str>, OutOfSteps> {
        let machine = match &self.0 {
            Dialect::Go(machine) => machine,
            Dialect::Rust(regex) => {
                return Ok(regex.find_iter(text).take(most).map(|m| m.as_str()).collect());
            }
        };
        let mut all = Vec::new();
        let mut from = 0;
        let mut last_end = None;
        while all.len() < most && from <= text.len() {
            let Some(found) = machine.search(text, from, false, steps)? else {
                break;
            };
            if last_end != Some(found.end) {
                all.push(&text[found.clone()]);
            }
            last_end = Some(found.end);
            from = if found.end == from {
                from + text[from..].chars().next().map_or(1, char::len_utf8)
            } else {
                found.end
            };
        }
        Ok(all)
    }
}
