//! Errors with their line and path in the document.

use serde::de::{Expected, Unexpected};
use std::fmt::{self, Display};

/// A YAML error, which prints like `line 5: rules[0].users: expected a list, found a string`.
/// The caller adds the name of the file.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Error {
    line: Option<usize>,
    path: String,
    reason: String,
}

impl Error {
    pub(crate) fn new(reason: impl Display) -> Self {
        Self {
            line: None,
            path: String::new(),
            reason: reason.to_string(),
        }
    }

    pub(crate) fn mismatch(expected: impl Display, found: &str) -> Self {
        Self::new(format_args!("expected {expected}, found {found}"))
    }

    /// Sets the line and the path, unless the error already has a more exact location.
    pub(crate) fn at(mut self, line: usize, path: &str) -> Self {
        if self.line.is_none() {
            self.line = Some(line);
            path.clone_into(&mut self.path);
        }
        self
    }
}

impl Display for Error {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if let Some(line) = self.line {
            write!(f, "line {line}: ")?;
        }
        if !self.path.is_empty() {
            write!(f, "{}: ", self.path)?;
        }
        f.write_str(&self.reason)
    }
}

impl std::error::Error for Error {}

/// The default messages of serde are replaced, because they would quote the value.
impl serde::de::Error for Error {
    fn custom<T: Display>(reason: T) -> Self {
        Self::new(reason)
    }

    fn invalid_type(found: Unexpected<'_>, expected: &dyn Expected) -> Self {
        let found = match found {
            Unexpected::Unit => "null",
            Unexpected::Bool(_) => "a boolean",
            Unexpected::Unsigned(_) | Unexpected::Signed(_) => "an integer",
            Unexpected::Float(_) => "a floating-point number",
            Unexpected::Str(_) => "a string",
            Unexpected::Seq => "a list",
            Unexpected::Map => "a map",
            _ => "another type",
        };
        Self::mismatch(in_words(expected), found)
    }

    fn invalid_value(_: Unexpected<'_>, expected: &dyn Expected) -> Self {
        Self::mismatch(in_words(expected), "a value that doesn't fit")
    }
}

/// Replaces the names of Rust's number types, which mean nothing to a file's author.
fn in_words(expected: &dyn Expected) -> String {
    let name = expected.to_string();
    let words = match name.as_str() {
        "u8" | "u16" | "u32" | "u64" | "usize" => "a non-negative integer",
        "i8" | "i16" | "i32" | "i64" | "isize" => "an integer",
        "f32" | "f64" => "a number",
        _ => return name,
    };
    words.to_owned()
}
