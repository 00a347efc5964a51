//! Parses YAML, including syntax that the specification forbids but upstream's parser accepts.
//!
//! The parser follows the specification. When it rejects such syntax, the text is corrected and parsed again.
//! A correction changes neither values nor line numbers.

use crate::loader::{Failure, load};
use crate::{Document, Error};
use granit_parser::{ErrorKind, ScanError};
use std::borrow::Cow;

/// The maximum number of corrections of nonstandard syntax in one text. Any further case is a syntax error.
const MAX_CORRECTIONS: usize = 256;
/// Each correction parses the text again. No more corrections are made once this many bytes have
/// been reparsed.
const MAX_REPARSED_BYTES: usize = 1 << 20;
/// The spaces that are added to an under-indented line inside quotes or brackets, where they
/// don't change the value.
const INDENTATION: &str = "                ";

pub(crate) fn parse(text: &str) -> Result<Document, Error> {
    let mut text = Cow::Borrowed(text);
    let mut corrections = 0;
    let mut reparsed = 0;
    loop {
        let error = match load(&text) {
            Ok(document) => return Ok(document),
            Err(Failure::Content(error)) => return Err(error),
            Err(Failure::Syntax(error)) => error,
        };
        let is_affordable = corrections < MAX_CORRECTIONS && reparsed < MAX_REPARSED_BYTES;
        let Some(next) = is_affordable.then(|| corrected(&text, &error)).flatten() else {
            return Err(Error::new(error.info()).at(error.marker().line(), ""));
        };
        corrections += 1;
        reparsed += text.len();
        text = next.into();
    }
}

fn corrected(text: &str, error: &ScanError) -> Option<String> {
    let (before, after) = text.split_at_checked(error.marker().byte_offset()?)?;
    let earlier_lines = before.trim_end_matches([' ', '\t']);
    match error.kind() {
        // A comment lacks the space before it: `"a"# comment`.
        ErrorKind::CommentNotSeparated => Some(format!("{before} #{}", after.strip_prefix('#')?)),
        // A lone dash is an item in brackets: `[cat, -]`.
        ErrorKind::PlainScalarStartsWithDashFlowIndicator => {
            Some(format!("{before}'-'{}", after.strip_prefix('-')?))
        }
        // A quoted string continues on a line with too little indentation, or with tabs.
        ErrorKind::InvalidQuotedScalarIndent | ErrorKind::TabInIndentation => {
            Some(format!("{before}{INDENTATION}{after}"))
        }
        ErrorKind::TabInBlockIndentation if ends_in_brackets(earlier_lines) => {
            Some(format!("{earlier_lines}{INDENTATION}{after}"))
        }
        // An alias is a key: `*a: 1`. Upstream ends the name of an alias at the colon.
        ErrorKind::UnknownAnchor | ErrorKind::SimpleKeyExpected => {
            let is_in_name = |c: char| c.is_ascii_alphanumeric() || matches!(c, '-' | '_');
            let (name, value) = after.strip_prefix('*')?.split_once(':')?;
            let is_key = value.chars().next().is_none_or(char::is_whitespace) || ends_in_brackets(before);
            (is_key && name.chars().all(is_in_name)).then(|| format!("{before}*{name} : {value}"))
        }
        _ => None,
    }
}

fn ends_in_brackets(text: &str) -> bool {
    matches!(load(text), Err(Failure::Syntax(error)) if matches!(error.kind(), ErrorKind::UnclosedFlowCollection { .. }))
}
