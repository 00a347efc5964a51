//! Deletion of namespaces, and new ones with the same name.

use super::scene::{Scene, agents, require, text};
use serde_json::{Value, json};
use std::time::Duration;
use test_api::{Api, Faults, ObjectKey, Violation, World, Write, seeds};
use tokio::time::sleep;

const DISCOVERED: &[&str] = &["pods", "configmaps", "serviceaccounts", "secrets"];
const ALL: &[&str] = &[
    "namespace-controller",
    "serviceaccount-controller",
    "root-ca-certificate-publisher-controller",
];
/// Without other controllers, a namespace and its successor of the same name can have identical contents.
const ALONE: &[&str] = &["namespace-controller"];

fn check(write: &Write<'_>) -> Result<(), Violation> {
    let leaves = |object: &Value| !object["metadata"]["deletionTimestamp"].is_null();
    if write.key.plural == "namespaces" && write.new.is_none() {
        let name = &write.key.name;
        let mut left = write.objects.keys().filter(|key| key.namespace == *name);
        let left = left.next();
        return require(left.is_none(), || format!("{name} is gone, {left:?} is left"));
    }
    let deleted = write.old.is_some_and(|old| !leaves(old)) && write.new.is_none_or(leaves);
    if !deleted || write.by == "users" || write.key.namespace.is_empty() {
        return Ok(());
    }
    let namespace = ObjectKey {
        plural: "namespaces",
        namespace: String::new(),
        name: write.key.namespace.clone(),
    };
    let terminating = write
        .objects
        .get(&namespace)
        .is_some_and(|namespace| leaves(namespace));
    require(terminating, || {
        format!("{:?} is deleted, its namespace isn't", write.key)
    })
}

fn fill(api: &Api, life: usize, alone: bool) {
    let named = |name: &str| json!({"metadata": {"name": format!("{name}-{life}"), "namespace": "shop"}});
    api.create("namespaces", json!({"metadata": {"name": "shop"}}));
    api.create("configmaps", named("map"));
    api.create("secrets", named("secret"));
    if !alone {
        api.create("pods", named("pod"));
    }
}

fn lags(seed: u64) -> bool {
    seed % 14 == 1
}

fn story(seed: u64) {
    World::run(seed, DISCOVERED, None, |world| async move {
        world.api.add_invariant(check);
        let alone = !seed.is_multiple_of(4);
        let lags = lags(seed);
        let faults = if lags { Faults::lagging } else { Faults::drawn };
        let mut scene = Scene::start_with(&world, if alone { ALONE } else { ALL }, faults);
        scene.also(agents(world.clone()));
        fill(&world.api, 0, alone);
        for life in 1..4 {
            scene.run_with_faults(0..4000).await;
            world.api.delete("namespaces", "", "shop", None);
            while world.api.get("namespaces", "", "shop").is_some() {
                sleep(Duration::from_millis(10)).await;
            }
            fill(&world.api, life, alone);
            if lags {
                scene.run_with_faults(0..90_000).await;
            }
        }
        scene.run_with_faults(0..4000).await;
        scene.heals(|api| is_whole(api, alone)).await;
    });
}

fn is_whole(api: &Api, alone: bool) -> Result<(), Violation> {
    let own = [("configmaps", "map-3"), ("secrets", "secret-3")];
    let others = [
        ("pods", "pod-3"),
        ("serviceaccounts", "default"),
        ("configmaps", "kube-root-ca.crt"),
    ];
    let wanted: Vec<(&str, &str)> = own
        .into_iter()
        .chain(others.into_iter().filter(|_| !alone))
        .collect();
    for (plural, name) in &wanted {
        require(api.get(plural, "shop", name).is_some(), || {
            format!("{plural} {name}")
        })?;
    }
    let count: usize = DISCOVERED.iter().map(|plural| api.list(plural).len()).sum();
    require(count == wanted.len(), || "no more than that".to_owned())?;
    let namespace = api.get("namespaces", "", "shop").ok_or("no namespace")?;
    require(text(&namespace["status"]["phase"]) == "Active", || {
        "active".to_owned()
    })
}

#[test]
fn a_namespace_takes_its_contents_along_and_nothing_of_the_next_of_its_name() {
    // Run half of the seeds, and those in which a watch lags by minutes.
    seeds()
        .filter(|seed| seed.is_multiple_of(2) || lags(*seed))
        .for_each(story);
}

/// Guards against deleting the contents of a new namespace because the cache still shows its
/// deleted predecessor.
#[test]
fn the_contents_of_a_namespace_made_anew_are_left_alone() {
    story(15);
}
