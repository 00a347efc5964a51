//! Reads the events that a watcher has missed.

use super::watch_large_revision::LargeRevision;
use crate::status;
use crate::store::Store;
use crate::watch::Spans;
use crate::watch::event::{CatchUp, Interest, Missed};
use kvstore_core::{HistoryPage, Meta, PageLimits, ReadError, Revision, history_page};
use kvstore_storage::StateView;
use prost::Message as _;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;
use tonic::Status;

/// The most revisions in one message to a watcher that is catching up, as in etcd.
const PAGE_REVISIONS: i64 = 1000;
/// Such a message ends after the revision with which it has reached this size.
const PAGE_BYTES: usize = 1 << 20;
/// A watcher that wants progress notifications gets one at this interval while it catches up without finding
/// events. Its client then knows that the member works, and can resume elsewhere without starting over.
const CATCH_UP_PROGRESS_INTERVAL: Duration = Duration::from_secs(1);

/// Since when a watcher has been catching up without a message.
#[derive(Default)]
pub(super) struct Silence(Option<Instant>);

impl Silence {
    /// Records a page of a catch-up to revision `to`.
    /// Returns the revision of a progress notification, if one is due.
    pub(super) fn progress(&mut self, page: &HistoryPage, to: Revision, now: Instant) -> Option<Revision> {
        let is_silent = page.events.is_empty() && page.next_revision <= to;
        let since = self.0.unwrap_or(now);
        let is_due = is_silent && now - since >= CATCH_UP_PROGRESS_INTERVAL;
        self.0 = (is_silent && !is_due).then_some(since);
        is_due.then(|| page.next_revision - 1)
    }
}

pub(super) enum Page {
    Events(HistoryPage),
    /// The next revision with events is too large for a page.
    Large(LargeRevision),
    Compacted(Revision),
}

/// Returns the next events of `work`. `hides_gaps` is an injected bug.
pub(super) async fn page(store: &Store, work: CatchUp, hides_gaps: bool) -> Result<Page, Status> {
    // Pages from disk take milliseconds. They take turns, so that Raft's tasks wait for one of them at most.
    let _turn = match work.missed {
        Missed::Recent(_) => None,
        Missed::OnDisk(_) => {
            let turn = store.catching_up.lock().await;
            tokio::task::yield_now().await;
            Some(turn)
        }
    };
    let view = store.view();
    let compacted = Meta::read(&*view).map_err(status::unreadable)?.compacted;
    if work.from < compacted && !hides_gaps {
        return Ok(Page::Compacted(compacted));
    }
    let mut page = match work.missed {
        Missed::Recent(page) => page,
        Missed::OnDisk(spans) => {
            return from_disk(view, work.interest, spans, store.piece_bytes).map_err(status::unreadable);
        }
    };
    for event in &mut page.events {
        // Omit previous values that are compacted, as a read from disk would.
        if event.kv.as_ref().is_some_and(|kv| kv.mod_revision <= compacted.0) {
            event.prev_kv = None;
        }
    }
    Ok(Page::Events(page))
}

fn from_disk(
    view: Arc<StateView>,
    interest: Interest,
    spans: Spans,
    read_bytes: usize,
) -> Result<Page, ReadError> {
    let mut events = Vec::new();
    let mut limits = PageLimits {
        revisions: PAGE_REVISIONS,
        bytes: PAGE_BYTES,
        read_bytes,
    };
    let mut next_revision = spans.next;
    for span in spans.revisions {
        let (first, last) = (*span.start(), *span.end());
        let read = history_page(&*view, &interest.range, span, interest.previous, limits)?;
        if read.next_revision == first && events.is_empty() {
            return Ok(Page::Large(LargeRevision {
                view,
                interest,
                revision: first,
            }));
        }
        for event in &read.events {
            limits.bytes = limits.bytes.saturating_sub(event.encoded_len());
            events.extend(interest.pick(event));
        }
        if read.next_revision <= last || limits.bytes == 0 {
            next_revision = read.next_revision;
            break;
        }
    }
    Ok(Page::Events(HistoryPage {
        events,
        next_revision,
    }))
}

#[cfg(test)]
mod tests {
    use super::Silence;
    use kvstore_core::{HistoryPage, Revision};
    use proto::mvccpb::Event;
    use std::time::Duration;
    use tokio::time::Instant;

    #[test]
    fn a_silent_catch_up_reports_only_the_revisions_that_it_has_read() {
        let began = Instant::now();
        let mut silence = Silence::default();
        let mut read = |millis: u64, events: usize, next: i64| {
            let page = HistoryPage {
                events: vec![Event::default(); events],
                next_revision: Revision(next),
            };
            silence.progress(&page, Revision(900), began + Duration::from_millis(millis))
        };
        assert_eq!(read(0, 0, 100), None);
        assert_eq!(read(999, 0, 200), None);
        assert_eq!(read(1000, 0, 300), Some(Revision(299)));
        assert_eq!(read(1100, 0, 400), None, "a notification ends the silence");
        assert_eq!(read(2100, 1, 500), None, "progress must not overtake events");
        assert_eq!(read(2200, 0, 600), None, "events end the silence");
        assert_eq!(read(3200, 0, 901), None, "the catch-up is over");
    }
}
