//! A watch reports every change after its start version in order and once, whichever API server serves it and
//! whatever happens to the others.
//!
//! Source: `docs/reference/using-api/api-concepts` of Kubernetes, "efficient detection of changes".

use crate::watcher::Session;
use crate::{Breach, Change};

const INVARIANT: &str = "a watch reports every change once and in order";

pub fn check(changes: &[Change], sessions: &[Session]) -> Result<(), Breach> {
    // A watch may have received events that no recorder had received when the world ended.
    let known = changes.last().map_or(0, |change| change.revision);
    for session in sessions {
        let last = session.events.last().map_or(session.from, |(at, _, _)| *at);
        let until = last.max(session.bookmark).min(known);
        let wanted: Vec<(i64, &str, bool)> = changes
            .iter()
            .filter(|change| change.revision > session.from && change.revision <= until)
            .filter_map(|change| {
                let name = change.key.strip_prefix(&session.prefix)?;
                Some((change.revision, name, change.after.is_none()))
            })
            .collect();
        let events = session
            .events
            .iter()
            .filter(|(at, _, _)| *at <= known)
            .map(|(at, name, deleted)| (*at, name.as_str(), *deleted));
        let events: Vec<(i64, &str, bool)> = events.collect();
        if wanted != events {
            let at = wanted
                .iter()
                .zip(&events)
                .position(|(wanted, events)| wanted != events)
                .unwrap_or_else(|| wanted.len().min(events.len()));
            return Err(Breach::new(
                INVARIANT,
                format!(
                    "{} of {} from {} to {until}: event {at} should be {:?}, but was {:?}",
                    session.prefix,
                    session.api,
                    session.from,
                    wanted.get(at),
                    events.get(at)
                ),
            ));
        }
    }
    Ok(())
}
