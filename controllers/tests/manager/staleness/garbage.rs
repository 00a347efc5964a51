//! Garbage collection: objects are deleted if and only if their owner is gone.

use super::scene::{Scene, agents, require, text};
use serde_json::{Value, json};
use std::collections::BTreeSet;
use test_api::{Api, Faults, Objects, Violation, World, Write, seeds};

const DISCOVERED: &[&str] = &["pods", "configmaps", "replicasets"];

fn leaves(object: &Value) -> bool {
    !object["metadata"]["deletionTimestamp"].is_null()
}

fn holds(object: &Value, finalizer: &str) -> bool {
    let finalizers = object["metadata"]["finalizers"].as_array();
    finalizers.is_some_and(|all| all.contains(&json!(finalizer)))
}

fn owners(object: &Value) -> impl Iterator<Item = &str> {
    let references = object["metadata"]["ownerReferences"]
        .as_array()
        .into_iter()
        .flatten();
    references.map(|reference| text(&reference["uid"]))
}

fn by_uid<'a>(objects: &'a Objects, uid: &str) -> Option<&'a Value> {
    objects
        .values()
        .map(AsRef::as_ref)
        .find(|object| object["metadata"]["uid"] == uid)
}

/// Dependents of owners that were deleted with `orphan`, by uid.
#[derive(Default)]
struct Checker {
    orphans: BTreeSet<String>,
}

impl Checker {
    fn check(&mut self, write: &Write<'_>) -> Result<(), Violation> {
        let Some(old) = write.old else {
            return Ok(());
        };
        let uid = text(&old["metadata"]["uid"]);
        if let Some(new) = write
            .new
            .filter(|new| holds(new, "orphan") && !holds(old, "orphan"))
        {
            let owner = text(&new["metadata"]["uid"]);
            let only = |object: &&Value| owners(object).eq([owner]);
            let freed = write.objects.values().map(AsRef::as_ref).filter(only);
            self.orphans
                .extend(freed.map(|object| text(&object["metadata"]["uid"]).to_owned()));
        }
        let deleted = write.by != "users" && !leaves(old) && write.new.is_none_or(leaves);
        if !deleted {
            return Ok(());
        }
        require(!self.orphans.contains(uid), || {
            format!("{} was to be an orphan", write.key.name)
        })?;
        let lives = |owner: &str| {
            by_uid(write.objects, owner)
                .is_some_and(|owner| !leaves(owner) || !holds(owner, "foregroundDeletion"))
        };
        let living = owners(old).find(|owner| lives(owner));
        require(living.is_none(), || {
            format!("{} is deleted, its owner {living:?} lives", write.key.name)
        })
    }
}

fn dependent(name: &str, owners: &[&Value]) -> Value {
    let reference = |owner: &&Value| {
        json!({"apiVersion": "apps/v1", "kind": "ReplicaSet", "name": owner["metadata"]["name"],
            "uid": owner["metadata"]["uid"], "blockOwnerDeletion": true})
    };
    let references: Vec<Value> = owners.iter().map(reference).collect();
    json!({"metadata": {"name": name, "namespace": "default", "ownerReferences": references}})
}

fn story(seed: u64) {
    World::run(seed, DISCOVERED, None, |world| async move {
        let mut checker = Checker::default();
        world.api.add_invariant(move |write| checker.check(write));
        let mut scene = Scene::start(&world, &["garbage-collector-controller"]);
        scene.also(agents(world.clone()));
        let mut sets: Vec<Value> = Vec::new();
        for step in 0..24 {
            scene.run_with_faults(0..1500).await;
            let some = |count: usize| usize::try_from(world.random.below(0..count as u64)).unwrap_or(0);
            if sets.len() < 2 {
                // The name of one that is gone may be taken again.
                let name = format!("set-{}", some(3));
                if world.api.get("replicasets", "default", &name).is_none() {
                    let set =
                        json!({"metadata": {"name": name, "namespace": "default"}, "spec": {"replicas": 0}});
                    sets.push(world.api.create("replicasets", set));
                }
                continue;
            }
            let first = some(sets.len());
            let second = some(sets.len());
            let plural = if world.chance(2) { "pods" } else { "configmaps" };
            let owners: &[&Value] = if first == second {
                &[&sets[first]]
            } else {
                &[&sets[first], &sets[second]]
            };
            world.api.create(plural, dependent(&format!("d{step}"), owners));
            if world.chance(2) {
                let gone = sets.swap_remove(first);
                let policy = ["Background", "Foreground", "Orphan"][some(3)];
                world.api.delete(
                    "replicasets",
                    "default",
                    text(&gone["metadata"]["name"]),
                    Some(policy),
                );
                if world.chance(3) {
                    // Created by a client that didn't know yet that the owner is being deleted.
                    world
                        .api
                        .create("configmaps", dependent(&format!("late{step}"), &[&gone]));
                }
            }
        }
        scene.heals(nothing_is_left_over).await;
    });
}

fn nothing_is_left_over(api: &Api) -> Result<(), Violation> {
    let all: Vec<_> = DISCOVERED.iter().flat_map(|plural| api.list(plural)).collect();
    let living: BTreeSet<&str> = all
        .iter()
        .map(|object| text(&object["metadata"]["uid"]))
        .collect();
    for object in &all {
        let name = &object["metadata"]["name"];
        require(!leaves(object), || format!("{name} has left"))?;
        let lost = owners(object).find(|owner| !living.contains(owner));
        require(lost.is_none(), || format!("{name} names an owner that is gone"))?;
    }
    Ok(())
}

#[test]
fn nothing_is_collected_while_an_owner_lives_and_all_that_have_none_are_collected() {
    seeds().for_each(story);
}

fn without_secrets(_: &support::Random) -> Faults {
    Faults {
        forbidden: &["LIST secrets", "WATCH secrets"],
        ..Faults::NONE
    }
}

#[test]
fn a_resource_that_cannot_be_listed_stops_no_deletion_and_keeps_its_orphans() {
    const WITH_SECRETS: &[&str] = &["pods", "configmaps", "replicasets", "secrets"];
    World::run(0, WITH_SECRETS, None, |world| async move {
        let api = &world.api;
        for policy in ["Background", "Foreground", "Orphan"] {
            let name = policy.to_lowercase();
            let set = json!({"metadata": {"name": name, "namespace": "default"}, "spec": {"replicas": 0}});
            let set = api.create("replicasets", set);
            api.create("secrets", dependent(&name, &[&set]));
            api.delete("replicasets", "default", &name, Some(policy));
        }
        let scene = Scene::start_with(&world, &["garbage-collector-controller"], without_secrets);
        world
            .settles(|api| {
                require(api.list("replicasets").is_empty(), || {
                    "the owners are gone".to_owned()
                })
            })
            .await;
        assert_eq!(api.list("secrets").len(), 3);
        scene
            .heals(|api| {
                let orphan = api.get("secrets", "default", "orphan").ok_or("the orphan")?;
                let is_free = owners(&orphan).next().is_none();
                require(is_free && api.list("secrets").len() == 1, || {
                    "only the orphan".to_owned()
                })?;
                require(api.list("configmaps").is_empty(), || {
                    "no orphaned owners".to_owned()
                })
            })
            .await;
    });
}

#[test]
fn the_error_page_of_a_proxy_is_no_proof_that_an_owner_is_gone() {
    World::run(0, DISCOVERED, None, |world| async move {
        let api = &world.api;
        let scene = Scene::start_with(&world, &["garbage-collector-controller"], |_| Faults {
            error_page: Some(("GET replicasets", 404)),
            ..Faults::NONE
        });
        scene.run_with_faults(60_000..60_001).await;
        // The collector's cache misses the owner, so it has to ask.
        api.stall_watches("replicasets");
        let set = json!({"metadata": {"name": "a", "namespace": "default"}, "spec": {"replicas": 0}});
        api.create("configmaps", dependent("a", &[&api.create("replicasets", set)]));
        scene.run_with_faults(60_000..60_001).await;
        assert_eq!(api.list("configmaps").len(), 1);
    });
}

#[test]
fn a_quota_counts_the_resources_that_can_be_listed() {
    World::run(0, &["configmaps", "secrets"], None, |world| async move {
        let metadata = json!({"name": "a", "namespace": "default"});
        let hard = json!({"configmaps": "5", "secrets": "5"});
        world.api.create("configmaps", json!({"metadata": metadata}));
        world.api.create(
            "resourcequotas",
            json!({"metadata": metadata, "spec": {"hard": hard}}),
        );
        let _scene = Scene::start_with(&world, &["resourcequota-controller"], without_secrets);
        world
            .settles(|api| {
                let quota = api.get("resourcequotas", "default", "a").ok_or("the quota")?;
                let used = &quota["status"]["used"];
                require(*used == json!({"configmaps": "1"}), || {
                    format!("other usage than {used}")
                })
            })
            .await;
    });
}
