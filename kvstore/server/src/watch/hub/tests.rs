#![allow(clippy::unwrap_used)]

use super::{STREAM_QUEUE, STREAM_QUEUE_BYTES, WatchHub};
use crate::watch::event::{Behind, Interest, Message, Missed, Published, Subscription};
use kvstore_core::{KeyRange, Revision};
use prost::Message as _;
use proto::etcdserverpb::WatchResponse;
use proto::mvccpb::{Event, KeyValue};

fn interest() -> Interest {
    Interest {
        range: KeyRange::new("a/".into(), "a0".into()),
        no_puts: false,
        no_deletes: false,
        previous: false,
    }
}

fn published(revision: i64, key: &str) -> Published {
    let kv = KeyValue {
        key: key.to_owned().into(),
        mod_revision: revision,
        ..KeyValue::default()
    };
    let event = Event {
        r#type: 0,
        kv: Some(kv),
        prev_kv: None,
    };
    Published::new(Revision(revision), vec![event])
}

/// Takes everything out of a stream's queue: the revisions of events, and progress notifications.
fn drain(subscription: &mut Subscription) -> (Vec<i64>, Vec<i64>) {
    let mut events = Vec::new();
    let mut progress = Vec::new();
    while let Ok(message) = subscription.queue.try_recv() {
        match message {
            Message::Events(delivery) => {
                let response = WatchResponse::decode(delivery.events.whole()).unwrap();
                let revisions = response.events.iter();
                events.extend(revisions.map(|event| event.kv.as_ref().unwrap().mod_revision));
            }
            Message::Progress { revision, .. } => progress.push(revision.0),
        }
    }
    (events, progress)
}

#[test]
fn a_synced_watcher_is_given_matching_events_and_then_progress() {
    let hub = WatchHub::new(Revision(5));
    let mut stream = hub.subscribe();
    hub.watch(stream.id, 0, interest(), Revision::NONE);
    hub.publish(vec![
        published(6, "a/x"),
        published(7, "b/x"),
        published(8, "a/y"),
    ]);
    hub.progress(stream.id, None);
    assert_eq!(drain(&mut stream), (vec![6, 8], vec![8]));
    hub.unwatch(stream.id, 0);
    hub.publish(vec![published(9, "a/x")]);
    assert_eq!(drain(&mut stream), (vec![], vec![]));
}

#[test]
fn a_watcher_of_the_future_hears_nothing_before_its_revision() {
    let hub = WatchHub::new(Revision(5));
    let mut stream = hub.subscribe();
    hub.watch(stream.id, 0, interest(), Revision(8));
    hub.publish(vec![published(6, "a/x"), published(7, "a/x")]);
    hub.progress(stream.id, None);
    assert_eq!(drain(&mut stream), (vec![], vec![]));
    hub.publish(vec![published(8, "a/x")]);
    hub.progress(stream.id, None);
    assert_eq!(drain(&mut stream), (vec![8], vec![8]));
}

#[test]
fn a_watcher_with_a_full_queue_is_caught_up_only_after_what_is_queued() {
    let hub = WatchHub::new(Revision(1));
    let mut stream = hub.subscribe();
    hub.watch(stream.id, 0, interest(), Revision::NONE);
    let queued = STREAM_QUEUE as i64;
    for revision in 2..queued + 12 {
        hub.publish(vec![published(revision, "a/x")]);
    }
    // No progress is reported while a watcher is behind.
    hub.progress(stream.id, None);
    assert!(matches!(hub.catch_up(stream.id, -1, 0), Behind::AfterQueue));
    assert_eq!(drain(&mut stream), ((2..queued + 2).collect(), vec![]));
    let Behind::Now(work) = hub.catch_up(stream.id, -1, STREAM_QUEUE as u64) else {
        panic!("the watcher is behind");
    };
    assert_eq!((work.from.0, work.to.0), (queued + 2, queued + 11));
    let Missed::Recent(page) = work.missed else {
        panic!("the events are in the ring buffer");
    };
    assert_eq!((page.events.len(), page.next_revision.0), (10, queued + 12));
    hub.caught_up(stream.id, 0, page.next_revision);
    assert!(matches!(
        hub.catch_up(stream.id, -1, STREAM_QUEUE as u64),
        Behind::Nobody
    ));
    hub.publish(vec![published(queued + 12, "a/x")]);
    hub.progress(stream.id, None);
    assert_eq!(drain(&mut stream), (vec![queued + 12], vec![queued + 12]));
}

#[test]
fn a_few_large_events_fill_a_queue_too() {
    let hub = WatchHub::new(Revision(1));
    let mut stream = hub.subscribe();
    hub.watch(stream.id, 0, interest(), Revision::NONE);
    let key = format!("a/{}", "x".repeat(STREAM_QUEUE_BYTES / 2));
    let mut publish = |revisions: std::ops::Range<i64>| {
        revisions.for_each(|revision| hub.publish(vec![published(revision, &key)]));
        drain(&mut stream).0
    };
    assert_eq!(publish(2..4), [2, 3]);
    assert_eq!(publish(4..9), [4, 5]);
    assert_eq!(hub.sizes().behind, 1);
}

#[test]
fn a_large_revision_sends_only_the_watchers_of_its_keys_to_the_disk() {
    let hub = WatchHub::new(Revision(1));
    let stream = hub.subscribe();
    hub.watch(stream.id, 0, interest(), Revision::NONE);
    hub.jump(Revision(2), &KeyRange::new("a0".into(), "z".into()));
    assert_eq!(hub.sizes().behind, 0);
    hub.jump(Revision(3), &KeyRange::new("a".into(), "a/x".into()));
    let Behind::Now(work) = hub.catch_up(stream.id, -1, 0) else {
        panic!("the watcher is behind");
    };
    assert_eq!((work.from.0, work.to.0), (3, 3));
}

#[test]
fn a_snapshot_sends_synced_watchers_to_the_disk() {
    let hub = WatchHub::new(Revision(1));
    let mut stream = hub.subscribe();
    hub.watch(stream.id, 0, interest(), Revision::NONE);
    hub.jump(Revision(20), &KeyRange::everything());
    hub.progress(stream.id, None);
    assert_eq!(drain(&mut stream), (vec![], vec![]));
    let Behind::Now(work) = hub.catch_up(stream.id, -1, 0) else {
        panic!("the watcher is behind");
    };
    assert_eq!((work.from.0, work.to.0), (2, 20));
    let Missed::OnDisk(spans) = work.missed else {
        panic!("the events of a snapshot are only on disk");
    };
    assert_eq!(spans.revisions, [Revision(2)..=Revision(20)]);
    assert_eq!(spans.next, Revision(21));
}

#[test]
fn progress_that_is_requested_during_a_catch_up_never_speaks_for_the_watcher_that_is_behind() {
    let hub = WatchHub::new(Revision(20));
    let mut stream = hub.subscribe();
    let synced = 0;
    let behind = 1;
    hub.watch(stream.id, synced, interest(), Revision::NONE);
    hub.watch(stream.id, behind, interest(), Revision(2));
    // The second page ends at revision 20, but revision 21 is published while it is read.
    for (next, newest) in [(10, None), (21, Some(published(21, "b/x")))] {
        assert!(matches!(hub.catch_up(stream.id, -1, 0), Behind::Now(_)));
        if let Some(newest) = newest {
            hub.publish(vec![newest]);
        }
        hub.caught_up(stream.id, behind, Revision(next));
        hub.progress(stream.id, None);
        hub.progress(stream.id, Some(behind));
        assert_eq!(drain(&mut stream), (vec![], vec![]), "before revision {next}");
    }
    hub.progress(stream.id, Some(synced));
    assert_eq!(drain(&mut stream), (vec![], vec![21]));
    hub.caught_up(stream.id, behind, Revision(22));
    hub.progress(stream.id, None);
    assert_eq!(drain(&mut stream), (vec![], vec![21]));
}

#[test]
fn more_equal_watchers_than_a_queue_has_places_stay_synced() {
    let hub = WatchHub::new(Revision(1));
    let mut stream = hub.subscribe();
    let watch_ids: Vec<_> = (0..2 * STREAM_QUEUE as i64).collect();
    for watch_id in &watch_ids {
        hub.watch(stream.id, *watch_id, interest(), Revision::NONE);
    }
    hub.publish(vec![published(2, "a/x")]);
    assert_eq!(hub.sizes().behind, 0);
    let message = stream.queue.try_recv().unwrap();
    std::assert_matches!(message, Message::Events(delivery) if delivery.watch_ids == watch_ids);
}
