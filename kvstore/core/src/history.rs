//! Past events in order, for watchers that have fallen behind.

use crate::encoding::{self, Kind, Position};
use crate::key_range::KeyRange;
use crate::meta::Meta;
use crate::past::get_at;
use crate::read::{Cursor, Read, ReadError, Space};
use crate::revision::Revision;
use prost::Message as _;
use proto::mvccpb::{Event, event::EventType};
use std::ops::RangeInclusive;

/// What reading an event costs besides its bytes.
const EVENT_COST: usize = 256;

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
    /// The same for all that was read, matching or not. A revision that exceeds this by itself is left to
    /// [`revision_part`]: the page ends before it, even if it is the first.
    pub read_bytes: usize,
}

/// Some events of one revision.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct RevisionPart {
    pub events: Vec<Event>,
    /// The position within the revision at which the next part begins; `None` after the last part.
    pub next: Option<u32>,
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
    let mut reader = Reader::at(view, range, previous, from, 0)?;
    let mut events = Vec::new();
    let mut visited = 0;
    let mut bytes = 0;
    while let Some(Position { revision, .. }) = reader.position()?.filter(|at| at.revision <= to) {
        let is_full =
            visited == limits.revisions || bytes >= limits.bytes || reader.read >= limits.read_bytes;
        let whole = if is_full {
            None
        } else {
            Some(reader.part(revision, limits.read_bytes)?).filter(|part| part.next.is_none())
        };
        let Some(part) = whole else {
            return Ok(HistoryPage {
                events,
                next_revision: revision,
            });
        };
        visited += 1;
        bytes += part.events.iter().map(Event::encoded_len).sum::<usize>();
        events.extend(part.events);
    }
    Ok(HistoryPage {
        events,
        next_revision: to + 1,
    })
}

/// Like [`history_page`], for the events of `revision` from the position `sub` on.
/// The part ends once it has read `read_bytes`.
pub fn revision_part(
    view: &dyn Read,
    range: &KeyRange,
    (revision, sub): (Revision, u32),
    previous: bool,
    read_bytes: usize,
) -> Result<RevisionPart, ReadError> {
    Reader::at(view, range, previous, revision, sub)?.part(revision, read_bytes)
}

/// A position in the history, from which a watcher's events are read.
struct Reader<'a> {
    view: &'a dyn Read,
    cursor: Box<dyn Cursor + 'a>,
    range: &'a KeyRange,
    /// Events after this revision get their previous values; `None` if none does.
    previous_after: Option<Revision>,
    /// The cost of all that was read, in bytes.
    read: usize,
}

impl<'a> Reader<'a> {
    fn at(
        view: &'a dyn Read,
        range: &'a KeyRange,
        previous: bool,
        revision: Revision,
        sub: u32,
    ) -> Result<Self, ReadError> {
        let mut cursor = view.cursor(Space::History);
        cursor.seek(&encoding::history_key(Position { revision, sub }))?;
        Ok(Self {
            view,
            cursor,
            range,
            // Versions before the compacted revision are treated as gone, whether they have been
            // removed yet or not.
            previous_after: previous.then_some(Meta::read(view)?.compacted),
            read: 0,
        })
    }

    fn position(&self) -> Result<Option<Position>, ReadError> {
        self.cursor.key().map(encoding::parse_history_key).transpose()
    }

    /// Reads at least one event of `revision`, and further ones until they have cost `read_bytes`.
    fn part(&mut self, revision: Revision, read_bytes: usize) -> Result<RevisionPart, ReadError> {
        let before = self.read;
        let mut part = RevisionPart::default();
        while let Some(position) = self.position()?.filter(|at| at.revision == revision) {
            if self.read - before > read_bytes {
                part.next = Some(position.sub);
                break;
            }
            part.events.extend(self.event(revision)?);
            self.cursor.advance()?;
        }
        Ok(part)
    }

    /// The event at this position, if its key is in the range.
    fn event(&mut self, revision: Revision) -> Result<Option<Event>, ReadError> {
        let Some((_, value)) = self.cursor.entry() else {
            return Ok(None);
        };
        self.read += EVENT_COST + value.len();
        let (kind, kv) = encoding::parse_history_value(value)?;
        if !self.range.contains(&kv.key) {
            return Ok(None);
        }
        let created = kind == Kind::Put && kv.create_revision == revision.0;
        let prev_kv = if !created && self.previous_after.is_some_and(|after| revision > after) {
            get_at(self.view, &kv.key, revision - 1)?
        } else {
            None
        };
        self.read += prev_kv.as_ref().map_or(0, |kv| EVENT_COST + kv.encoded_len());
        let kind = match kind {
            Kind::Put => EventType::Put,
            Kind::Tombstone => EventType::Delete,
        };
        Ok(Some(Event {
            r#type: kind as i32,
            kv: Some(kv),
            prev_kv,
        }))
    }
}
