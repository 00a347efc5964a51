use super::{
    Accounting, Accounts, CacheError, Cost, Ledger, Objects, Start, Update, WATCHER_QUEUE, WatchCache,
};
use crate::cache::history::MAX_BYTES;
use crate::cache::{Change, Decoding, Entry, Filter, Form, stored_bytes};
use crate::ledger::Extent;
use apiserver_core::field_selector::FieldRule;
use jsontree::{Value, json};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use std::time::Duration;

fn entry(name: &str, tier: &str, revision: i64) -> Entry {
    let decoding = Decoding::new(FieldRule::built_in("", "configmaps", true), None);
    let object = json!({"kind": "ConfigMap", "apiVersion": "v1",
            "metadata": {"name": name, "namespace": "ns", "labels": {"tier": tier}}});
    Entry::decode(
        format!("ns/{name}"),
        &stored_bytes(&object),
        revision,
        &decoding,
        None,
    )
    .expect("an object")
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
    let cache = WatchCache::new("/registry/configmaps/".to_owned(), Accounting::default());
    cache.fill(Objects::default(), BTreeMap::new(), 10);
    cache
}

#[tokio::test]
async fn a_reader_does_not_wait_for_a_cache_that_is_stopped() {
    let cache = filled();
    let waiting = cache.wait_until(11, Duration::from_secs(60));
    let (waited, ()) = tokio::join!(biased; waiting, async { cache.close() });
    std::assert_matches!(waited, Err(CacheError::NotReady));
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
    std::assert_matches!(
        lost.map(|_| ()),
        Err(CacheError::TooOld {
            wanted: 9,
            oldest: 10
        })
    );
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
        let mut seen = BTreeMap::new();
        let mut start = String::new();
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
    std::assert_matches!(
        cache.page(&Filter::default(), "", 7, 9).err(),
        Some(CacheError::TooOld { .. })
    );
    std::assert_matches!(
        cache.page(&Filter::default(), "", 7, 999).err(),
        Some(CacheError::Behind { .. })
    );
}

/// Waits for revision 11 while a store member responds to each progress request at once. The member stays at
/// revision 10 for the simulated time `lag`. Returns the result and the number of requests.
async fn wait_for_lagging_member(lag: Duration, within: Duration) -> (Result<(), CacheError>, u32) {
    let cache = filled();
    let began = tokio::time::Instant::now();
    let mut waiting = std::pin::pin!(cache.wait_until(11, within));
    for requests in 0..1000 {
        tokio::select! {
            biased;
            result = &mut waiting => return (result, requests),
            () = cache.progress_wanted.notified() => cache.progress(if began.elapsed() < lag { 10 } else { 11 }),
        }
    }
    panic!("progress requests are repeated without a pause");
}

#[tokio::test(start_paused = true)]
async fn progress_requests_to_a_lagging_member_back_off() {
    let (result, requests) = wait_for_lagging_member(Duration::MAX, Duration::from_secs(3)).await;
    std::assert_matches!(result, Err(CacheError::Behind { .. }));
    // Kubernetes sends one every 100 ms.
    assert!((30..40).contains(&requests), "{requests}");
}

#[tokio::test(start_paused = true)]
async fn a_short_lag_does_not_cost_a_whole_progress_interval() {
    let (result, _) = wait_for_lagging_member(Duration::from_millis(5), Duration::from_millis(20)).await;
    assert!(result.is_ok());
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
    std::assert_matches!(
        late,
        Err(CacheError::Behind {
            wanted: 99,
            current: 12
        })
    );
}

#[tokio::test]
async fn the_history_of_large_objects_is_bounded_in_bytes() {
    let cache = filled();
    let large = Arc::new(entry("a", &"x".repeat(MAX_BYTES / 128), 11));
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

fn store(cache: &WatchCache, plural: &str, key: &str, object: &Value) {
    let decoding = Decoding::new(FieldRule::built_in("", plural, true), None);
    let revision = cache.revision() + 1;
    let entry =
        Entry::decode(key.to_owned(), &stored_bytes(object), revision, &decoding, None).expect("an object");
    cache.apply(
        vec![(key.to_owned(), revision, Update::Put(Arc::new(entry)))],
        revision,
    );
}

/// Stores a pod whose label `app` is its name.
fn put_pod(cache: &WatchCache, namespace: &str, name: &str, node: &str) {
    let pod = json!({"metadata": {"namespace": namespace, "name": name, "labels": {"app": name}},
        "spec": {"nodeName": node}});
    store(cache, "pods", &format!("{namespace}/{name}"), &pod);
}

/// Selects the pods of a node, and counts the pods that it is asked about.
fn on_node(node: &str, visits: &Arc<AtomicUsize>) -> Filter {
    let wanted = node.to_owned();
    let visits = Arc::clone(visits);
    Filter {
        node: Some(node.to_owned()),
        fields: Some(Arc::new(move |entry| {
            visits.fetch_add(1, Relaxed);
            entry.node() == Some(wanted.as_str())
        })),
        ..Filter::default()
    }
}

#[tokio::test]
async fn an_event_visits_only_the_watchers_that_it_concerns() {
    let cache = filled();
    let visits = Arc::new(AtomicUsize::new(0));
    let mut watches = Vec::new();
    for number in 0..500 {
        let name = format!("p{number}");
        let counter = Arc::clone(&visits);
        let by_name = Filter {
            name: Some(name.clone()),
            ..Filter::namespace("ns")
        };
        let by_label = Filter {
            label: Some(("app".to_owned(), name.clone())),
            labels: Some(Arc::new(move |labels| {
                counter.fetch_add(1, Relaxed);
                labels.get("app") == Some(&name)
            })),
            ..Filter::default()
        };
        let filters = [on_node(&format!("n{number}"), &visits), by_name, by_label];
        watches.push(filters.map(|filter| cache.subscribe(Start::Snapshot, filter).expect("a watch").queue));
    }
    put_pod(&cache, "ns", "p7", "n7");
    assert_eq!(visits.load(Relaxed), 2);
    put_pod(&cache, "ns", "p7", "n8");
    let mut seen = Vec::new();
    for (number, queues) in watches.iter_mut().enumerate() {
        for queue in queues {
            while let Ok((change, _)) = queue.try_recv() {
                seen.push(format!("{number} {}", change.name()));
            }
        }
    }
    let expected = [
        "7 ADDED",
        "7 DELETED",
        "7 ADDED",
        "7 MODIFIED",
        "7 ADDED",
        "7 MODIFIED",
        "8 ADDED",
    ];
    assert_eq!(seen, expected);
}

#[tokio::test]
async fn keys_with_the_same_hash_stay_apart() {
    let cache = filled();
    for name in ["an", "c0", "c0", "an"] {
        put_pod(&cache, "ns", name, "n");
    }
    assert_eq!(cache.len(), 2);
    assert_eq!(cache.get("ns/c0").expect("a pod").name, "c0");
}

#[tokio::test]
async fn lists_of_many_objects_are_exact_and_visit_only_their_node() {
    let cache = filled();
    let visits = Arc::new(AtomicUsize::new(0));
    let mut model = BTreeMap::new();
    for step in 0..6000 {
        let number = step * 7919 % 3000;
        let namespace = ["a", "a-b", "b"][number % 3];
        let name = format!("p{number}");
        let key = format!("{namespace}/{name}");
        let node = format!("n{}", step % 70);
        if step >= 3000 && (namespace == "a-b" || number % 5 == 0) {
            let revision = cache.revision() + 1;
            model.remove(&key);
            cache.apply(vec![(key, revision, Update::Delete)], revision);
        } else {
            put_pod(&cache, namespace, &name, &node);
            model.insert(key, node);
        }
    }
    assert_eq!(cache.len(), model.len());
    let keys = |entries: &[Arc<Entry>]| entries.iter().map(|entry| entry.key.clone()).collect::<Vec<_>>();
    for prefix in ["", "a/", "a-b/", "b/", "c/"] {
        let filter = prefix
            .strip_suffix('/')
            .map(Filter::namespace)
            .unwrap_or_default();
        for start in ["", "a/p2", "b/p1502", "z"] {
            let expected = model
                .keys()
                .filter(|key| key.starts_with(prefix) && key.as_str() >= start);
            let expected: Vec<_> = expected.cloned().collect();
            let page = cache.page(&filter, start, 600, 0).expect("a page");
            assert_eq!(
                keys(&page.entries),
                expected[..expected.len().min(600)],
                "{prefix} {start}"
            );
            assert_eq!(
                page.remaining,
                expected.len().saturating_sub(600),
                "{prefix} {start}"
            );
        }
    }
    let node_keys = model.iter().filter(|(_, node)| *node == "n3");
    let node_keys: Vec<_> = node_keys.map(|(key, _)| key.clone()).collect();
    assert_eq!(keys(&cache.list(&on_node("n3", &visits)).0), node_keys);
    assert_eq!(visits.load(Relaxed), node_keys.len());
}

#[tokio::test(start_paused = true)]
async fn a_quiet_node_or_object_resumes_after_the_history_has_moved_on() {
    let cache = filled();
    let visits = Arc::new(AtomicUsize::new(0));
    put_pod(&cache, "ns", "quiet", "quiet");
    put_pod(&cache, "ns", "missed", "missed");
    for _ in 0..1100 {
        put_pod(&cache, "ns", "busy", "busy");
    }
    tokio::time::advance(Duration::from_secs(100)).await;
    put_pod(&cache, "ns", "late", "quiet");
    let resume = |revision, filter| {
        let subscription = cache.subscribe(Start::After(revision), filter);
        subscription.ok().map(|subscription| subscription.initial.len())
    };
    let named = |name: &str| Filter {
        name: Some(name.to_owned()),
        ..Filter::namespace("ns")
    };
    assert_eq!(resume(11, Filter::default()), None);
    assert_eq!(resume(11, on_node("quiet", &visits)), Some(1));
    assert_eq!(resume(11, named("quiet")), Some(0));
    assert_eq!(resume(11, on_node("missed", &visits)), None);
    assert_eq!(resume(11, named("missed")), None);
    assert_eq!(resume(9, on_node("empty", &visits)), None);
}

#[tokio::test]
async fn a_watch_of_routes_skips_other_changes_of_a_node() {
    let cache = filled();
    let filter = Filter {
        is_reduced: true,
        ..Filter::default()
    };
    let mut watch = cache.subscribe(Start::Snapshot, filter.clone()).expect("a watch");
    for (phase, key) in [("a", "1"), ("b", "1"), ("b", "2")] {
        let annotations = json!({"trireme.io/wireguard-public-key": key, "other": phase});
        let node = json!({"metadata": {"name": "n", "annotations": annotations},
            "spec": {"podCIDRs": ["10.0.0.0/24"]}, "status": {"phase": phase}});
        store(&cache, "nodes", "n", &node);
    }
    assert_eq!(watch.queue.try_recv().expect("an event").0, Change::Added);
    let (change, event) = watch.queue.try_recv().expect("an event");
    let line = event.line(
        change,
        Form {
            is_reduced: true,
            ..Form::default()
        },
    );
    let metadata = json!({"name": "n", "resourceVersion": "13", "annotations": {"trireme.io/wireguard-public-key": "2"}});
    let object = json!({"metadata": metadata, "spec": {"podCIDRs": ["10.0.0.0/24"]}, "status": {}});
    assert_eq!(
        serde_json::from_slice::<Value>(&line).expect("JSON"),
        json!({"type": "MODIFIED", "object": object})
    );
    assert_eq!(
        cache
            .subscribe(Start::After(10), filter)
            .expect("a watch")
            .initial
            .len(),
        2
    );
}

#[tokio::test]
async fn a_refill_ends_the_watches_before_it_publishes_its_revision() {
    /// Reports the published revision when the watcher that owns it is dropped.
    struct Witness(tokio::sync::watch::Receiver<i64>, std::sync::mpsc::Sender<i64>);

    impl Drop for Witness {
        fn drop(&mut self) {
            let _ = self.1.send(*self.0.borrow());
        }
    }

    let cache = filled();
    let (report, reported) = std::sync::mpsc::channel();
    let witness = Witness(cache.revision.subscribe(), report);
    let filter = Filter {
        labels: Some(Arc::new(move |_| {
            let _owned = &witness;
            true
        })),
        ..Filter::default()
    };
    let watch = cache.subscribe(Start::Snapshot, filter).expect("a watch");
    assert!(reported.try_recv().is_err());
    cache.fill(Objects::default(), BTreeMap::new(), 20);
    assert!(watch.queue.is_closed());
    assert_eq!((reported.try_recv(), cache.revision()), (Ok(10), 20));
}

#[tokio::test]
async fn the_ledger_follows_lists_changes_and_the_end_of_a_cache() {
    let ledger = Arc::<Ledger>::default();
    let cache = WatchCache::new(
        "/registry/configmaps/".to_owned(),
        Accounting::new(&ledger, 1 << 30),
    );
    let listed = Arc::new(entry("a", "front", 5));
    let long = "x".repeat(5000);
    for _ in 0..2 {
        let mut objects = Objects::default();
        objects.insert(Arc::clone(&listed));
        cache.fill(objects, BTreeMap::new(), 10);
        assert_eq!(ledger.read(|all| all.cost("ns")), listed.cost);
    }
    put(&cache, "b", "front", 11);
    put(&cache, "b", &long, 12);
    cache.apply(vec![("ns/a".to_owned(), 13, Update::Delete)], 13);
    assert_eq!(ledger.read(Accounts::total), entry("b", &long, 12).cost);
    cache.close();
    assert_eq!(ledger.read(Accounts::total), Cost::default());
}

#[test]
fn a_write_and_the_cache_charge_for_small_items_but_not_for_text_that_looks_like_them() {
    let items = json!(vec![json!({}); 10_000]);
    for (data, managed, expected) in [
        (items.clone(), json!([]), 7_000_000..8_000_000),
        (items.to_string().into(), json!([]), 60_000..70_000),
        (Value::Null, items, 60_000..70_000),
    ] {
        let object = json!({"kind": "ControllerRevision", "apiVersion": "apps/v1", "data": data,
            "metadata": {"name": "a", "managedFields": managed}});
        let decoding = Decoding::new(FieldRule::built_in("apps", "controllerrevisions", true), None);
        let cached =
            || Entry::decode("a".to_owned(), &stored_bytes(&object), 1, &decoding, None).expect("an object");
        for cost in [
            cached().cost,
            cached().cost,
            Extent::measure(&object).cost("ControllerRevision"),
        ] {
            assert!(expected.contains(&cost.memory), "{cost:?}");
        }
    }
}

#[tokio::test]
async fn neither_the_history_nor_a_stalled_watch_keeps_many_large_versions() {
    let accounting = Accounting::new(&Arc::default(), 320 << 20);
    let cache = WatchCache::new("/registry/configmaps/".to_owned(), accounting);
    cache.fill(Objects::default(), BTreeMap::new(), 10);
    let watch = |after| cache.subscribe_client(Start::After(after), Filter::default());
    let [stalled, mut reading] = [10, 10].map(|after| watch(after).expect("a watch").queue);
    let large = Arc::new(entry("a", &"x".repeat(1 << 20), 11));
    for revision in 11..=200 {
        cache.apply(
            vec![("ns/a".to_owned(), revision, Update::Put(Arc::clone(&large)))],
            revision,
        );
        assert!(reading.try_recv().is_ok());
    }
    assert_eq!((stalled.len(), stalled.is_closed()), (63, true));
    assert!(watch(190).is_err() && watch(191).is_ok());
}
