//! Pieces of sentences.

use jsontree::Value;

/// The length of a sentence or of a line of evidence, in characters.
const MAX_TEXT: usize = 700;
/// How many items of a list are named.
const NAMED: usize = 8;

pub(crate) fn span(seconds: i64) -> String {
    match seconds.max(0) {
        seconds @ ..120 => format!("{seconds} s"),
        seconds @ ..7200 => format!("{} min", seconds / 60),
        seconds @ ..172_800 => format!("{} h", seconds / 3600),
        seconds => format!("{} days", seconds / 86_400),
    }
}

pub(crate) fn count(number: impl ToString, noun: &str) -> String {
    match number.to_string().as_str() {
        "1" => format!("1 {noun}"),
        number => format!("{number} {noun}s"),
    }
}

pub(crate) fn list(items: impl IntoIterator<Item: ToString>) -> String {
    let mut items = items.into_iter();
    let named: Vec<_> = items.by_ref().take(NAMED).map(|item| item.to_string()).collect();
    named.join(", ") + items.next().map_or("", |_| " and more")
}

/// Returns `label` and `text` as a line of evidence, which is empty if `text` is.
pub(crate) fn labelled(label: &str, text: &str) -> String {
    match text {
        "" => String::new(),
        _ => format!("{label} {text}"),
    }
}

/// Prints a quantity or a port.
pub(crate) fn scalar(value: &Value) -> String {
    value.as_str().map_or_else(|| value.to_string(), str::to_owned)
}

/// Makes one short line of a text that anybody may have written.
/// A terminal would obey its control characters.
pub(crate) fn line(text: &str) -> String {
    let mut letters = text
        .trim()
        .chars()
        .map(|letter| if letter.is_control() { ' ' } else { letter });
    let mut line: String = letters.by_ref().take(MAX_TEXT).collect();
    line.extend(letters.next().map(|_| '…'));
    line
}

/// The phrases of a message, in lower case and separated by `|`; what they mean; and the remedy.
pub(crate) type Meaning = (&'static str, &'static str, &'static str);

/// Returns the explanation and the remedy of the first row whose phrase is in `message`.
pub(crate) fn meaning(table: &[Meaning], message: &str) -> Option<(&'static str, &'static str)> {
    let message = message.to_lowercase();
    let row = table
        .iter()
        .find(|row| row.0.split('|').any(|phrase| message.contains(phrase)))?;
    Some((row.1, row.2))
}

/// Completes the sentence `start` with the meaning of `message`.
/// Also returns the remedy, which is `otherwise` if the message is unknown.
pub(crate) fn explain(
    start: &str,
    table: &[Meaning],
    message: &str,
    otherwise: &'static str,
) -> (String, &'static str) {
    match meaning(table, message) {
        Some((why, remedy)) => (format!("{start}: {why}."), remedy),
        None => (format!("{start}."), otherwise),
    }
}
