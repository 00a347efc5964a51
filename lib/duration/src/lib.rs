//! Durations in Go's syntax, such as `1h30m` or `-1.5s`, which Kubernetes and etcd use in objects and flags.
//!
//! As in Go, a duration is a signed 64-bit number of nanoseconds. [`parse`] follows `time.ParseDuration`,
//! including its error messages, and [`format()`] follows `time.Duration.String`.

use jiff::SignedDuration;

const MICROSECOND: u64 = 1_000;
const MILLISECOND: u64 = 1_000 * MICROSECOND;
const SECOND: u64 = 1_000 * MILLISECOND;
const MINUTE: u64 = 60 * SECOND;
const HOUR: u64 = 60 * MINUTE;

/// Why a text isn't a duration.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum ParseError {
    /// A number is missing, or the duration is out of range.
    #[error("time: invalid duration {}", quote(.0))]
    Invalid(String),
    #[error("time: missing unit in duration {}", quote(.0))]
    MissingUnit(String),
    #[error("time: unknown unit {} in duration {}", quote(.unit), quote(.text))]
    UnknownUnit { unit: String, text: String },
}

/// Parses a duration into nanoseconds.
///
/// # Errors
/// When the text isn't a duration, or the duration exceeds about 292 years.
pub fn parse(text: &str) -> Result<i64, ParseError> {
    let invalid = || ParseError::Invalid(text.to_owned());
    let sign = if text.starts_with('-') { -1 } else { 1 };
    let mut rest = text.strip_prefix(['-', '+']).unwrap_or(text);
    if rest == "0" {
        return Ok(0);
    }
    let mut total = 0_i128;
    loop {
        let whole = take(&mut rest, |c| c.is_ascii_digit());
        rest = rest.strip_prefix('.').unwrap_or(rest);
        let fraction = take(&mut rest, |c| c.is_ascii_digit());
        let (count, used) = leading_number(whole);
        if used < whole.len() || (whole.is_empty() && fraction.is_empty()) {
            return Err(invalid());
        }
        let unit = match take(&mut rest, |c| !c.is_ascii_digit() && c != '.') {
            "ns" => 1,
            // The micro sign and the Greek letter mu.
            "us" | "\u{b5}s" | "\u{3bc}s" => MICROSECOND,
            "ms" => MILLISECOND,
            "s" => SECOND,
            "m" => MINUTE,
            "h" => HOUR,
            "" => return Err(ParseError::MissingUnit(text.to_owned())),
            unit => {
                let unit = unit.to_owned();
                let text = text.to_owned();
                return Err(ParseError::UnknownUnit { unit, text });
            }
        };
        // The fraction is scaled in floating point, as in Go, so that it is rounded to the same nanosecond.
        let (numerator, places) = leading_number(fraction);
        let denominator = (0..places).fold(1.0, |power, _| power * 10.0);
        total += i128::from(count) * i128::from(unit);
        total += (numerator as f64 * (unit as f64 / denominator)) as i128;
        let nanos = i64::try_from(sign * total).map_err(|_| invalid())?;
        if rest.is_empty() {
            return Ok(nanos);
        }
    }
}

/// Parses a duration in a flag or a configuration file.
/// Besides Go's syntax, this function accepts forms such as `2 hours`, `1h 30m` and `PT90S`.
///
/// # Errors
/// When the text has none of these forms.
pub fn parse_setting(text: &str) -> Result<SignedDuration, jiff::Error> {
    parse(text)
        .map(SignedDuration::from_nanos)
        .or_else(|_| text.parse())
}

/// Formats nanoseconds as a duration, such as `1h0m0s` or `1.5ms`.
pub fn format(nanos: i64) -> String {
    let sign = if nanos < 0 { "-" } else { "" };
    let nanos = nanos.unsigned_abs();
    let seconds = || decimal(nanos % MINUTE, SECOND);
    match nanos {
        0 => "0s".to_owned(),
        1..MICROSECOND => format!("{sign}{nanos}ns"),
        MICROSECOND..MILLISECOND => format!("{sign}{}µs", decimal(nanos, MICROSECOND)),
        MILLISECOND..SECOND => format!("{sign}{}ms", decimal(nanos, MILLISECOND)),
        SECOND..MINUTE => format!("{sign}{}s", seconds()),
        MINUTE..HOUR => format!("{sign}{}m{}s", nanos / MINUTE, seconds()),
        HOUR.. => format!("{sign}{}h{}m{}s", nanos / HOUR, nanos % HOUR / MINUTE, seconds()),
    }
}

/// Formats nanoseconds as seconds, such as `5400s` or `0.003s`, as protobuf's JSON and CEL do.
pub fn format_seconds(nanos: i64) -> String {
    let sign = if nanos < 0 { "-" } else { "" };
    format!("{sign}{}s", decimal(nanos.unsigned_abs(), SECOND))
}

/// Formats `nanos / unit` without trailing zeros. `unit` is a power of ten.
fn decimal(nanos: u64, unit: u64) -> String {
    let places = unit.ilog10() as usize;
    let text = format!("{}.{:0places$}", nanos / unit, nanos % unit);
    text.trim_end_matches('0').trim_end_matches('.').to_owned()
}

/// Removes and returns the leading characters of `text` for which `matches` is true.
fn take<'a>(text: &mut &'a str, matches: fn(char) -> bool) -> &'a str {
    let (head, tail) = text.split_at(text.find(|c| !matches(c)).unwrap_or(text.len()));
    *text = tail;
    head
}

/// Reads digits for as long as their value is at most 2^63. Returns the value and the number of digits read.
fn leading_number(digits: &str) -> (u64, usize) {
    let mut value = 0_u64;
    for (used, digit) in digits.bytes().enumerate() {
        match value.saturating_mul(10).saturating_add(u64::from(digit - b'0')) {
            next if next <= 1 << 63 => value = next,
            _ => return (value, used),
        }
    }
    (value, digits.len())
}

/// Quotes `text` as Go's `time` package does: control characters and non-ASCII characters are
/// escaped byte by byte.
fn quote(text: &str) -> String {
    let escaped = text.bytes().map(|byte| match byte {
        b'"' | b'\\' => format!("\\{}", char::from(byte)),
        b' '..=0x7f => char::from(byte).to_string(),
        _ => format!("\\x{byte:02x}"),
    });
    format!("\"{}\"", escaped.collect::<String>())
}

#[cfg(test)]
mod tests;
