//! Sends a watcher the events of a revision that is too large for memory, such as the deletion of a prefix.
//!
//! A revision's events belong into one response, unless the watcher accepts fragments. gRPC needs that
//! response's length first, so the revision is read twice from one view: to measure it, and to send it.

use super::watch_responses::{Gone, Responses};
use crate::encoded::Encoded;
use crate::status;
use crate::store::{Store, read};
use crate::watch::event::{EncodedEvents, Interest};
use bytes::Bytes;
use kvstore_core::{MAX_MESSAGE_BYTES, Revision, revision_part};
use kvstore_storage::StateView;
use prost::Message as _;
use proto::etcdserverpb::WatchResponse;
use std::sync::Arc;

/// How much of the revision is read at once.
const PART_BYTES: usize = 1 << 20;

/// A revision that a watcher has missed, in a view that still has it.
pub(super) struct LargeRevision {
    pub view: Arc<StateView>,
    pub interest: Interest,
    pub revision: Revision,
}

/// What became of the revision.
pub(super) enum Sent {
    /// The watcher got this many events.
    Events(usize),
    /// Nothing was sent, because the events don't fit into one message.
    TooLarge,
}

/// The revision's events, part by part.
struct Parts<'a> {
    store: &'a Store,
    responses: &'a Responses,
    missed: &'a LargeRevision,
    next: Option<u32>,
}

impl Parts<'_> {
    /// The next part that has events. A failed read ends the stream.
    async fn next(&mut self) -> Result<Option<EncodedEvents>, Gone> {
        while let Some(sub) = self.next {
            // A client that reads quickly never makes this task wait, and Raft shares its thread.
            tokio::task::yield_now().await;
            let LargeRevision {
                view,
                interest,
                revision,
            } = self.missed;
            let from = (*revision, sub);
            let bytes = PART_BYTES.min(self.store.piece_bytes);
            let part = read(self.store, Arc::clone(view), interest, move |view, interest| {
                let part = revision_part(view, &interest.range, from, interest.previous, bytes)?;
                let wanted = part.events.iter().filter(|event| interest.wants(event));
                Ok((EncodedEvents::new(wanted, true), part.next))
            });
            let events;
            (events, self.next) = match part.await {
                Ok(part) => part,
                Err(error) => return self.responses.fail(status::failed(error)).await.and(Err(Gone)),
            };
            if !events.is_empty() {
                return Ok(Some(events));
            }
        }
        Ok(None)
    }
}

impl LargeRevision {
    /// Sends the events in one message, whose other fields are those of `response`.
    pub async fn send_whole(
        &self,
        store: &Store,
        responses: &Responses,
        response: &WatchResponse,
    ) -> Result<Sent, Gone> {
        let mut length = response.encoded_len();
        let mut count = 0;
        let mut parts = self.parts(store, responses);
        while let Some(events) = parts.next().await? {
            length += events.size();
            count += events.len();
            if length > MAX_MESSAGE_BYTES {
                return Ok(Sent::TooLarge);
            }
        }
        if count > 0 {
            responses.begin(length).await?;
            responses.send_part(response.encode_to_vec().into()).await?;
            let mut parts = self.parts(store, responses);
            while let Some(events) = parts.next().await? {
                responses.send_part(events.whole()).await?;
            }
        }
        Ok(Sent::Events(count))
    }

    /// Sends the events in fragments of at most `fragment_bytes`.
    pub async fn send_fragments(
        &self,
        store: &Store,
        responses: &Responses,
        response: &WatchResponse,
        fragment_bytes: usize,
    ) -> Result<Sent, Gone> {
        let send = |events: Bytes, fragment| {
            let response = WatchResponse {
                fragment,
                ..response.clone()
            };
            responses.send(vec![Encoded::with_tail(&response, events)])
        };
        let mut count = 0;
        // The last fragment is marked as such, so each waits until it is known whether another follows.
        let mut held = None;
        let mut parts = self.parts(store, responses);
        while let Some(events) = parts.next().await? {
            count += events.len();
            for fragment in events.parts(fragment_bytes) {
                if let Some(earlier) = held.replace(fragment) {
                    send(earlier, true).await?;
                }
            }
        }
        if let Some(last) = held {
            send(last, false).await?;
        }
        Ok(Sent::Events(count))
    }

    fn parts<'a>(&'a self, store: &'a Store, responses: &'a Responses) -> Parts<'a> {
        Parts {
            store,
            responses,
            missed: self,
            next: Some(0),
        }
    }
}
