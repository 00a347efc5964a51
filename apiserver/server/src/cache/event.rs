//! A change of one object. It is encoded once and shared by all watchers.

use super::{Entry, Filter};
use bytes::Bytes;
use std::sync::{Arc, OnceLock};

/// The type of a watch event.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Change {
    Added,
    Modified,
    Deleted,
}

impl Change {
    /// Returns the event type, given whether the watcher's selector matches the object `before` and `after` the change.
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

#[derive(Debug)]
pub(crate) struct Event {
    pub revision: i64,
    pub current: Option<Arc<Entry>>,
    pub previous: Option<Arc<Entry>>,
    lines: [OnceLock<Bytes>; 3],
}

impl Event {
    pub(crate) fn new(revision: i64, current: Option<Arc<Entry>>, previous: Option<Arc<Entry>>) -> Self {
        Self {
            revision,
            current,
            previous,
            lines: Default::default(),
        }
    }

    /// Creates a synthetic ADDED event for an object that existed before the watch began.
    pub(crate) fn initial(entry: Arc<Entry>) -> Self {
        Self::new(entry.revision, Some(entry), None)
    }

    /// Returns the event type for a watcher with `filter`. An object that no longer matches counts as deleted, and one
    /// that now matches as added.
    pub(crate) fn change_for(&self, filter: &Filter) -> Option<Change> {
        let before = self.previous.as_ref().is_some_and(|entry| filter.matches(entry));
        let after = self.current.as_ref().is_some_and(|entry| filter.matches(entry));
        Change::from_matches(before, after)
    }

    /// Returns the event's object. For a deletion, that is the last state with the revision of the deletion.
    pub(crate) fn object(&self, change: Change) -> Bytes {
        let shown = match change {
            Change::Deleted => self.previous.as_ref(),
            Change::Added | Change::Modified => self.current.as_ref(),
        };
        shown
            .map(|entry| entry.json_at(self.revision))
            .unwrap_or_default()
    }

    /// Returns the event as a line of a JSON watch stream. Each line is encoded at most once.
    pub(crate) fn line(&self, change: Change) -> Bytes {
        self.lines[change as usize]
            .get_or_init(|| watch_line(change.name(), &self.object(change)))
            .clone()
    }
}

/// Builds a line of a watch stream: `{"type":...,"object":...}` and a newline.
pub(crate) fn watch_line(kind: &str, object: &[u8]) -> Bytes {
    [
        b"{\"type\":\"",
        kind.as_bytes(),
        b"\",\"object\":",
        object,
        b"}\n",
    ]
    .concat()
    .into()
}
