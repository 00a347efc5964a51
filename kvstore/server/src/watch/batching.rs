//! Puts many events into one response.
//!
//! A response names a single watcher, and costs the server and the client more than a small event does.
//! So a stream with many equal watchers lets events queue up for a moment, and merges them.

use super::event::{EncodedEvents, Message};
use std::time::Duration;

/// Larger responses save nothing more.
const MERGED_BYTES: usize = 64 << 10;
/// Fewer equal watchers get each message as it comes.
const MANY_WATCHERS: usize = 32;
const PAUSE_PER_WATCHER: Duration = Duration::from_micros(40);
const MAX_PAUSE: Duration = Duration::from_millis(5);
/// A stream that finds this many messages doesn't pause, because its queue could overflow.
const BACKLOG: usize = 32;

/// Merges neighbouring messages that have events for the same many watchers.
/// Nothing overtakes a progress notification.
pub fn merge(messages: Vec<Message>) -> impl Iterator<Item = Message> {
    let mut messages = messages.into_iter().peekable();
    std::iter::from_fn(move || {
        let mut merged = match messages.next()? {
            Message::Events(delivery) if delivery.watch_ids.len() >= MANY_WATCHERS => delivery,
            other => return Some(other),
        };
        let mut bytes = merged.events.size();
        let mut parts = vec![merged.events];
        while let Some(Message::Events(next)) = messages.peek()
            && next.watch_ids == merged.watch_ids
            && bytes + next.events.size() <= MERGED_BYTES
        {
            bytes += next.events.size();
            merged.revision = next.revision;
            parts.push(next.events.clone());
            messages.next();
        }
        merged.events = EncodedEvents::concat(&parts);
        Some(Message::Events(merged))
    })
}

/// How long a stream pauses after it has sent `messages`. An event after a quiet time is thus sent at once.
pub fn pause_after(messages: &[Message]) -> Option<Duration> {
    let watchers = messages.iter().map(|message| match message {
        Message::Events(delivery) => delivery.watch_ids.len(),
        Message::Progress { .. } => 0,
    });
    let watchers = watchers.max().filter(|watchers| *watchers >= MANY_WATCHERS)?;
    let pause = PAUSE_PER_WATCHER * u32::try_from(watchers).unwrap_or(u32::MAX);
    (messages.len() < BACKLOG).then_some(pause.min(MAX_PAUSE))
}

#[cfg(test)]
mod tests {
    use super::{BACKLOG, EncodedEvents, Message, merge, pause_after};
    use crate::watch::event::Delivery;
    use kvstore_core::Revision;
    use prost::Message as _;
    use proto::etcdserverpb::WatchResponse;
    use proto::mvccpb::{Event, KeyValue};

    fn events(watchers: i64, revision: i64, bytes: usize) -> Message {
        let kv = KeyValue {
            mod_revision: revision,
            value: vec![0; bytes].into(),
            ..KeyValue::default()
        };
        let event = Event {
            kv: Some(kv),
            ..Event::default()
        };
        Message::Events(Delivery {
            watch_ids: (0..watchers).collect(),
            revision: Revision(revision),
            events: EncodedEvents::new([&event], false),
        })
    }

    /// The revisions of a message's events, each decoded from its own fragment.
    fn revisions(message: Message) -> Vec<i64> {
        let Message::Events(delivery) = message else {
            return Vec::new();
        };
        let fragments = delivery.events.parts(1).into_iter();
        let events = fragments.map(|fragment| WatchResponse::decode(fragment).unwrap().events.remove(0));
        let revisions: Vec<_> = events.map(|event| event.kv.unwrap().mod_revision).collect();
        assert_eq!(revisions.last(), Some(&delivery.revision.0));
        revisions
    }

    #[test]
    fn only_small_neighbours_with_the_same_watchers_are_merged() {
        let progress = Message::Progress {
            watch_id: -1,
            revision: Revision(2),
        };
        let mut messages = vec![events(40, 1, 9), events(40, 2, 9), progress, events(40, 3, 9)];
        messages.extend([4, 5, 6].map(|revision| events(41, revision, 30_000)));
        messages.extend([7, 8].map(|revision| events(1, revision, 9)));
        let merged: Vec<_> = merge(messages).map(revisions).collect();
        assert_eq!(merged, [&[1, 2][..], &[], &[3], &[4, 5], &[6], &[7], &[8]]);
    }

    #[test]
    fn a_stream_pauses_only_with_many_equal_watchers_and_a_short_queue() {
        let pause = |watchers, count| {
            let messages: Vec<_> = (0..count).map(|_| events(watchers, 1, 1)).collect();
            pause_after(&messages).map(|pause| pause.as_millis())
        };
        assert_eq!([pause(100, 1), pause(10_000, 1)], [Some(4), Some(5)]);
        assert_eq!([pause(31, 2), pause(100, BACKLOG)], [None, None]);
    }
}
