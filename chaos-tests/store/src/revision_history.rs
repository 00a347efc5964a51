//! The history of the store by revision, assembled from the recorders' events.
//!
//! Recorders watch everything on every member from the first revision on.
//! It is a violation if members report different histories or if a revision is missing.

use crate::history::WatchSession;
use crate::model::State;
use crate::outcome::Violation;
use proto::mvccpb::Event;
use std::collections::BTreeMap;
use std::time::Duration;

/// The events of one revision.
#[derive(Debug, Clone)]
pub struct Page {
    pub events: Vec<Event>,
    /// When the first recorder received it.
    pub seen: Duration,
}

/// All revisions from 2 on.
#[derive(Debug, Default)]
pub struct RevisionHistory {
    pub pages: BTreeMap<i64, Page>,
}

impl RevisionHistory {
    /// Builds the history from the recorders' sessions.
    /// The checks follow from etcd's guarantees for watches and for revisions.
    ///
    /// # Errors
    /// When members disagree about a revision, a revision is missing, or an event contradicts those before.
    pub fn from_sessions(sessions: &[WatchSession]) -> Result<Self, Violation> {
        let mut revision_history = Self::default();
        let mut told_by: BTreeMap<i64, &'static str> = BTreeMap::new();
        for session in sessions.iter().filter(|session| session.recorder) {
            let mut events: BTreeMap<i64, (Duration, Vec<Event>)> = BTreeMap::new();
            for (at, response) in &session.responses {
                for event in &response.events {
                    let revision = event.kv.as_ref().map_or(0, |kv| kv.mod_revision);
                    let entry = events.entry(revision).or_insert_with(|| (*at, Vec::new()));
                    // Drop the previous value, because members may have compacted it at different times.
                    // `check` fills it in again.
                    entry.1.push(Event {
                        prev_kv: None,
                        ..event.clone()
                    });
                }
            }
            for (revision, (seen, events)) in events {
                let page = revision_history.pages.entry(revision).or_insert_with(|| {
                    told_by.insert(revision, session.member);
                    Page {
                        events: events.clone(),
                        seen,
                    }
                });
                page.seen = page.seen.min(seen);
                if page.events != events {
                    return Err(Violation::safety(
                        "members agree on every revision",
                        format!(
                            "revision {revision}: {} says {:?}, {} says {:?}",
                            told_by[&revision], page.events, session.member, events
                        ),
                    ));
                }
            }
        }
        revision_history.check()?;
        Ok(revision_history)
    }

    pub fn last(&self) -> i64 {
        self.pages.last_key_value().map_or(1, |(revision, _)| *revision)
    }

    /// Checks that there is no gap, and that each event is possible in the state before it.
    /// Fills in the previous values.
    fn check(&mut self) -> Result<(), Violation> {
        let mut state = State::default();
        for (revision, page) in &mut self.pages {
            if *revision != state.revision + 1 {
                return Err(Violation::safety(
                    "no revision is missing",
                    format!(
                        "no recorder received revision {}, but one received {revision}",
                        state.revision + 1
                    ),
                ));
            }
            for event in &mut page.events {
                let kv = event.kv.clone().unwrap_or_default();
                event.prev_kv = state.keys.get(&kv.key).cloned();
                let wrong = match (event.r#type(), &event.prev_kv) {
                    (proto::mvccpb::event::EventType::Delete, None) => {
                        Some("deletes a key that doesn't exist")
                    }
                    (proto::mvccpb::event::EventType::Delete, Some(_)) => None,
                    (_, None) if kv.version != 1 || kv.create_revision != *revision => {
                        Some("creates a key that exists")
                    }
                    (_, Some(old))
                        if kv.version != old.version + 1 || kv.create_revision != old.create_revision =>
                    {
                        Some("doesn't continue the version before")
                    }
                    _ => None,
                };
                if let Some(wrong) = wrong {
                    return Err(Violation::safety(
                        "every event follows from the state before",
                        format!("revision {revision} {wrong}: {event:?}"),
                    ));
                }
            }
            let events = page.events.clone();
            state.advance(*revision, &events);
        }
        Ok(())
    }
}
