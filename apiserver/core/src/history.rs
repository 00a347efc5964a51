//! The history of objects beyond the store's compaction: its format, its retention, and what a
//! change consists of.
//!
//! The history is an undo log. For each write, it holds the value that the write replaced. An object's value
//! at an earlier revision is in the first record after that revision, or else it is the object's present
//! value. So there are no snapshots, and the oldest records can be dropped at any time. `apiserver/README.md`
//! has the reasons.

mod author;
mod change;
mod frame;
mod listing;

pub use author::Author;
pub use change::{Change, ChangeType, FieldChange, describe};
pub use frame::{Batch, Block, Damaged, Head, LENGTH_BYTES, Record, head_length, open_index, open_values};
pub use listing::{Entry, Listing, PATH, State, Subject, is_only_status};

use apiserver_objects_core::tree;
use jsontree::Value;
use serde::{Deserialize, Serialize};
use std::borrow::Cow;
use std::time::Duration;

/// The history leaves this share of its file system free, in percent. Node agents begin to free space there.
const RESERVE_PERCENT: u64 = 15;
/// With less space than this, there is no history.
const MIN_SPACE: u64 = 256 << 20;
/// The history is dropped in parts of about this fraction of its size or age.
const SEGMENTS: u32 = 16;
/// A segment is closed at this size whatever the budget is, because a server reads its last
/// segment when it starts.
const MAX_SEGMENT_BYTES: u64 = 64 << 20;

/// A revision of the store, and when an API server learned of it.
#[derive(Clone, Copy, PartialEq, Eq, Serialize, Deserialize, prost::Message)]
pub struct Moment {
    #[prost(int64, tag = "1")]
    pub revision: i64,
    /// Unix milliseconds.
    #[prost(int64, tag = "2")]
    pub time: i64,
}

/// How much history is kept.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Retention {
    pub age: Duration,
    pub bytes: u64,
}

impl Retention {
    pub fn is_off(self) -> bool {
        self.age.is_zero() || self.bytes == 0
    }

    /// Lowers the budget to what a file system of `total` bytes can spare. `space` is what would be free
    /// without any history. Within the reserve, the history takes a hundredth of that. It never takes more
    /// than a quarter of the file system, which the store usually shares.
    #[must_use]
    pub fn on_disk(self, space: u64, total: u64) -> Self {
        let spare = match space {
            ..MIN_SPACE => 0,
            _ => space
                .saturating_sub(total / 100 * RESERVE_PERCENT)
                .max(space / 100),
        };
        Self {
            bytes: self.bytes.min(spare).min(total / 4),
            ..self
        }
    }

    /// Whether the history up to `end` is too old at the time `now`.
    pub fn has_expired(self, end: Moment, now: i64) -> bool {
        elapsed(end, now) > self.age
    }

    /// Whether a history that ends at `end` is further ahead of the clock than it may reach back. Its times
    /// never decrease, so they would stand still until the clock has caught up, and nothing would expire.
    pub fn is_ahead(self, end: Moment, now: i64) -> bool {
        u64::try_from(end.time.saturating_sub(now)).is_ok_and(|lead| Duration::from_millis(lead) > self.age)
    }

    /// Whether a segment that began at `start` takes no more frames.
    pub fn closes(self, start: Moment, bytes: u64, now: i64) -> bool {
        bytes >= (self.bytes / u64::from(SEGMENTS)).min(MAX_SEGMENT_BYTES)
            || elapsed(start, now) >= self.age / SEGMENTS
    }
}

fn elapsed(since: Moment, now: i64) -> Duration {
    Duration::from_millis(u64::try_from(now.saturating_sub(since.time)).unwrap_or(0))
}

/// Removes the annotations that hold the manifest of a Secret with its data, as deployment tools write them.
/// Only an object that mentions Secrets in embedded JSON is parsed.
pub fn without_secret_copies(stored: &[u8]) -> Cow<'_, [u8]> {
    let mentions = std::str::from_utf8(stored).is_ok_and(|text| text.contains(r#"\"Secret\""#));
    let parsed = mentions.then(|| jsontree::parse(stored).ok()).flatten();
    let Some(mut object) = parsed else {
        return Cow::Borrowed(stored);
    };
    let annotations = object["metadata"]["annotations"]
        .as_object()
        .into_iter()
        .flatten();
    let copies: Vec<String> = annotations
        .filter(|(_, text)| {
            let embedded = text.as_str().and_then(|text| serde_json::from_str(text).ok());
            embedded.is_some_and(|embedded| holds_secret(&embedded))
        })
        .map(|(name, _)| name.clone())
        .collect();
    if copies.is_empty() {
        return Cow::Borrowed(stored);
    }
    for name in &copies {
        tree::remove(&mut object, &["metadata", "annotations", name]);
    }
    Cow::Owned(object.to_string().into_bytes())
}

fn holds_secret(value: &Value) -> bool {
    match value {
        Value::Object(fields) => {
            let has_data = fields.contains_key("data") || fields.contains_key("stringData");
            (has_data && value["kind"] == "Secret") || fields.values().any(holds_secret)
        }
        Value::Array(items) => items.iter().any(holds_secret),
        _ => false,
    }
}

#[cfg(test)]
mod tests {
    use super::{Cow, Duration, Moment, Retention, without_secret_copies};
    use jsontree::{Value, json};

    #[test]
    fn the_history_gives_way_as_the_disk_fills() {
        const GIB: u64 = 1 << 30;
        let retention = Retention {
            age: Duration::from_secs(60),
            bytes: GIB,
        };
        let budget = |space| retention.on_disk(space, 100 * GIB).bytes;
        assert_eq!(budget(50 * GIB), GIB);
        assert_eq!(budget(15 * GIB + GIB / 2), GIB / 2);
        assert_eq!(budget(10 * GIB), GIB / 10);
        assert_eq!(budget(GIB / 8), 0);
        assert_eq!(retention.on_disk(GIB, GIB).bytes, GIB / 4);
    }

    #[test]
    fn only_a_clock_that_goes_back_by_more_than_the_retention_ends_the_history() {
        let retention = Retention {
            age: Duration::from_secs(60),
            bytes: 1,
        };
        let end = Moment {
            revision: 1,
            time: 100_000,
        };
        let is_ahead = [900_000, 100_000, 40_000, 39_999].map(|now| retention.is_ahead(end, now));
        assert_eq!(is_ahead, [false, false, false, true]);
    }

    #[test]
    fn copies_of_secrets_are_removed_and_references_stay() {
        let copy = json!({"items": [{"kind": "Secret", "data": {"key": "aHVzaA=="}}]}).to_string();
        let reference = json!({"ref": {"kind": "Secret", "name": "tls"}}).to_string();
        let object = |annotations: Value| json!({"metadata": {"name": "a", "annotations": annotations}});
        let both = object(json!({"copy": copy, "reference": reference})).to_string();
        let harmless = object(json!({"reference": reference})).to_string();
        assert_eq!(&*without_secret_copies(both.as_bytes()), harmless.as_bytes());
        std::assert_matches!(without_secret_copies(harmless.as_bytes()), Cow::Borrowed(_));
    }
}
