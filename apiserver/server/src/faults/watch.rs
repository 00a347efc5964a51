//! Delays, stalls and ends a watch. Events keep their order, and none is skipped while the watch is open.

use super::Intercepted;
use crate::http::{Body, stream_body};
use api_faults::{Action, Event};
use bytes::Bytes;
use futures::StreamExt as _;
use http_body_util::{BodyDataStream, BodyExt as _};
use std::collections::VecDeque;
use std::io;
use std::time::Duration;
use tokio::time::{Instant, sleep_until};

/// Further events wait in the watch cache, which ends a watch that falls too far behind.
const HELD_CHUNKS: usize = 256;

struct Paced {
    /// `None` once the server has ended the watch.
    events: Option<BodyDataStream<Body>>,
    /// Each chunk consists of whole events, and has the time at which it was ready.
    held: VecDeque<(Instant, io::Result<Bytes>)>,
    /// `None` while the watch is stalled.
    delay: Option<Duration>,
    request: Intercepted,
    has_session: bool,
}

pub(super) fn pace(events: Body, request: Intercepted, first: Option<Action>) -> Body {
    let paced = Paced {
        events: Some(events.into_data_stream()),
        held: VecDeque::new(),
        delay: delay_of(first),
        request,
        has_session: true,
    };
    stream_body(futures::stream::unfold(paced, |mut paced| async move {
        Some((paced.next().await?, paced))
    }))
}

fn delay_of(action: Option<Action>) -> Option<Duration> {
    match action {
        Some(Action::Stall) => None,
        Some(Action::Delay(milliseconds)) => Some(Duration::from_millis(milliseconds.into())),
        _ => Some(Duration::ZERO),
    }
}

impl Paced {
    async fn next(&mut self) -> Option<io::Result<Bytes>> {
        while self.events.is_some() || !self.held.is_empty() {
            let first = self.held.front().zip(self.delay);
            let due = first.map(|((ready, _), delay)| *ready + delay);
            let has_room = self.events.is_some() && self.held.len() < HELD_CHUNKS;
            tokio::select! {
                biased;
                order = self.request.order(), if self.has_session => {
                    if order == Some(Action::End) {
                        return None;
                    }
                    (self.has_session, self.delay) = (order.is_some(), delay_of(order));
                }
                () = sleep_until(due.unwrap_or_else(Instant::now)), if due.is_some() => {
                    return self.held.pop_front().map(|(_, chunk)| chunk);
                }
                chunk = async { self.events.as_mut()?.next().await }, if has_room => match chunk {
                    Some(chunk) => {
                        if self.delay != Some(Duration::ZERO) {
                            self.request.notify(Event::Withheld);
                        }
                        self.held.push_back((Instant::now(), chunk));
                    }
                    None => self.events = None,
                },
            }
        }
        None
    }
}
