//! Compile errors and evaluation errors.

use std::fmt;

/// The compile errors of an expression, formatted as `cel-go` does.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{}", self.text())]
pub struct CompileError {
    expression: String,
    issues: Vec<Issue>,
}

/// One compile error with its position.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Issue {
    /// The character offset in the source.
    pub at: u32,
    pub message: String,
}

impl Issue {
    pub(crate) fn new(at: u32, message: impl Into<String>) -> Self {
        let message = message.into();
        Self { at, message }
    }

    pub(crate) fn syntax(at: u32, message: impl fmt::Display) -> Self {
        Self::new(at, format!("Syntax error: {message}"))
    }
}

/// Source lines longer than this aren't quoted in the message.
const MAX_SNIPPET_CHARS: usize = 16384;
/// Once the message is this long, further errors are counted but not printed.
/// Each error quotes a whole source line.
const MAX_MESSAGE_BYTES: usize = 16384;

impl CompileError {
    pub(crate) fn new(expression: &str, mut issues: Vec<Issue>) -> Self {
        issues.sort_by_key(|issue| issue.at);
        Self {
            expression: expression.to_owned(),
            issues,
        }
    }

    /// Returns the error messages without their positions.
    pub fn messages(&self) -> impl Iterator<Item = &str> {
        self.issues.iter().map(|issue| issue.message.as_str())
    }

    fn text(&self) -> String {
        let mut shown = Vec::new();
        let mut length = 0;
        for issue in &self.issues {
            if length > MAX_MESSAGE_BYTES {
                shown.push(format!(
                    "{} more errors were truncated",
                    self.issues.len() - shown.len()
                ));
                break;
            }
            let text = self.show(issue);
            length += text.len();
            shown.push(text);
        }
        shown.join("\n")
    }

    fn show(&self, issue: &Issue) -> String {
        let mut line_number = 1;
        let mut column = issue.at as usize;
        let mut shown = "";
        for line in self.expression.split('\n') {
            shown = line;
            let length = line.chars().count();
            if column <= length {
                break;
            }
            column -= length + 1;
            line_number += 1;
        }
        let mut text = format!("ERROR: <input>:{line_number}:{}: {}", column + 1, issue.message);
        if shown.chars().count() <= MAX_SNIPPET_CHARS {
            text.push_str("\n | ");
            text.push_str(&shown.replace('\t', " "));
            text.push_str("\n | ");
            let wide = |c: char| c.len_utf8() > 1;
            text.extend(
                shown
                    .chars()
                    .take(column)
                    .map(|c| if wide(c) { '\u{ff0e}' } else { '.' }),
            );
            let marked = shown.chars().nth(column).is_some_and(wide);
            text.push(if marked { '\u{ff3e}' } else { '^' });
        }
        text
    }
}

/// An error during the evaluation of an expression.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error(transparent)]
pub struct EvalError(Box<Cause>);

#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
enum Cause {
    #[error("operation cancelled: actual cost limit exceeded")]
    TooCostly,
    #[error("no such overload")]
    NoSuchOverload,
    #[error("{0}")]
    Failed(String),
}

impl EvalError {
    pub(crate) fn new(message: impl Into<String>) -> Self {
        Self(Box::new(Cause::Failed(message.into())))
    }

    pub(crate) fn too_costly() -> Self {
        Self(Box::new(Cause::TooCostly))
    }

    pub(crate) fn no_such_overload() -> Self {
        Self(Box::new(Cause::NoSuchOverload))
    }

    pub(crate) fn no_such_key(key: impl fmt::Display) -> Self {
        Self::new(format!("no such key: {key}"))
    }

    /// Whether the cost limit was exceeded. `&&`, `||` and macros may ignore other errors, but
    /// never this one.
    pub fn is_cost(&self) -> bool {
        *self.0 == Cause::TooCostly
    }

    /// Whether an operator, function or macro got arguments of types that it doesn't accept.
    pub fn is_no_such_overload(&self) -> bool {
        *self.0 == Cause::NoSuchOverload
    }
}
