//! Errors in expressions, and errors while they run.

use std::fmt;

/// Everything that is wrong with an expression, as `cel-go` prints it.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{}", self.text())]
pub struct CompileError {
    expression: String,
    faults: Vec<Fault>,
}

/// One fault and where it is.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Fault {
    /// Characters before it in the source.
    pub at: u32,
    pub message: String,
}

/// Lines longer than this aren't shown with the message.
const LONGEST_SNIPPET: usize = 16384;
/// Once a message is this long, further faults are only counted. Each repeats its line of the expression.
const LONGEST_MESSAGE: usize = 16384;

impl CompileError {
    pub(crate) fn new(expression: &str, mut faults: Vec<Fault>) -> Self {
        faults.sort_by_key(|fault| fault.at);
        Self {
            expression: expression.to_owned(),
            faults,
        }
    }

    /// The messages without their places.
    pub fn messages(&self) -> impl Iterator<Item = &str> {
        self.faults.iter().map(|fault| fault.message.as_str())
    }

    fn text(&self) -> String {
        let (mut shown, mut length) = (Vec::new(), 0);
        for fault in &self.faults {
            if length > LONGEST_MESSAGE {
                shown.push(format!(
                    "{} more errors were truncated",
                    self.faults.len() - shown.len()
                ));
                break;
            }
            let text = self.show(fault);
            length += text.len();
            shown.push(text);
        }
        shown.join("\n")
    }

    fn show(&self, fault: &Fault) -> String {
        let mut line_number = 1;
        let mut column = fault.at as usize;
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
        let mut text = format!("ERROR: <input>:{line_number}:{}: {}", column + 1, fault.message);
        if shown.chars().count() <= LONGEST_SNIPPET {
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

/// Why an expression has no value.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct EvalError(Box<Why>);

#[derive(Debug, Clone, PartialEq, Eq)]
enum Why {
    TooCostly,
    Failed(String),
}

impl EvalError {
    pub(crate) fn new(message: impl Into<String>) -> Self {
        Self(Box::new(Why::Failed(message.into())))
    }

    pub(crate) fn too_costly() -> Self {
        Self(Box::new(Why::TooCostly))
    }

    pub(crate) fn no_such_overload() -> Self {
        Self::new("no such overload")
    }

    pub(crate) fn no_such_key(key: impl fmt::Display) -> Self {
        Self::new(format!("no such key: {key}"))
    }

    /// The cost limit ended it; nothing may treat this as an answer.
    pub fn is_cost(&self) -> bool {
        *self.0 == Why::TooCostly
    }
}

impl fmt::Display for EvalError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &*self.0 {
            Why::TooCostly => f.write_str("operation cancelled: actual cost limit exceeded"),
            Why::Failed(message) => f.write_str(message),
        }
    }
}

impl std::error::Error for EvalError {}
