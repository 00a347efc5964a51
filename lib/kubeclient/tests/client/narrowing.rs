//! An informer whose namespaces change, in simulated time. The server ignores `Trireme-Namespaces`.

use k8s_openapi::api::core::v1::ConfigMap;
use kube::client::Body;
use kube::{Api, Client, ResourceExt as _};
use kubeclient::{Namespaces, NarrowInformer};
use parking_lot::Mutex;
use serde_json::json;
use std::sync::Arc;
use std::time::Duration;
use test_api::{Faults, Process, World};
use tokio::time::sleep;

const NAMES: [&str; 4] = ["a", "b", "c", "d"];
/// Longer than every delay and backoff.
const SETTLE: Duration = Duration::from_secs(60);

fn only(names: &[&str]) -> Namespaces {
    Namespaces::Only(names.iter().map(ToString::to_string).collect())
}

fn create_namespaces(world: &World) {
    for name in NAMES {
        world.api.put("namespaces", "", name, json!({}));
    }
}

#[test]
fn a_namespace_is_unknown_until_it_is_listed_and_holds_up_no_other() {
    World::run(1, &[], None, |world| async move {
        create_namespaces(&world);
        world.api.put("configmaps", "b", "m", json!({}));
        let inner = Process::new(&world, "agent", Faults::NONE).client();
        let header = Arc::new(Mutex::new(None::<http::HeaderValue>));
        let last = Arc::clone(&header);
        let service = tower::service_fn(move |request: http::Request<Body>| {
            let inner = inner.clone();
            let uri = request.uri().to_string();
            if uri.contains("watch=true") {
                *last.lock() = request.headers().get("trireme-namespaces").cloned();
            }
            async move {
                if uri.contains("metadata.namespace") {
                    sleep(SETTLE * 3 / 2).await;
                }
                inner.send(request).await
            }
        });
        let api: Api<ConfigMap> = Api::all(Client::new(service, "default"));
        let informer = NarrowInformer::new(api, &world.env());
        let counts = || ["a", "b"].map(|name| informer.list_namespace(name).map(|all| all.len()));
        assert_eq!(counts(), [None, None]);
        informer.store().synced().await;
        assert_eq!(counts(), [Some(0), Some(1)]);

        informer.want(only(&["a"]));
        sleep(SETTLE).await;
        assert!(informer.store().is_empty() && !informer.is_cluster_empty());

        informer.want_also("b");
        // The policy gate asks for a refresh when a namespace is late.
        let _pending = tokio::time::timeout(SETTLE / 100, informer.refreshed()).await;
        for name in NAMES {
            world.api.put("configmaps", name, "n", json!({}));
        }
        sleep(SETTLE).await;
        assert_eq!(counts(), [Some(1), None]);
        assert!(!informer.add_fresh("b").await, "its list is older");
        sleep(SETTLE).await;
        assert_eq!(counts(), [Some(1), Some(2)]);
        assert_eq!(informer.store().len(), 3);
        assert_eq!(*header.lock(), Some(http::HeaderValue::from_static("a,b")));

        assert!(!informer.add_fresh("a").await, "its watch may be late");
        assert!(informer.add_fresh("c").await);
        assert_eq!(informer.list_namespace("c").map(|all| all.len()), Some(1));
    });
}

#[test]
fn a_namespace_misses_no_change_and_never_goes_back_while_others_come_and_go() {
    for seed in 0..20 {
        World::run(seed, &[], None, |world| async move {
            create_namespaces(&world);
            let faults = Faults {
                latency: Duration::from_millis(40),
                lost_responses: 50,
                slow: 2,
                stall: Duration::from_millis(200),
                gone: 100,
                ..Faults::NONE
            };
            let api: Api<ConfigMap> = Api::all(Process::new(&world, "agent", faults).client());
            let informer = NarrowInformer::new(api, &world.env());
            let mut newest = [0_u64; 4];
            for round in 0..10 {
                let wanted: Vec<_> = NAMES.into_iter().filter(|_| world.chance(2)).collect();
                informer.want(only(&wanted));
                for step in 0..10 {
                    for name in NAMES {
                        let key = format!("m{round}-{step}");
                        world.api.put("configmaps", name, &key, json!({}));
                        world
                            .api
                            .put("configmaps", name, "last", json!({"data": {"key": key}}));
                    }
                    sleep(Duration::from_millis(10)).await;
                }
                for _ in 0..100 {
                    for (name, newest) in NAMES.iter().zip(&mut newest) {
                        if let Some(map) = informer.store().get(&format!("{name}/last")) {
                            let version = map.resource_version().expect("a version");
                            let version: u64 = version.parse().expect("a number");
                            assert!(version >= *newest, "seed {seed}");
                            *newest = version;
                        }
                    }
                    sleep(Duration::from_millis(10)).await;
                }
                sleep(SETTLE).await;
                let each = (round + 1) * 10 + 1;
                assert_eq!(informer.store().len(), wanted.len() * each, "seed {seed}");
            }
        });
    }
}
