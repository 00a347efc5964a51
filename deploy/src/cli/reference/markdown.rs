//! Converts help texts to Markdown.

use regex::{Captures, Regex};
use std::sync::LazyLock;

/// A code span, a flag, or a character that has a meaning in Markdown or HTML.
static SPECIAL: LazyLock<Regex> =
    LazyLock::new(|| Regex::new(r"`[^`]+`|--[a-z][a-z0-9-]*|[`\\*_\[\]<>&~#]").expect("a valid pattern"));

/// Escapes all but code spans. Flags become code, so that no renderer turns their hyphens into a dash.
pub fn escape(text: &str) -> String {
    let escaped = SPECIAL.replace_all(text, |found: &Captures<'_>| match &found[0] {
        "<" => "&lt;".to_owned(),
        ">" => "&gt;".to_owned(),
        "&" => "&amp;".to_owned(),
        "`" => "&#96;".to_owned(),
        span if span.starts_with('`') => span.to_owned(),
        flag if flag.starts_with("--") => code(flag),
        character => format!("\\{character}"),
    });
    escaped.into_owned()
}

/// Escapes a help text, and restores the final period that clap has removed.
pub fn sentence(text: &str) -> String {
    match text.trim().trim_end_matches('.') {
        "" => String::new(),
        text => format!("{}.", escape(text)),
    }
}

pub fn code(text: &str) -> String {
    format!("`{text}`")
}

/// Returns a link to the section of a command. `page` is empty for the same page.
pub fn link(page: &str, path: &str) -> String {
    format!("[`trireme {path}`]({page}#trireme-{})", path.replace(' ', "-"))
}

/// Returns a table row. A pipe needs an escape there, even in a code span.
pub fn row(cells: &[&str]) -> String {
    let cells: Vec<_> = cells
        .iter()
        .map(|cell| cell.replace('|', "\\|").replace('\n', " "))
        .collect();
    format!("| {} |", cells.join(" | "))
}

pub fn table(columns: &[&str], rows: &[String]) -> String {
    format!(
        "{}\n|{}\n{}",
        row(columns),
        "---|".repeat(columns.len()),
        rows.join("\n")
    )
}

#[test]
fn markup_is_escaped_except_in_code() {
    assert_eq!(
        escape("<b> & [a_b]* `x<1*` --dry-run `"),
        r"&lt;b&gt; &amp; \[a\_b\]\* `x<1*` `--dry-run` &#96;"
    );
    assert_eq!(row(&["`a|b`", "c\nd"]), r"| `a\|b` | c d |");
}
