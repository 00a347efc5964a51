//! Stand-ins: reversible placeholders for valid values that `k8s-openapi` can't represent.
//! All values here are JSON texts.

use super::tree::{self, Members};
use jiff::Timestamp;
use serde::de::IgnoredAny;

/// The placeholder for a required time that is missing. Go treats a missing time and the zero time alike.
pub(super) const ZERO_TIME: &str = "\"0001-01-01T00:00:00Z\"";
/// The zero time in the format of a `MicroTime`.
pub(super) const ZERO_MICRO_TIME: &str = "\"0001-01-01T00:00:00.000000Z\"";

/// `jiff` can't represent the last 26 hours of the year 9999, so they are shifted to the otherwise unused
/// year 9871. Clamping would lose the original.
const LAST_DAYS: &str = "9999-12-3";
pub(super) const SHIFTED_DAYS: &str = "9871-12-3";

/// The key of the wrapper object that replaces a schemaless value.
/// The wrapper holds that value's JSON as a string.
pub(super) const VERBATIM: &str = "trireme: verbatim";

/// A schemaless value that contains one of these keys must be wrapped as a string.
/// Otherwise, it would be mistaken for a wrapper, or `serde_json` would give the key a special meaning.
pub(super) const RESERVED_KEYS: [&str; 2] = [VERBATIM, "$serde_json::private::RawValue"];

/// Returns the placeholder for a time that `jiff` rejects, or `None` if the value isn't a time.
pub(super) fn for_time(json: &str) -> Option<String> {
    // Some API servers have stored `null` in a map of times as an empty string, so both are accepted.
    if matches!(json, "null" | "\"\"") {
        return Some(ZERO_TIME.to_owned());
    }
    let shifted = format!("{SHIFTED_DAYS}{}", tree::string(json)?.strip_prefix(LAST_DAYS)?);
    shifted
        .parse::<Timestamp>()
        .is_ok()
        .then(|| tree::quoted(&shifted))
}

/// Returns the original time if `json` is a placeholder for one.
pub(super) fn original_time(json: &str) -> Option<String> {
    let original = format!("{LAST_DAYS}{}", tree::string(json)?.strip_prefix(SHIFTED_DAYS)?);
    original
        .parse::<Timestamp>()
        .is_err()
        .then(|| tree::quoted(&original))
}

pub(super) fn wrap(json: &str) -> String {
    tree::object(&Members::from([(VERBATIM.to_owned(), tree::quoted(json).into())]))
}

/// Returns the original value if `json` is a wrapper object.
pub(super) fn unwrap(json: &str) -> Option<String> {
    let original = tree::string(tree::members(json)?.get(VERBATIM)?)?;
    serde_json::from_str::<IgnoredAny>(&original)
        .is_ok()
        .then_some(original)
}
