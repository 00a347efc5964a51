//! Claims and volumes: no volume is bound to a second claim, and no volume in use is deleted.

use super::scene::{Scene, agents, require, text};
use serde_json::{Value, json};
use std::time::Duration;
use test_api::{Api, Violation, World, Write, seeds};
use tokio::time::sleep;

const CONTROLLERS: &[&str] = &[
    "persistentvolume-binder-controller",
    "folder-provisioner-controller",
    "persistentvolumeclaim-protection-controller",
    "persistentvolume-protection-controller",
];
const SELECTED_NODE: &str = "volume.kubernetes.io/selected-node";

fn uid(object: &Value) -> &str {
    text(&object["metadata"]["uid"])
}

fn uses(pod: &Value, claim: &str) -> bool {
    pod["spec"]["volumes"][0]["persistentVolumeClaim"]["claimName"] == claim
}

fn check(write: &Write<'_>) -> Result<(), Violation> {
    let name = &write.key.name;
    let of = |plural: &'static str| {
        let all = write.objects.iter().filter(move |(key, _)| key.plural == plural);
        all.map(|(_, object)| object.as_ref())
    };
    match write.key.plural {
        "persistentvolumes" => {
            let owner = |volume: Option<&Value>| {
                let volume = volume.map(|volume| text(&volume["spec"]["claimRef"]["uid"]).to_owned());
                volume.unwrap_or_default()
            };
            let before = owner(write.old);
            let after = owner(write.new);
            let lives = of("persistentvolumeclaims")
                .any(|claim| uid(claim) == before && claim["spec"]["volumeName"] == **name);
            require(before == after || !lives, || {
                format!("{name} is taken from a claim that has it")
            })
        }
        "persistentvolumeclaims" => {
            let volume =
                |claim: Option<&Value>| claim.map(|claim| text(&claim["spec"]["volumeName"]).to_owned());
            let before = volume(write.old);
            let after = volume(write.new);
            if let (Some(before), Some(after)) = (&before, &after) {
                require(before.is_empty() || before == after, || {
                    format!("{name} gets another volume")
                })?;
            }
            let runs = |pod: &Value| !pod["spec"]["nodeName"].is_null() && uses(pod, name);
            require(after.is_some() || !of("pods").any(runs), || {
                format!("{name} goes while a pod uses it")
            })
        }
        _ => Ok(()),
    }
}

/// Chooses nodes for claims, as it does when it places their first pods.
async fn scheduler(world: World) {
    loop {
        sleep(Duration::from_millis(world.random.below(20..900))).await;
        for claim in world.api.list("persistentvolumeclaims") {
            let unplaced = claim["metadata"]["annotations"][SELECTED_NODE].is_null()
                && claim["spec"]["storageClassName"] == "standard";
            if unplaced && world.chance(2) {
                let node = format!("n{}", world.random.below(0..2));
                let name = text(&claim["metadata"]["name"]);
                let patch = json!({"metadata": {"annotations": {SELECTED_NODE: node}}});
                world.api.change("persistentvolumeclaims", "default", name, patch);
            }
        }
    }
}

/// Claims are created and deleted, often with names that existed before, some with a pod.
async fn users(world: &World) {
    for _ in 0..30 {
        sleep(Duration::from_millis(world.random.below(0..900))).await;
        let name = format!("c{}", world.random.below(0..5));
        let there = world
            .api
            .get("persistentvolumeclaims", "default", &name)
            .is_some();
        if there {
            world.api.delete("persistentvolumeclaims", "default", &name, None);
            continue;
        }
        let class = if world.chance(3) { "" } else { "standard" };
        world.api.create(
            "persistentvolumeclaims",
            json!({"metadata": {"name": name, "namespace": "default", "finalizers": ["kubernetes.io/pvc-protection"]},
                "spec": {"storageClassName": class, "accessModes": ["ReadWriteOnce"],
                    "resources": {"requests": {"storage": "1Gi"}}}, "status": {"phase": "Pending"}}),
        );
        let pod = format!("pod-{name}");
        if world.chance(2) && world.api.get("pods", "default", &pod).is_none() {
            let volumes = json!([{"name": "v", "persistentVolumeClaim": {"claimName": name}}]);
            world.api.create(
                "pods",
                json!({"metadata": {"name": pod, "namespace": "default"}, "spec": {"nodeName": "n1", "containers": [], "volumes": volumes}}),
            );
        } else {
            world.api.delete("pods", "default", &pod, None);
        }
    }
    for pod in world.api.list("pods") {
        world
            .api
            .delete("pods", "default", text(&pod["metadata"]["name"]), None);
    }
}

/// Claims have their volumes, and no volume was left behind.
fn all_is_bound(api: &Api) -> Result<(), Violation> {
    let claims = api.list("persistentvolumeclaims");
    for claim in &claims {
        let name = text(&claim["metadata"]["name"]);
        require(claim["metadata"]["deletionTimestamp"].is_null(), || {
            format!("{name} goes")
        })?;
        let bound = claim["status"]["phase"] == "Bound";
        let made = claim["spec"]["storageClassName"] == "standard";
        require(bound || !made, || format!("{name} is bound: {}", claim["status"]))?;
    }
    for volume in api.list("persistentvolumes") {
        let name = text(&volume["metadata"]["name"]);
        let owner = &volume["spec"]["claimRef"]["uid"];
        let owned = claims.iter().any(|claim| claim["metadata"]["uid"] == *owner);
        require(owned || !name.starts_with("pvc-"), || {
            format!("{name} is reclaimed")
        })?;
        let phase = &volume["status"]["phase"];
        let expected = match (owned, owner.is_null()) {
            (true, _) => "Bound",
            (false, true) => "Available",
            (false, false) => "Released",
        };
        require(phase == expected, || format!("{name} is {expected}, not {phase}"))?;
    }
    Ok(())
}

#[test]
fn a_volume_has_one_claim_and_goes_only_after_it() {
    for seed in seeds() {
        World::run(seed, &[], None, |world| async move {
            world.api.add_invariant(check);
            for name in ["n0", "n1"] {
                let metadata = json!({"name": name, "annotations": {"trireme.io/volumes-folder": "/data"}});
                let ready = json!([{"type": "Ready", "status": "True"}]);
                world.api.create(
                    "nodes",
                    json!({"metadata": metadata, "status": {"conditions": ready}}),
                );
            }
            world.api.create(
                "storageclasses",
                json!({"metadata": {"name": "standard"}, "provisioner": "trireme.io/folder", "reclaimPolicy": "Delete",
                    "volumeBindingMode": "WaitForFirstConsumer"}),
            );
            for name in ["s0", "s1"] {
                world.api.create(
                    "persistentvolumes",
                    json!({"metadata": {"name": name, "finalizers": ["kubernetes.io/pv-protection"]},
                        "spec": {"storageClassName": "", "capacity": {"storage": "2Gi"}, "accessModes": ["ReadWriteOnce"],
                            "persistentVolumeReclaimPolicy": "Retain", "hostPath": {"path": "/x"}}}),
                );
            }
            let mut scene = Scene::start(&world, CONTROLLERS);
            scene.also(agents(world.clone()));
            scene.also(scheduler(world.clone()));
            users(&world).await;
            scene.heals(all_is_bound).await;
        });
    }
}
