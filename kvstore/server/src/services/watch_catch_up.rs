//! Reads the events that a watcher has missed.

use crate::status;
use crate::store::Store;
use crate::watch::Spans;
use crate::watch::event::CatchUp;
use kvstore_core::{HistoryPage, Meta, PageLimits, Read, ReadError, Revision, history_page};
use prost::Message as _;
use tonic::Status;

/// The limits of one message to a watcher that is catching up (etcd: 1000 revisions).
const PAGE: PageLimits = PageLimits {
    revisions: 1000,
    bytes: 1 << 20,
};

pub(super) enum Page {
    Events(HistoryPage),
    Compacted(Revision),
}

/// Returns the next events of `work`. `hides_gaps` is an injected bug.
pub(super) async fn page(store: &Store, mut work: CatchUp, hides_gaps: bool) -> Result<Page, Status> {
    // Pages from disk take milliseconds. They take turns, so that Raft's tasks wait for one of them at most.
    let _turn = match work.recent {
        Some(_) => None,
        None => {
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
    let Some(mut page) = work.recent.take() else {
        return from_disk(&*view, work)
            .map(Page::Events)
            .map_err(status::unreadable);
    };
    for event in &mut page.events {
        // Omit previous values that are compacted, as a read from disk would.
        if event.kv.as_ref().is_some_and(|kv| kv.mod_revision <= compacted.0) {
            event.prev_kv = None;
        }
    }
    Ok(Page::Events(page))
}

fn from_disk(view: &dyn Read, work: CatchUp) -> Result<HistoryPage, ReadError> {
    let spans = work.spans.unwrap_or_else(|| Spans {
        revisions: vec![work.from..=work.to],
        next: work.to + 1,
    });
    let (interest, mut events, mut limits) = (work.interest, Vec::new(), PAGE);
    let mut next_revision = spans.next;
    for span in spans.revisions {
        let last = *span.end();
        let read = history_page(view, &interest.range, span, interest.previous, limits)?;
        for event in &read.events {
            limits.bytes = limits.bytes.saturating_sub(event.encoded_len());
            events.extend(interest.pick(event));
        }
        if read.next_revision <= last || limits.bytes == 0 {
            next_revision = read.next_revision;
            break;
        }
    }
    Ok(HistoryPage {
        events,
        next_revision,
    })
}
