use super::reflector::{BATCH_EVENTS, BATCH_TIMEOUT, LARGE_STORE};
use super::{Degraded, Delivery, Informer, ListParams};
use bytes::Bytes;
use futures::stream::{self, StreamExt as _};
use http::{Request, Response};
use http_body_util::{BodyExt as _, StreamBody};
use hyper::body::Frame;
use k8s_openapi::api::core::v1::ConfigMap;
use kube::client::Body;
use parking_lot::Mutex;
use serde_json::{Value, json};
use std::sync::Arc;
use std::time::Duration;
use support::{Env, Random};
use tokio::time::sleep;

/// A server whose ordinary watches show nothing.
#[derive(Default)]
struct Script {
    revision: u64,
    items: Vec<Value>,
    /// What a watch that asks for a bookmark gets. `None` for a server that doesn't know the header.
    catch_up: Option<Vec<Value>>,
    /// What a watch that asks for deltas gets.
    deltas: Vec<Value>,
    rejects_lists: bool,
    rejects_watches: bool,
    /// The number of lists without a limit.
    lists: usize,
}

impl Script {
    fn respond(&mut self, request: &Request<Body>) -> (http::response::Builder, Vec<Value>, bool) {
        assert_eq!(request.headers()["trireme-omit"], "managedFields");
        let query = request.uri().query().unwrap_or_default();
        let response = Response::builder();
        let is_watch = query.contains("watch=true");
        self.lists += usize::from(!is_watch && !query.contains("limit=1"));
        if (is_watch && self.rejects_watches) || (!is_watch && self.rejects_lists) {
            return (response.status(403), Vec::new(), false);
        }
        if !is_watch {
            let list =
                json!({"metadata": {"resourceVersion": self.revision.to_string()}, "items": self.items});
            return (response, vec![list], false);
        }
        if request.headers().contains_key("trireme-deltas") {
            return (response, self.deltas.clone(), true);
        }
        match (request.headers().get("trireme-bookmark"), &self.catch_up) {
            (Some(value), Some(events)) => (response.header("trireme-bookmark", value), events.clone(), true),
            _ => (response, Vec::new(), true),
        }
    }
}

fn map(name: &str, revision: u64) -> Value {
    json!({"metadata": {"name": name, "resourceVersion": revision.to_string()}})
}

fn event(kind: &str, name: &str, revision: u64) -> Value {
    json!({"type": kind, "object": map(name, revision)})
}

/// Starts an informer on a server that has the objects `a` and `b` at revision 2.
fn start(trim: impl Fn(&mut ConfigMap) + Send + Sync + 'static) -> (Informer<ConfigMap>, Arc<Mutex<Script>>) {
    let (api, env, script) = serve();
    (Informer::all_with(api, &env, trim), script)
}

fn serve() -> (kube::Api<ConfigMap>, Env, Arc<Mutex<Script>>) {
    let script = Arc::new(Mutex::new(Script {
        revision: 2,
        items: vec![map("a", 1), map("b", 2)],
        ..Script::default()
    }));
    let served = Arc::clone(&script);
    let service = tower::service_fn(move |request: Request<Body>| {
        let (response, lines, stays_open) = served.lock().respond(&request);
        // A string is sent as it is.
        let frames = stream::iter(lines)
            .map(|line: Value| line.as_str().map_or_else(|| line.to_string(), str::to_owned))
            .map(|line| Ok::<_, !>(Frame::data(Bytes::from(format!("{line}\n")))));
        let frames = frames.chain(stream::pending().take(usize::from(stays_open)));
        std::future::ready(response.body(StreamBody::new(frames).boxed_unsync()))
    });
    let env = Env {
        random: Random::seeded(1),
        ..Env::production()
    };
    let api = kube::Api::all(kube::Client::new(service, "default"));
    (api, env, script)
}

fn names(informer: &Informer<ConfigMap>) -> Vec<String> {
    let maps = informer.store().list().into_iter();
    maps.filter_map(|map| map.metadata.name.clone()).collect()
}

#[tokio::test(start_paused = true)]
async fn a_refresh_lists_only_if_no_watch_reaches_the_current_revision() {
    let changes = [event("ADDED", "c", 3), event("DELETED", "a", 4)];
    let early_bookmark = event("BOOKMARK", "", 2);
    let complete = [
        &[early_bookmark.clone()][..],
        &changes,
        &[event("BOOKMARK", "", 9)],
    ]
    .concat();
    let expired = json!({"type": "ERROR", "object": {"code": 410}});
    for (catch_up, lists) in [
        (Some(complete), 1),
        (Some(vec![early_bookmark]), 2),
        (Some(vec![expired]), 2),
        (None, 2),
    ] {
        let (informer, script) = start(|_| {});
        informer.synced().await;
        let unchanged = informer.store().get("b").unwrap();
        informer.refreshed().await;
        assert_eq!(script.lock().lists, 1, "nothing has changed");
        {
            let mut script = script.lock();
            (script.revision, script.catch_up) = (9, catch_up);
            script.items = vec![map("b", 2), map("c", 3)];
        }
        informer.refreshed().await;
        assert_eq!(names(&informer), ["b", "c"]);
        assert_eq!(script.lock().lists, lists);
        assert!(Arc::ptr_eq(&unchanged, &informer.store().get("b").unwrap()));
    }
}

#[tokio::test(start_paused = true)]
async fn a_refresh_lists_after_the_store_has_gone_back() {
    let (informer, script) = start(|_| {});
    informer.synced().await;
    {
        let mut script = script.lock();
        (script.revision, script.items) = (1, vec![map("a", 1)]);
    }
    informer.refreshed().await;
    assert_eq!(names(&informer), ["a"]);
}

/// Without a backoff, informers that lack permissions would flood the server with rejected lists.
#[tokio::test(start_paused = true)]
async fn lists_that_are_rejected_are_asked_for_less_and_less_often() {
    let (_informer, script) = start(|_| {});
    script.lock().rejects_lists = true;
    sleep(Duration::from_secs(60)).await;
    let lists = script.lock().lists;
    assert!((20..70).contains(&lists), "{lists} lists in a minute");
}

#[tokio::test(start_paused = true)]
async fn an_informer_lists_again_after_a_panic() {
    let has_panicked = Mutex::new(false);
    let (informer, _script) = start(move |_| {
        let has_panicked = std::mem::replace(&mut *has_panicked.lock(), true);
        assert!(has_panicked, "the first list panics");
    });
    assert_eq!(
        informer.degraded(),
        Some(Degraded::NotListed("configmaps".to_owned()))
    );
    sleep(Duration::from_secs(5)).await;
    assert_eq!((informer.degraded(), informer.store().len()), (None, 2));
}

#[tokio::test(start_paused = true)]
async fn a_watch_is_degraded_only_while_it_keeps_failing() {
    let (informer, script) = start(|_| {});
    let failing = Degraded::NotWatching("configmaps".to_owned());
    for (rejects, seconds, expected) in [(true, 5, None), (true, 20, Some(failing)), (false, 20, None)] {
        script.lock().rejects_watches = rejects;
        sleep(Duration::from_secs(seconds)).await;
        assert_eq!(informer.degraded(), expected);
    }
}

#[tokio::test(start_paused = true)]
async fn a_delta_that_does_not_fit_causes_one_list_and_no_further_deltas() {
    let delta = |from: u64, to: u64| {
        let [from, to] = [from, to].map(|revision| map("a", revision).to_string());
        let delta = delta::Delta::between("a".to_owned(), delta::members(&from), delta::members(&to));
        json!({"type": "DELTA", "object": delta})
    };
    let misfit = json!({"type": "DELTA", "object": {"key": "a", "crc32c": 0, "parts": [[0, 5]]}});
    for (deltas, lists, revision) in [(vec![delta(1, 3), delta(3, 4)], 1, "4"), (vec![misfit], 2, "1")] {
        let (api, env, script) = serve();
        script.lock().deltas = deltas;
        let delivery = Delivery {
            has_deltas: true,
            ..Delivery::default()
        };
        let informer = Informer::with_delivery(api, ListParams::default(), delivery, &env, |map| map);
        sleep(Duration::from_secs(60)).await;
        let stored = informer.store().get("a").unwrap();
        assert_eq!(stored.metadata.resource_version.as_deref(), Some(revision));
        assert_eq!(script.lock().lists, lists);
    }
}

#[tokio::test(start_paused = true)]
async fn an_event_may_have_further_members_and_any_order() {
    let (informer, script) = start(|_| {});
    informer.synced().await;
    let lines = [
        format!(r#"{{"type":"ADDED","object":{}}}"#, map("c", 3)),
        format!(r#"{{"type":"ADDED","object":{},"more":{{}}}}"#, map("d", 4)),
        format!(r#"{{"object":{},"type":"ADDED"}}"#, map("e", 5)),
    ];
    script.lock().revision = 5;
    script.lock().catch_up = Some(lines.map(Value::String).to_vec());
    informer.refreshed().await;
    assert_eq!(names(&informer), ["a", "b", "c", "d", "e"]);
}

#[tokio::test(start_paused = true)]
async fn a_store_knows_its_unreadable_objects() {
    let (informer, script) = start(|_| {});
    script.lock().items[1]["data"] = json!(7);
    informer.synced().await;
    let unreadable = ["a", "b", "c"].map(|key| informer.store().is_unreadable(key));
    assert_eq!(unreadable, [false, true, false]);
}

/// Starts a standby that lists `listed` objects, and whose watch adds `added` more at once.
fn standby(listed: usize, added: usize) -> (Informer<ConfigMap>, Arc<Mutex<Script>>) {
    let (api, env, script) = serve();
    script.lock().items = (0..listed).map(|number| map(&number.to_string(), 1)).collect();
    let events = (3_u64..)
        .take(added)
        .map(|at| event("ADDED", &format!("new-{at}"), at));
    script.lock().deltas = events.collect();
    let delivery = Delivery {
        has_deltas: true,
        ..Delivery::default()
    };
    let informer = Informer::with_delivery(api, ListParams::default(), delivery, &env, |map| map);
    informer.stand_by();
    (informer, script)
}

#[tokio::test(start_paused = true)]
async fn a_standby_holds_back_only_an_incomplete_batch_of_a_large_store() {
    for (listed, added, early) in [
        (2, 3, 3),
        (LARGE_STORE, 3, 0),
        (LARGE_STORE, BATCH_EVENTS + 1, BATCH_EVENTS),
    ] {
        let (informer, _script) = standby(listed, added);
        sleep(BATCH_TIMEOUT / 2).await;
        assert_eq!(informer.store().len(), listed + early);
        sleep(BATCH_TIMEOUT).await;
        assert_eq!(informer.store().len(), listed + added);
    }
}

#[tokio::test(start_paused = true)]
async fn a_refresh_neither_loses_nor_awaits_a_batch_and_ends_the_standby() {
    let (informer, script) = standby(LARGE_STORE, 1);
    sleep(BATCH_TIMEOUT / 10).await;
    {
        let mut script = script.lock();
        let held = std::mem::replace(&mut script.deltas, vec![event("ADDED", "later", 4)]);
        (script.revision, script.catch_up) = (3, Some(held));
    }
    tokio::time::timeout(BATCH_TIMEOUT / 10, informer.refreshed())
        .await
        .unwrap();
    assert!(informer.store().get("new-3").is_some());
    sleep(BATCH_TIMEOUT / 10).await;
    assert!(informer.store().get("later").is_some());
    assert_eq!(script.lock().lists, 1);
}

#[test]
fn a_subscriber_gets_the_successor_of_a_deleted_object() {
    let [first, second] = [1, 2].map(|at| serde_json::from_value::<ConfigMap>(map("a", at)).unwrap());
    let writer = super::Writer::<ConfigMap>::default();
    writer.apply(first.clone());
    let mut changes = writer.store().subscribe();
    writer.delete(&first);
    writer.apply(second.clone());
    assert_eq!(changes.try_recv().unwrap().new.as_deref(), Some(&second));
    writer.apply(first.clone());
    writer.delete(&first);
    let change = changes.try_recv().unwrap();
    assert_eq!(
        (change.old.as_deref(), change.new.as_deref()),
        (Some(&second), None)
    );
}

#[tokio::test(start_paused = true)]
async fn a_subscriber_can_tell_a_delete_event_from_a_gap_in_a_list() {
    let modified = event("MODIFIED", "a", 3);
    let deleted = event("DELETED", "a", 4);
    let added = event("ADDED", "a", 5);
    let bookmark = event("BOOKMARK", "", 9);
    for (catch_up, exists, expected) in [
        (None, false, false),
        (Some(vec![modified.clone(), bookmark.clone()]), true, false),
        (
            Some(vec![modified, deleted.clone(), bookmark.clone()]),
            false,
            true,
        ),
        (Some(vec![deleted, added, bookmark]), true, true),
    ] {
        let (informer, script) = start(|_| {});
        informer.synced().await;
        let mut changes = informer.subscribe();
        while changes.try_recv().is_some() {}
        {
            let mut script = script.lock();
            (script.revision, script.catch_up) = (9, catch_up);
            script.items = vec![map("b", 2)];
        }
        informer.refreshed().await;
        let (change, had_delete_event) = changes.try_recv_with_delete_event().unwrap();
        assert_eq!((change.new.is_some(), had_delete_event), (exists, expected));
    }
}
