//! A change of one object. All watchers share it.

use super::json::{LARGE_BYTES, WITHOUT_MANAGED_FIELDS};
use super::{Entry, Filter, Form, Messages};
use bytes::Bytes;
use delta::{Delta, members_after_type};
use kubeschema::protobuf::{CLOSING, Encoder, ProtobufError, watch_frame};
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, OnceLock};

/// The type of a watch event.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Change {
    Added,
    Modified,
    Deleted,
}

impl Change {
    /// Returns the event type, given whether the watcher's selector matches the object `before`
    /// and `after` the change.
    pub(crate) fn from_matches(before: bool, after: bool) -> Option<Self> {
        match (before, after) {
            (false, true) => Some(Self::Added),
            (true, true) => Some(Self::Modified),
            (true, false) => Some(Self::Deleted),
            (false, false) => None,
        }
    }

    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::Added => "ADDED",
            Self::Modified => "MODIFIED",
            Self::Deleted => "DELETED",
        }
    }
}

/// A large object's events by their type: the lines with and without `managedFields`, and the protobuf frame.
type Lines = [[OnceLock<Bytes>; 3]; 3];

#[derive(Debug)]
pub(crate) struct Event {
    pub revision: i64,
    pub current: Option<Arc<Entry>>,
    pub previous: Option<Arc<Entry>>,
    changes_reduction: OnceLock<bool>,
    lines: OnceLock<Box<Lines>>,
    delta: OnceLock<Option<Bytes>>,
    audience: AtomicUsize,
}

impl Event {
    pub(crate) fn new(revision: i64, current: Option<Arc<Entry>>, previous: Option<Arc<Entry>>) -> Self {
        Self {
            revision,
            current,
            previous,
            changes_reduction: OnceLock::new(),
            lines: OnceLock::new(),
            delta: OnceLock::new(),
            audience: AtomicUsize::new(0),
        }
    }

    /// Creates a synthetic ADDED event for an object that existed before the watch began.
    pub(crate) fn initial(entry: Arc<Entry>) -> Self {
        Self::new(entry.revision, Some(entry), None)
    }

    /// Returns the event type for a watcher with `filter`.
    /// An object that no longer matches counts as deleted, and one that now matches as added.
    pub(crate) fn change_for(&self, filter: &Filter) -> Option<Change> {
        let before = self.previous.as_ref().is_some_and(|entry| filter.matches(entry));
        let after = self.current.as_ref().is_some_and(|entry| filter.matches(entry));
        let is_hidden = before && after && filter.is_reduced && !self.changes_reduction();
        Change::from_matches(before, after).filter(|_| !is_hidden)
    }

    /// Whether the event changes what other nodes need of the object.
    pub(super) fn changes_reduction(&self) -> bool {
        *self
            .changes_reduction
            .get_or_init(|| match (&self.previous, &self.current) {
                (Some(previous), Some(current)) => !current.has_reduction_of(previous),
                _ => true,
            })
    }

    /// The number of watchers that the event may concern.
    pub(crate) fn audience(&self) -> usize {
        self.audience.load(Ordering::Relaxed)
    }

    pub(super) fn set_audience(&self, watchers: usize) {
        self.audience.store(watchers, Ordering::Relaxed);
    }

    /// Returns a `DELTA` line for a client that has the previous version without `managedFields`.
    /// Returns `None` if it wouldn't save at least half of the bytes.
    pub(crate) fn delta_line(&self) -> Option<Bytes> {
        let build = || {
            let previous = self.previous.as_ref()?;
            let current = self.current.as_ref()?;
            let [old, new] =
                [previous, current].map(|entry| entry.json_as(WITHOUT_MANAGED_FIELDS, entry.revision));
            // A list encodes an object anew unless it begins with its type, so the client may
            // have another text.
            let [from, to] = [&old, &new].map(|json| members_after_type(str::from_utf8(json).ok()?));
            let delta = Delta::between(current.key.clone(), from?, to?);
            let delta = serde_json::to_vec(&delta).ok()?;
            (delta.len() < new.len() / 2).then(|| watch_line("DELTA", &delta))
        };
        self.delta.get_or_init(build).clone()
    }

    /// The object before and after the change, where it exists.
    pub(super) fn entries(&self) -> impl Iterator<Item = &Arc<Entry>> {
        self.previous.iter().chain(&self.current)
    }

    fn shown(&self, change: Change) -> Option<&Arc<Entry>> {
        match change {
            Change::Deleted => self.previous.as_ref(),
            Change::Added | Change::Modified => self.current.as_ref(),
        }
    }

    /// Returns the event's object. For a deletion, that is the last state with the revision of the deletion.
    pub(crate) fn object(&self, change: Change, form: Form) -> Bytes {
        let object = self.shown(change).map(|entry| entry.json_as(form, self.revision));
        object.unwrap_or_default()
    }

    /// Returns the event as a line of a JSON watch stream. Watchers share the line of a large object.
    /// Other lines aren't kept, because they would double the size of the history.
    pub(crate) fn line(&self, change: Change, form: Form) -> Bytes {
        let Some(entry) = self.shown(change) else {
            return Bytes::new();
        };
        let build = || {
            let mut pieces = Vec::with_capacity(8);
            entry.write(form, self.revision, |piece| pieces.push(piece));
            line_of(change.name(), &pieces)
        };
        if entry.size() < LARGE_BYTES || form.is_reduced || form.metadata_version.is_some() {
            return build();
        }
        let lines = self.lines.get_or_init(Box::default);
        let line = &lines[change as usize][usize::from(form.omits_managed_fields)];
        line.get_or_init(build).clone()
    }

    /// Like [`Self::line`], for a protobuf watch stream. See [`Messages::get_or_encode`] for `encoder`.
    pub(crate) fn frame(
        &self,
        change: Change,
        form: Form,
        messages: &Messages,
        encoder: &Encoder,
    ) -> Result<Bytes, ProtobufError> {
        let Some(entry) = self.shown(change) else {
            return Ok(Bytes::new());
        };
        let is_shared = entry.size() >= LARGE_BYTES && form == Form::default();
        let shared = is_shared.then(|| &self.lines.get_or_init(Box::default)[change as usize][2]);
        if let Some(frame) = shared.and_then(OnceLock::get) {
            return Ok(frame.clone());
        }
        let frame = messages.read(entry, form, self.revision, encoder, |message| {
            let opening = encoder.opening(message.len());
            let pieces = [&*opening].into_iter().chain(message.pieces()).chain([CLOSING]);
            Bytes::from(watch_frame(
                change.name(),
                &pieces.into_iter().collect::<Vec<_>>(),
            ))
        })?;
        Ok(match shared {
            Some(shared) => shared.get_or_init(|| frame).clone(),
            None => frame,
        })
    }
}

/// Builds a line of a watch stream: `{"type":...,"object":...}` and a newline.
pub(crate) fn watch_line(kind: &str, object: &[u8]) -> Bytes {
    line_of(kind, &[object])
}

fn line_of(kind: &str, object: &[impl AsRef<[u8]>]) -> Bytes {
    let mut pieces: Vec<&[u8]> = Vec::with_capacity(object.len() + 4);
    pieces.extend(["{\"type\":\"", kind, "\",\"object\":"].map(str::as_bytes));
    pieces.extend(object.iter().map(AsRef::as_ref));
    pieces.push(b"}\n");
    pieces.concat().into()
}
