//! Watches, which report every event once and in order, but with delays.

use super::Process;
use crate::Api;
use crate::call::{BOOKMARK, Call};
use crate::request::ApiResponse;
use bytes::Bytes;
use futures::StreamExt as _;
use futures::stream;
use http::{HeaderValue, Response};
use http_body::Frame;
use http_body_util::{BodyExt as _, StreamBody};
use serde_json::json;
use std::collections::VecDeque;
use tokio::sync::watch::Receiver;

pub(crate) fn watch(api: &Api, process: &Process, call: &Call) -> ApiResponse {
    let owes_bookmark = call.bookmark && !api.is_stalled(call);
    let watcher = Watcher {
        api: api.clone(),
        process: process.clone(),
        call: call.clone(),
        sent: call.resource_version,
        pending: VecDeque::new(),
        revisions: api.revisions(),
        slow: process.chance(process.faults().slow),
        ended: false,
        owes_bookmark,
    };
    let lines = stream::unfold(watcher, Watcher::next);
    let frames = lines.map(|line| Ok::<_, !>(Frame::data(line)));
    let mut response = Response::new(StreamBody::new(frames).boxed_unsync());
    if owes_bookmark {
        response
            .headers_mut()
            .insert(BOOKMARK, HeaderValue::from_static("now"));
    }
    response
}

struct Watcher {
    api: Api,
    process: Process,
    call: Call,
    /// Everything up to this revision was sent or is in `pending`.
    sent: u64,
    pending: VecDeque<Bytes>,
    revisions: Receiver<u64>,
    slow: bool,
    ended: bool,
    owes_bookmark: bool,
}

impl Watcher {
    async fn next(mut self) -> Option<(Bytes, Self)> {
        loop {
            if let Some(line) = self.pending.pop_front() {
                return Some((line, self));
            }
            if self.ended {
                return None;
            }
            loop {
                let upto = *self.revisions.borrow_and_update();
                if !self.api.events(self.sent, &self.call).is_empty() {
                    break;
                }
                // None of these events concern this watch, so they needn't be examined again.
                self.sent = self.sent.max(upto);
                if std::mem::take(&mut self.owes_bookmark) {
                    return Some((bookmark(self.sent), self));
                }
                self.revisions.changed().await.ok()?;
            }
            self.wait().await;
            let faults = self.process.faults();
            if self.process.chance(faults.gone) {
                self.ended = true;
                self.pending.push_back(gone());
                continue;
            }
            let events = self.api.events(self.sent, &self.call);
            let count = events.len() as u64;
            // A slow watch delivers only a random prefix of the events.
            let some = if self.slow && faults.slow > 0 {
                self.process.random().below(1..count + 1)
            } else {
                count
            };
            for (revision, line) in events
                .into_iter()
                .take(usize::try_from(some).unwrap_or(usize::MAX))
            {
                self.sent = revision;
                self.api.note_sent(revision, line.len());
                self.pending.push_back(line);
            }
        }
    }

    async fn wait(&self) {
        let faults = self.process.faults();
        let longest = if self.slow { faults.stall } else { faults.latency };
        self.process.wait(longest).await;
        self.process.reach().await;
    }
}

fn bookmark(revision: u64) -> Bytes {
    let object = json!({"metadata": {"resourceVersion": revision.to_string()}});
    Bytes::from(format!("{}\n", json!({"type": "BOOKMARK", "object": object})))
}

fn gone() -> Bytes {
    let status = json!({"kind": "Status", "apiVersion": "v1", "metadata": {}, "status": "Failure",
        "message": "too old resource version", "reason": "Expired", "code": 410});
    Bytes::from(format!("{}\n", json!({"type": "ERROR", "object": status})))
}
