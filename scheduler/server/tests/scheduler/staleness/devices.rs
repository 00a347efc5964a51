//! The staleness test with ResourceClaims: no device has two claims, and a pod is bound only where its claim
//! has devices, and only while the claim is reserved for it.

use super::{NODES, agents, all_are_bound, node, pod, schedulers, text};
use serde_json::{Value, json};
use std::sync::Arc;
use std::time::Duration;
use test_api::{Violation, World, Write, seeds};
use tokio::time::sleep;
use tokio_util::sync::CancellationToken;
use tokio_util::task::AbortOnDropHandle;

const DEVICES: [&str; 2] = ["a", "b"];

fn devices(claim: &Value) -> Vec<&Value> {
    let results = claim["status"]["allocation"]["devices"]["results"].as_array();
    results.into_iter().flatten().collect()
}

fn check(write: &Write<'_>) -> Result<(), Violation> {
    let Some(new) = write.new else {
        return Ok(());
    };
    let claims = || {
        write
            .objects
            .iter()
            .filter(|(at, _)| at.plural == "resourceclaims")
    };
    if write.key.plural == "resourceclaims" {
        let mut others = claims().filter(|(at, _)| *at != write.key);
        let taken =
            others.find(|(_, other)| devices(other).iter().any(|device| devices(new).contains(device)));
        return match taken {
            Some((other, _)) => Err(format!("{} and {} have one device", write.key.name, other.name).into()),
            None => Ok(()),
        };
    }
    let node = text(&new["spec"]["nodeName"]);
    let was_bound = write.old.is_some_and(|old| !old["spec"]["nodeName"].is_null());
    if write.key.plural != "pods" || node.is_empty() || was_bound {
        return Ok(());
    }
    let wanted = text(&new["spec"]["resourceClaims"][0]["resourceClaimName"]);
    let claim = claims().find(|(at, _)| at.name == wanted);
    let fits = claim.is_some_and(|(_, claim)| {
        let users = claim["status"]["reservedFor"].as_array();
        let mut users = users.into_iter().flatten();
        users.any(|user| user["uid"] == new["metadata"]["uid"])
            && devices(claim).iter().all(|device| device["pool"] == node)
    });
    if fits {
        Ok(())
    } else {
        Err(format!("{} starts at {node} without its device", write.key.name).into())
    }
}

/// Creates a pod with its own claim. Claim names are never reused.
fn create(world: &World, name: &str, step: u64) {
    let claim = format!("{name}-{step}");
    let exactly = json!({"deviceClassName": "gpu", "allocationMode": "ExactCount", "count": 1});
    let requests = json!([{"name": "r", "exactly": exactly}]);
    let metadata = json!({"name": claim, "namespace": "default", "labels": {"pod": name}});
    world.api.create(
        "resourceclaims",
        json!({"metadata": metadata, "spec": {"devices": {"requests": requests}}}),
    );
    let mut pod = pod(name, 0);
    pod["spec"]["resourceClaims"] = json!([{"name": "gpu", "resourceClaimName": claim}]);
    world.api.create("pods", pod);
}

/// Simulates the ResourceClaim controller, which releases the claims of deleted pods.
async fn release(world: World) {
    loop {
        sleep(Duration::from_millis(world.random.below(20..400))).await;
        for claim in world.api.list("resourceclaims") {
            let name = text(&claim["metadata"]["name"]);
            let pod = text(&claim["metadata"]["labels"]["pod"]);
            let pod = world.api.get("pods", "default", pod);
            let uses = |pod: Arc<Value>| pod["spec"]["resourceClaims"][0]["resourceClaimName"] == name;
            if !pod.is_some_and(uses) {
                let free = json!({"metadata": {"finalizers": null}, "status": null});
                world.api.change("resourceclaims", "default", name, free);
                world.api.delete("resourceclaims", "default", name, None);
            }
        }
    }
}

async fn users(world: &World) {
    world
        .api
        .create("deviceclasses", json!({"metadata": {"name": "gpu"}, "spec": {}}));
    for name in NODES {
        world.api.create("nodes", node(name));
        let pool = json!({"name": name, "generation": 1, "resourceSliceCount": 1});
        let devices = DEVICES.map(|device| json!({"name": device}));
        let spec = json!({"driver": "gpu.example.com", "nodeName": name, "pool": pool, "devices": devices});
        world.api.create(
            "resourceslices",
            json!({"metadata": {"name": format!("{name}-gpus")}, "spec": spec}),
        );
    }
    for step in 0..64 {
        sleep(Duration::from_millis(world.random.below(0..400))).await;
        let name = format!("p{}", world.random.below(0..16));
        if world.api.get("pods", "default", &name).is_none() {
            create(world, &name, step);
        } else if world.chance(3) {
            world.api.delete("pods", "default", &name, None);
        }
    }
    for pod in world.api.list("pods").iter().skip(NODES.len() * DEVICES.len()) {
        world
            .api
            .delete("pods", "default", text(&pod["metadata"]["name"]), None);
    }
}

fn story(seed: u64, bug: Option<&'static str>) {
    World::run(seed, &[], bug, |world| async move {
        world.api.add_invariant(check);
        let healed = CancellationToken::new();
        let mut tasks = vec![
            AbortOnDropHandle::new(tokio::spawn(agents(world.clone()))),
            AbortOnDropHandle::new(tokio::spawn(release(world.clone()))),
        ];
        tasks.extend(schedulers(&world, &healed));
        users(&world).await;
        healed.cancel();
        world.settles(all_are_bound).await;
    });
}

#[test]
fn no_device_has_two_claims_and_every_pod_gets_its_own() {
    seeds().for_each(|seed| story(seed, None));
}

/// Shows that the test above fails if the scheduler doesn't assume allocations before they are written.
#[test]
#[should_panic(expected = "have one device")]
fn devices_are_given_twice_when_a_decision_is_forgotten() {
    (0..400).for_each(|seed| story(seed, Some("devices-forgotten")));
}
