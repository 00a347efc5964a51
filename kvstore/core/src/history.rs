//! Past events in order, for watchers that have fallen behind.

use crate::encoding::{self, Kind, Position};
use crate::key_range::KeyRange;
use crate::meta::Meta;
use crate::past::get_at;
use crate::read::{Read, ReadError, Space};
use crate::revision::Revision;
use proto::mvccpb::{Event, event::EventType};
use std::ops::RangeInclusive;

/// Events of whole revisions, and the position to continue from.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct HistoryPage {
    pub events: Vec<Event>,
    /// The first revision that isn't included yet.
    pub next_revision: Revision,
}

/// The limits of a page.
#[derive(Debug, Clone, Copy)]
pub struct PageLimits {
    /// The maximum number of visited revisions, matching or not.
    pub revisions: i64,
    /// Once the events of a page reach this many bytes, the page ends after the current revision.
    pub bytes: usize,
}

/// Reads the events for the keys in `range` within `revisions`. The page holds as many whole revisions as
/// `limits` allow. If `previous` is set, events include their previous values unless those are compacted.
///
/// The caller has to make sure that the first revision isn't compacted.
pub fn history_page(
    view: &dyn Read,
    range: &KeyRange,
    revisions: RangeInclusive<Revision>,
    previous: bool,
    limits: PageLimits,
) -> Result<HistoryPage, ReadError> {
    let (from, to) = revisions.into_inner();
    let mut page = HistoryPage {
        events: Vec::new(),
        next_revision: to + 1,
    };
    let compacted = Meta::read(view)?.compacted;
    let mut visited = 0;
    let mut bytes = 0;
    let mut current = Revision::NONE;
    let mut cursor = view.cursor(Space::History);
    cursor.seek(&encoding::history_key(Position {
        revision: from,
        sub: 0,
    }))?;
    while let Some((key, value)) = cursor.entry() {
        let revision = encoding::parse_history_key(key)?.revision;
        if revision > to {
            break;
        }
        if revision != current {
            if visited == limits.revisions || bytes >= limits.bytes {
                page.next_revision = revision;
                break;
            }
            current = revision;
            visited += 1;
        }
        let (kind, kv) = encoding::parse_history_value(value)?;
        if range.contains(&kv.key) {
            bytes += value.len();
            let created = kind == Kind::Put && kv.create_revision == revision.0;
            // Versions before the compacted revision are treated as gone, whether they have been
            // removed yet or not.
            let prev_kv = if previous && !created && revision > compacted {
                get_at(view, &kv.key, revision - 1)?
            } else {
                None
            };
            let kind = match kind {
                Kind::Put => EventType::Put,
                Kind::Tombstone => EventType::Delete,
            };
            page.events.push(Event {
                r#type: kind as i32,
                kv: Some(kv),
                prev_kv,
            });
        }
        cursor.advance()?;
    }
    Ok(page)
}
