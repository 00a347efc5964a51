//! Times and changes as text.

use anyhow::Context as _;
use apiserver_core::history::{Change, ChangeType, Entry, FieldChange};
use jiff::Timestamp;
use trireme_host::durations;
use trireme_host::output::printable;

const MAX_NAMED: usize = 6;
/// A longer value is left to `trireme history --change`.
const MAX_VALUE: usize = 40;

/// Parses a duration before now, or a time in RFC 3339.
pub fn parse_time(text: &str) -> anyhow::Result<Timestamp> {
    let before_now = || Timestamp::now().checked_sub(durations::duration(text).ok()?).ok();
    let time = text.parse().ok().or_else(before_now);
    time.context("expected a duration such as 12h, or a time with its zone such as 2026-03-01T22:00:00Z")
}

/// Formats Unix milliseconds so that [`parse_time`] reads them.
pub fn time(milliseconds: i64) -> String {
    Timestamp::from_second(milliseconds / 1000)
        .unwrap_or_default()
        .to_string()
}

pub fn age(milliseconds: i64) -> String {
    match milliseconds.max(0) / 1000 {
        seconds @ ..120 => format!("{seconds}s"),
        seconds @ ..10_800 => format!("{}m", seconds / 60),
        seconds => format!("{}h", seconds / 3600),
    }
}

/// Names the user and the field manager, as far as they are known.
pub fn author(change: &Change) -> String {
    let user = match (&*change.impersonator, &*change.user) {
        (_, "") => "unknown".to_owned(),
        ("", user) => user.to_owned(),
        (impersonator, user) => format!("{impersonator} as {user}"),
    };
    match change.managers.iter().cloned().collect::<Vec<_>>().join(", ") {
        managers if managers.is_empty() => user,
        managers => format!("{user} ({managers})"),
    }
}

fn verb(change: &Change) -> &'static str {
    match change.r#type {
        ChangeType::Created => "created",
        ChangeType::Updated => "changed",
        ChangeType::Deleted => "deleted",
    }
}

/// Describes the first changed field.
fn fields(change: &Change) -> Option<String> {
    let FieldChange { path, before, after } = change.fields.first()?;
    let is_short = |value: &str| value.len() <= MAX_VALUE;
    let first = match (before, after) {
        (Some(before), Some(after)) if is_short(before) && is_short(after) => {
            format!("{path}: {before} -> {after}")
        }
        (Some(_), Some(_)) => path.clone(),
        (None, _) => format!("{path} added"),
        (_, None) => format!("{path} removed"),
    };
    Some(match change.fields.len() - 1 + change.omitted_fields {
        0 => first,
        further => format!("{first}, and {further} more"),
    })
}

pub fn what(entry: &Entry) -> String {
    fields(&entry.change).unwrap_or_else(|| verb(&entry.change).to_owned())
}

/// Says who did what, on one printable line.
pub fn sentence(Entry { subject, change, .. }: &Entry) -> String {
    let fields = fields(change)
        .map(|fields| format!(": {fields}"))
        .unwrap_or_default();
    let revision = change.at.revision;
    printable(&format!(
        "{} {} {subject}{fields} [change {revision}]",
        author(change),
        verb(change)
    ))
}

pub fn some_of(names: &[String]) -> String {
    match names.split_at_checked(MAX_NAMED) {
        Some((first, rest)) if !rest.is_empty() => format!("{} and {} more", first.join(", "), rest.len()),
        _ => names.join(", "),
    }
}

#[cfg(test)]
mod tests {
    use super::{Timestamp, parse_time, time};

    #[test]
    fn a_time_has_a_zone_or_is_a_duration_before_now() {
        let night = parse_time("2026-03-01T23:00:00+01:00").unwrap();
        assert_eq!(time(night.as_millisecond()), "2026-03-01T22:00:00Z");
        assert!(parse_time("12h").unwrap() < Timestamp::now());
        for text in ["", "12", "-1h", "yesterday", "2026-03-01T22:00:00"] {
            assert!(parse_time(text).is_err(), "{text}");
        }
    }
}
