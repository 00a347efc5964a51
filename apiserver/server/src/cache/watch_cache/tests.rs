use super::{CacheError, RING_BYTES, Start, Update, WATCHER_QUEUE, WatchCache};
use crate::cache::{Change, Decoding, Entry, Filter, stored_bytes};
use serde_json::json;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

fn entry(name: &str, tier: &str, revision: i64) -> Entry {
    let decoding = Decoding {
        fields: Arc::new(|_| BTreeMap::new()),
        crd: None,
    };
    let object = json!({"kind": "ConfigMap", "apiVersion": "v1",
            "metadata": {"name": name, "namespace": "ns", "labels": {"tier": tier}}});
    Entry::decode(format!("ns/{name}"), &stored_bytes(&object), revision, &decoding).expect("an object")
}

fn put(cache: &WatchCache, name: &str, tier: &str, revision: i64) {
    let change = (
        format!("ns/{name}"),
        revision,
        Update::Put(Arc::new(entry(name, tier, revision))),
    );
    cache.apply(vec![change], revision);
}

fn front() -> Filter {
    Filter {
        labels: Some(Arc::new(|labels| {
            labels.get("tier").is_some_and(|tier| tier == "front")
        })),
        ..Filter::default()
    }
}

fn filled() -> WatchCache {
    let cache = WatchCache::new("/registry/configmaps/".to_owned());
    cache.fill(BTreeMap::new(), BTreeMap::new(), 10);
    cache
}

#[tokio::test]
async fn objects_enter_and_leave_a_selection() {
    let cache = filled();
    put(&cache, "a", "front", 11);
    let mut watch = cache.subscribe(Start::Snapshot, front()).expect("a watch");
    assert_eq!(watch.initial.len(), 1);
    put(&cache, "a", "back", 12);
    put(&cache, "b", "back", 13);
    put(&cache, "b", "front", 14);
    put(&cache, "b", "front", 15);
    cache.apply(vec![("ns/b".to_owned(), 16, Update::Delete)], 16);
    let mut seen = Vec::new();
    while let Ok((change, event)) = watch.queue.try_recv() {
        seen.push((change, event.revision));
    }
    let expected = [
        (Change::Deleted, 12),
        (Change::Added, 14),
        (Change::Modified, 15),
        (Change::Deleted, 16),
    ];
    assert_eq!(seen, expected);
    let resumed = cache.subscribe(Start::After(13), front()).expect("a watch");
    assert_eq!(resumed.initial.len(), 3);
    let lost = cache.subscribe(Start::After(9), front());
    assert!(matches!(
        lost.map(|_| ()),
        Err(CacheError::TooOld {
            wanted: 9,
            oldest: 10
        })
    ));
}

#[tokio::test]
async fn a_watcher_that_does_not_keep_up_is_let_go_and_the_others_stay() {
    let cache = filled();
    let mut slow = cache
        .subscribe(Start::Snapshot, Filter::default())
        .expect("a watch");
    let mut quick = cache
        .subscribe(Start::Snapshot, Filter::default())
        .expect("a watch");
    let count = i64::try_from(WATCHER_QUEUE).expect("small") + 10;
    for revision in 11..11 + count {
        put(&cache, "a", "front", revision);
        assert_eq!(quick.queue.try_recv().expect("an event").1.revision, revision);
    }
    let mut received = 0;
    while slow.queue.recv().await.is_some() {
        received += 1;
    }
    assert_eq!(received, WATCHER_QUEUE);
}

/// Compares the cache with a naive model: a copy of all keys and revisions after each change.
#[tokio::test]
async fn pages_show_the_state_of_their_first_page() {
    let cache = filled();
    let random = support::Random::seeded(7);
    let mut states: Vec<BTreeMap<String, i64>> = vec![BTreeMap::new()];
    for revision in 11..200 {
        let mut byte = [0; 2];
        random.fill(&mut byte);
        let name = format!("{:02}", byte[0] % 40);
        let mut state = states.last().cloned().expect("one at least");
        if byte[1] % 3 == 0 {
            cache.apply(vec![(format!("ns/{name}"), revision, Update::Delete)], revision);
            state.remove(&name);
        } else {
            put(&cache, &name, "front", revision);
            state.insert(name, revision);
        }
        states.push(state);
    }
    for (state, at) in states.iter().zip(10..) {
        let (mut seen, mut start) = (BTreeMap::new(), String::new());
        loop {
            let page = cache.page(&Filter::default(), &start, 7, at).expect("history");
            seen.extend(
                page.entries
                    .iter()
                    .map(|entry| (entry.name.clone(), entry.revision)),
            );
            assert_eq!(page.remaining, state.len() - seen.len(), "revision {at}");
            match page.entries.last() {
                Some(last) if page.remaining > 0 => start = format!("{}\0", last.key),
                _ => break,
            }
        }
        assert_eq!(seen, *state, "revision {at}");
    }
    assert!(matches!(
        cache.page(&Filter::default(), "", 7, 9),
        Err(CacheError::TooOld { .. })
    ));
    assert!(matches!(
        cache.page(&Filter::default(), "", 7, 999),
        Err(CacheError::Behind { .. })
    ));
}

#[tokio::test]
async fn a_reader_waits_for_its_revision_and_not_for_ever() {
    let cache = Arc::new(filled());
    let waiting = Arc::clone(&cache);
    let waiter = tokio::spawn(async move { waiting.wait_until(12, Duration::from_secs(3)).await });
    tokio::task::yield_now().await;
    cache.progress(12);
    assert!(waiter.await.expect("no panic").is_ok());
    let late = cache.wait_until(99, Duration::from_millis(20)).await;
    assert!(matches!(
        late,
        Err(CacheError::Behind {
            wanted: 99,
            current: 12
        })
    ));
}

#[tokio::test]
async fn the_history_of_large_objects_is_bounded_in_bytes() {
    let cache = filled();
    let large = Arc::new(entry("a", &"x".repeat(RING_BYTES / 128), 11));
    for revision in 11..=200 {
        cache.apply(
            vec![("ns/a".to_owned(), revision, Update::Put(Arc::clone(&large)))],
            revision,
        );
    }
    assert!(cache.subscribe(Start::After(50), Filter::default()).is_err());
    assert_eq!(
        cache
            .subscribe(Start::After(100), Filter::default())
            .expect("history")
            .initial
            .len(),
        100
    );
}
