//! Many pods at once: they share the writes of their status and endpoints, and unscheduled ones
//! are created slowly.

use super::scene::{Scene, require, running, text};
use serde_json::json;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::SeqCst};
use std::time::Duration;
use test_api::{Api, Faults, World};
use tokio::time::{sleep, timeout};

const SETS: usize = 10;
const REPLICAS: usize = 30;

fn create_application(world: &World, name: &str) {
    let metadata = json!({"name": name, "namespace": "default"});
    let labels = json!({"app": name});
    let ports = json!([{"name": "http", "containerPort": 8080, "protocol": "TCP"}]);
    let template = json!({"metadata": {"labels": labels},
        "spec": {"containers": [{"name": "c", "image": "v1", "ports": ports}]}});
    let spec = json!({"replicas": REPLICAS, "selector": {"matchLabels": labels}, "template": template});
    world
        .api
        .create("replicasets", json!({"metadata": metadata, "spec": spec}));
    let spec = json!({"selector": labels, "clusterIP": "10.96.0.1",
        "ports": [{"port": 80, "targetPort": "http", "protocol": "TCP"}]});
    world
        .api
        .create("services", json!({"metadata": metadata, "spec": spec}));
}

#[test]
fn pods_that_start_together_cause_few_writes() {
    World::run(0, &[], None, |world| async move {
        let writes = Arc::new(AtomicUsize::new(0));
        let counted = Arc::clone(&writes);
        world.api.add_invariant(move |write| {
            if write.key.plural == "replicasets" || write.key.plural == "endpoints" {
                counted.fetch_add(1, SeqCst);
            }
            Ok(())
        });
        for number in 0..SETS {
            create_application(&world, &format!("app-{number}"));
        }
        let scene = Scene::start_with(&world, &["replicaset-controller", "endpoints-controller"], |_| {
            Faults::NONE
        });
        let created = async {
            while world.api.list("pods").len() < SETS * REPLICAS {
                sleep(Duration::from_millis(50)).await;
            }
        };
        timeout(Duration::from_secs(60), created).await.unwrap();
        writes.store(0, SeqCst);
        // Each set gets a ready pod every 30 ms, which is time enough for a write.
        let pods = world.api.list("pods");
        for replica in 0..REPLICAS {
            for pod in pods.iter().skip(replica).step_by(REPLICAS) {
                world
                    .api
                    .change("pods", "default", text(&pod["metadata"]["name"]), running(&world));
            }
            sleep(Duration::from_millis(30)).await;
        }
        scene
            .heals(|api| {
                (0..SETS).try_for_each(|number| {
                    let name = format!("app-{number}");
                    let set = api.get("replicasets", "default", &name).ok_or("no ReplicaSet")?;
                    let endpoints = api.get("endpoints", "default", &name).ok_or("no Endpoints")?;
                    let listed = endpoints["subsets"][0]["addresses"]
                        .as_array()
                        .map_or(0, Vec::len);
                    require(
                        set["status"]["readyReplicas"] == REPLICAS && listed == REPLICAS,
                        || format!("{name} isn't complete"),
                    )
                })
            })
            .await;
        let writes = writes.load(SeqCst);
        assert!(writes <= 2 * SETS * 5, "{writes}");
    });
}

#[test]
fn a_million_replicas_grow_slowly_and_hold_up_nobody_else() {
    World::run(0, &[], None, |mut world| async move {
        world.api = Api::with_events(&world.env());
        let api = &world.api;
        let create = |plural, namespace: &str, mut spec: serde_json::Value| {
            let labels = json!({"app": plural});
            spec["selector"] = json!({"matchLabels": labels});
            spec["template"] =
                json!({"metadata": {"labels": labels}, "spec": {"containers": [{"name": "c"}]}});
            api.create(
                plural,
                json!({"metadata": {"name": plural, "namespace": namespace}, "spec": spec}),
            );
        };
        let count = |namespace: &str, plural: &str| {
            let mut pods = api.list("pods");
            pods.retain(|pod| {
                pod["metadata"]["namespace"] == namespace
                    && pod["metadata"]["labels"]["app"] == plural
                    && pod["metadata"]["deletionTimestamp"].is_null()
            });
            pods.len()
        };
        let counts = || ["replicasets", "jobs", "statefulsets"].map(|plural| count("default", plural));
        for name in ["default", "kube-system", "other"] {
            api.create("namespaces", json!({"metadata": {"name": name}}));
        }
        create("replicasets", "default", json!({"replicas": 1_000_000}));
        let controllers = &[
            "replicaset-controller",
            "job-controller",
            "statefulset-controller",
        ];
        let _scene = Scene::start_with(&world, controllers, |_| Faults::NONE);
        let reached = async {
            while counts()[0] < 2000 {
                sleep(Duration::from_millis(200)).await;
            }
        };
        timeout(Duration::from_secs(60), reached).await.unwrap();

        create("jobs", "default", json!({"parallelism": 1_000_000}));
        create(
            "statefulsets",
            "default",
            json!({"replicas": 1_000_000, "podManagementPolicy": "Parallel"}),
        );
        create("replicasets", "other", json!({"replicas": 200}));
        let before = counts()[0];
        sleep(Duration::from_secs(4)).await;
        let [sets, jobs, stateful] = counts();
        assert!(before < 2200, "{before}");
        for created in [sets - before, jobs, stateful] {
            assert!((10..50).contains(&created), "{before}, then {:?}", counts());
        }
        assert_eq!(count("other", "replicasets"), 200);
        let events = api.list("events");
        assert_eq!(
            events
                .iter()
                .filter(|event| event["reason"] == "SlowedCreate")
                .count(),
            3
        );

        api.change(
            "replicasets",
            "default",
            "replicasets",
            json!({"spec": {"replicas": 1500}}),
        );
        sleep(Duration::from_secs(4)).await;
        assert_eq!(counts()[0], 1500);
        assert!(counts().iter().sum::<usize>() >= 2000, "{:?}", counts());
    });
}
