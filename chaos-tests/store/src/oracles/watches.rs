//! The guarantees of watches.
//!
//! Source: <https://etcd.io/docs/v3.6/learning/api_guarantees/#watch-apis> and etcd's robustness tests:
//! ordered, unique, reliable, atomic, resumable, bookmarkable. Previous values, filters and the distinction
//! of creations must be correct too.

use crate::history::{Operation, Outcome, Request, WatchSession};
use crate::model::contains;
use crate::outcome::Violation;
use crate::revision_history::RevisionHistory;
use proto::etcdserverpb::watch_create_request::FilterType;
use proto::mvccpb::Event;
use proto::mvccpb::event::EventType;
use std::time::Duration;

/// # Errors
/// The first watcher that received too little, too much or something else than it requested.
pub fn check(
    operations: &[Operation],
    sessions: &[WatchSession],
    revision_history: &RevisionHistory,
) -> Result<(), Violation> {
    let compactions: Vec<(Duration, i64)> = operations
        .iter()
        .filter(|operation| !matches!(operation.outcome, Outcome::Refused(_)))
        .filter_map(|operation| match &operation.request {
            Request::Compact(compact) => Some((operation.called, compact.revision)),
            _ => None,
        })
        .collect();
    sessions
        .iter()
        .try_for_each(|session| Reader::new(session, revision_history, &compactions).read())
}

struct Reader<'a> {
    session: &'a WatchSession,
    revision_history: &'a RevisionHistory,
    /// When each revision may have been compacted.
    compactions: &'a [(Duration, i64)],
    /// The next expected revision. `None` until the watcher is created.
    next: Option<i64>,
    /// Events of a response that the next one continues.
    fragments: Vec<Event>,
}

impl<'a> Reader<'a> {
    fn new(
        session: &'a WatchSession,
        revision_history: &'a RevisionHistory,
        compactions: &'a [(Duration, i64)],
    ) -> Self {
        Self {
            session,
            revision_history,
            compactions,
            next: None,
            fragments: Vec::new(),
        }
    }

    fn read(&mut self) -> Result<(), Violation> {
        for (at, response) in &self.session.responses {
            let revision = response.header.as_ref().map_or(0, |header| header.revision);
            if response.created {
                let start = self.session.create.start_revision;
                self.next = Some(if start > 0 { start } else { revision + 1 });
                continue;
            }
            if response.canceled {
                let next = self.next.unwrap_or(0);
                if response.compact_revision > 0 && next >= response.compact_revision {
                    return Err(self.violation(
                        "only what is compacted is refused",
                        format!(
                            "at {at:?}: the next revision is {next}, compacted up to {}",
                            response.compact_revision
                        ),
                    ));
                }
                return Ok(());
            }
            let Some(next) = self.next else {
                return Err(self.violation(
                    "a watcher is created before it is served",
                    format!("at {at:?}: {response:?}"),
                ));
            };
            if response.events.is_empty() {
                self.progress(next, revision)?;
                continue;
            }
            self.fragments.extend(response.events.iter().cloned());
            if !response.fragment {
                let events = std::mem::take(&mut self.fragments);
                self.events(*at, next, &events)?;
            }
        }
        Ok(())
    }

    /// Checks that everything up to the revision of a progress notification was delivered.
    fn progress(&mut self, next: i64, revision: i64) -> Result<(), Violation> {
        if let Some((missing, event)) = self.wanted(next, revision).first() {
            return Err(self.violation(
                "a progress notice comes after all events before it (bookmarkable)",
                format!("notice for {revision}, but {missing} wasn't delivered: {event:?}"),
            ));
        }
        self.next = Some(next.max(revision + 1));
        Ok(())
    }

    /// Checks a response: whole revisions that directly follow the last ones.
    fn events(&mut self, at: Duration, next: i64, events: &[Event]) -> Result<(), Violation> {
        let revision = |event: &Event| event.kv.as_ref().map_or(0, |kv| kv.mod_revision);
        let last = events.iter().map(revision).max().unwrap_or(0);
        if let Some(early) = events.iter().find(|event| revision(event) < next) {
            return Err(self.violation(
                "events come in order and once",
                format!("expected revision {next}, got {early:?}"),
            ));
        }
        let wanted = self.wanted(next, last);
        let matches = wanted.len() == events.len()
            && wanted
                .iter()
                .zip(events)
                .all(|((_, wanted), event)| self.same(at, wanted, event));
        if !matches {
            let place = wanted
                .iter()
                .zip(events)
                .position(|((_, wanted), event)| !self.same(at, wanted, event))
                .unwrap_or_else(|| wanted.len().min(events.len()));
            return Err(self.violation(
                "a watcher gets every requested event, whole revisions at a time",
                format!(
                    "revisions {next} to {last}: event {place} should be {:?}, but is {:?}",
                    wanted.get(place).map(|(_, event)| event),
                    events.get(place)
                ),
            ));
        }
        self.next = Some(last + 1);
        Ok(())
    }

    /// The events that the watcher requested of the revisions `from` to `to` (inclusive).
    fn wanted(&self, from: i64, to: i64) -> Vec<(i64, Event)> {
        if from > to {
            return Vec::new();
        }
        let create = &self.session.create;
        let filters: Vec<FilterType> = create.filters().collect();
        let pages = self.revision_history.pages.range(from..=to);
        pages
            .flat_map(|(revision, page)| page.events.iter().map(|event| (*revision, event.clone())))
            .filter(|(_, event)| {
                let key = event.kv.as_ref().map(|kv| kv.key.clone()).unwrap_or_default();
                let filtered = match event.r#type() {
                    EventType::Put => filters.contains(&FilterType::Noput),
                    EventType::Delete => filters.contains(&FilterType::Nodelete),
                };
                !filtered && contains(&create.key, &create.range_end, &key)
            })
            .collect()
    }

    /// A previous value may only be missing if it was compacted.
    /// It may never be a different one, and is never sent without a request.
    fn same(&self, at: Duration, wanted: &Event, event: &Event) -> bool {
        let previous = match (&event.prev_kv, self.session.create.prev_kv) {
            (Some(_), false) => false,
            (Some(_), true) => event.prev_kv == wanted.prev_kv,
            (None, true) => {
                let revision = event.kv.as_ref().map_or(0, |kv| kv.mod_revision);
                let compacted = |(called, to): &(Duration, i64)| *called <= at && *to >= revision;
                wanted.prev_kv.is_none() || self.compactions.iter().any(compacted)
            }
            (None, false) => true,
        };
        wanted.r#type == event.r#type && wanted.kv == event.kv && previous
    }

    fn violation(&self, promise: &str, what: String) -> Violation {
        let session = self.session;
        Violation::safety(
            promise,
            format!(
                "{} at {} since {:?} from {}: {what}",
                session.client, session.member, session.opened, session.create.start_revision
            ),
        )
    }
}
