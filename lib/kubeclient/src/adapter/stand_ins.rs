//! Reversible replacements for valid values that the typed clients can't hold. All values here are JSON texts.

use super::tree::{self, Members};
use jiff::Timestamp;
use serde_json::value::RawValue;

/// Stands in for a required time that is absent. Go makes no difference between the two.
pub(super) const ZERO_TIME: &str = "\"0001-01-01T00:00:00Z\"";
/// The same as a `MicroTime` writes it.
pub(super) const ZERO_MICRO_TIME: &str = "\"0001-01-01T00:00:00.000000Z\"";

/// `jiff` lacks the last 26 hours of the year 9999. The same hours of a year that nobody has a reason to name stand in
/// for them. Clamping would lose the original.
const LAST_DAYS: &str = "9999-12-3";
pub(super) const SHIFTED_DAYS: &str = "9871-12-3";

/// The only key of an object that stands in for a value without a schema. It holds that value's JSON as a string.
pub(super) const VERBATIM: &str = "trireme: verbatim";

/// A value with one of these keys is wrapped too. It could pass for a stand-in, or `serde_json` would interpret it.
pub(super) const RESERVED_KEYS: [&str; 2] = [VERBATIM, "$serde_json::private::RawValue"];

/// The stand-in for a time that `jiff` refuses. `None` if it is no time at all.
pub(super) fn for_time(json: &str) -> Option<String> {
    // API servers have stored `null` in a map of times as an empty string.
    if matches!(json, "null" | "\"\"") {
        return Some(ZERO_TIME.to_owned());
    }
    let shifted = format!("{SHIFTED_DAYS}{}", tree::string(json)?.strip_prefix(LAST_DAYS)?);
    shifted
        .parse::<Timestamp>()
        .is_ok()
        .then(|| tree::quoted(&shifted))
}

/// The time for which `json` stands in, if any.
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

/// The value for which `json` stands in, if any.
pub(super) fn unwrap(json: &str) -> Option<String> {
    let original = tree::string(tree::members(json)?.get(VERBATIM)?)?;
    serde_json::from_str::<&RawValue>(&original)
        .is_ok()
        .then_some(original)
}
