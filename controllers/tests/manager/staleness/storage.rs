//! Claims and volumes: no volume is bound to a second claim, and no volume in use is deleted.

use super::scene::{Scene, agents, require, text};
use serde_json::{Value, json};
use std::time::Duration;
use test_api::{Api, Faults, Violation, World, Write, seeds};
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

/// Waits until the object with this name has this value.
async fn shows(scene: &Scene, plural: &str, name: &str, pointer: &str, wanted: &str) {
    let done = |api: &Api| {
        let all = api.list(plural);
        let object = all.iter().find(|object| object["metadata"]["name"] == name);
        let found = object.and_then(|object| object.pointer(pointer)?.as_str());
        require(found == Some(wanted), || {
            format!("{name} has {wanted} at {pointer}, not {found:?}")
        })
    };
    scene.heals(done).await;
}

fn put_claim(api: &Api, name: &str, spec: Value, phase: &str) {
    let claim = json!({"metadata": {"uid": name}, "spec": spec, "status": {"phase": phase}});
    api.put("persistentvolumeclaims", "default", name, claim);
}

#[test]
fn a_waiting_claim_gets_a_directory_when_a_node_becomes_ready_and_its_other_volume_is_released() {
    World::run(0, &[], None, |world| async move {
        let api = &world.api;
        let node = json!({"metadata": {"annotations": {"trireme.io/volumes-folder": "/data"}}});
        api.put("nodes", "", "n1", node);
        api.put(
            "storageclasses",
            "",
            "now",
            json!({"provisioner": "trireme.io/folder"}),
        );
        let spec = json!({"storageClassName": "now", "resources": {"requests": {"storage": "2Gi"}}});
        put_claim(api, "data", spec, "Pending");
        let small = json!({"metadata": {"annotations": {"pv.kubernetes.io/provisioned-by": "example.com"}},
            "spec": {"capacity": {"storage": "1Gi"}, "persistentVolumeReclaimPolicy": "Delete",
                "claimRef": {"namespace": "default", "name": "data", "uid": "data"}}});
        api.put("persistentvolumes", "", "small", small);
        let scene = Scene::start_with(&world, CONTROLLERS, |_| Faults::NONE);
        let provisioner = "/metadata/annotations/volume.kubernetes.io~1storage-provisioner";
        shows(
            &scene,
            "persistentvolumeclaims",
            "data",
            provisioner,
            "trireme.io/folder",
        )
        .await;

        let ready = json!({"status": {"conditions": [{"type": "Ready", "status": "True"}]}});
        api.change("nodes", "", "n1", ready);
        shows(&scene, "persistentvolumeclaims", "data", "/status/phase", "Bound").await;
        shows(&scene, "persistentvolumes", "small", "/status/phase", "Released").await;
    });
}

#[test]
fn an_ephemeral_claim_returns_after_it_was_orphaned_and_deleted() {
    World::run(0, &[], None, |world| async move {
        let api = &world.api;
        let volumes = json!([{"name": "v", "ephemeral": {"volumeClaimTemplate": {"spec": {}}}}]);
        api.put("pods", "default", "p", json!({"spec": {"volumes": volumes}}));
        let scene = Scene::start_with(&world, &["ephemeral-volume-controller"], |_| Faults::NONE);
        let owner = "/metadata/ownerReferences/0/name";
        shows(&scene, "persistentvolumeclaims", "p-v", owner, "p").await;
        let orphaned = json!({"metadata": {"ownerReferences": null}});
        api.change("persistentvolumeclaims", "default", "p-v", orphaned);
        api.delete("persistentvolumeclaims", "default", "p-v", None);
        shows(&scene, "persistentvolumeclaims", "p-v", owner, "p").await;
    });
}

async fn is_attached_only_to(scene: &Scene, node: &str) {
    let done = |api: &Api| {
        let all = api.list("volumeattachments");
        let nodes: Vec<_> = all.iter().map(|found| text(&found["spec"]["nodeName"])).collect();
        require(nodes == [node], || {
            format!("the disk is on {node}, not on {nodes:?}")
        })
    };
    scene.heals(done).await;
}

#[test]
fn an_attachment_whose_volume_has_another_disk_stays_until_that_volume_is_gone() {
    World::run(0, &[], None, |world| async move {
        let api = &world.api;
        let volume = json!({"spec": {"csi": {"driver": "example.com", "volumeHandle": "7"}}});
        api.put("persistentvolumes", "", "pv", volume);
        let spec =
            json!({"attacher": "example.com", "nodeName": "n1", "source": {"persistentVolumeName": "pv"}});
        let name = format!("csi-{}", "0".repeat(64));
        api.put("nodes", "", "n1", json!({}));
        api.put("volumeattachments", "", &name, json!({"spec": spec}));
        let scene = Scene::start_with(&world, &["persistentvolume-attach-detach-controller"], |_| {
            Faults::NONE
        });
        // Lets a candidate become the leader.
        sleep(Duration::from_secs(30)).await;
        is_attached_only_to(&scene, "n1").await;
        api.delete("persistentvolumes", "", "pv", None);
        let is_gone = |api: &Api| {
            require(api.list("volumeattachments").is_empty(), || {
                "its deletion".to_owned()
            })
        };
        scene.heals(is_gone).await;
    });
}

#[test]
fn a_disk_with_two_volumes_is_on_one_node_and_stays_while_it_is_mounted() {
    World::run(0, &[], None, |world| async move {
        let api = &world.api;
        // Each node has a pod, a claim and a volume with its own name.
        let start = |name: &str| {
            api.put("nodes", "", name, json!({}));
            let spec = json!({"accessModes": ["ReadWriteOnce"], "csi": {"driver": "example.com", "volumeHandle": "7"},
                "claimRef": {"namespace": "default", "name": name, "uid": name}});
            api.put("persistentvolumes", "", name, json!({"spec": spec}));
            put_claim(api, name, json!({"volumeName": name}), "Bound");
            let volumes = json!([{"name": "v", "persistentVolumeClaim": {"claimName": name}}]);
            api.put(
                "pods",
                "default",
                name,
                json!({"spec": {"nodeName": name, "volumes": volumes}}),
            );
        };
        let end = |name: &str| api.change("pods", "default", name, json!({"status": {"phase": "Succeeded"}}));
        let scene = Scene::start_with(&world, &["persistentvolume-attach-detach-controller"], |_| {
            Faults::NONE
        });
        start("n1");
        is_attached_only_to(&scene, "n1").await;
        start("n2");
        is_attached_only_to(&scene, "n1").await;
        end("n1");
        is_attached_only_to(&scene, "n2").await;

        api.stall_watches("nodes");
        let mounted = json!({"status": {"volumesInUse": ["kubernetes.io/csi/example.com^7"]}});
        api.change("nodes", "", "n2", mounted);
        end("n2");
        is_attached_only_to(&scene, "n2").await;
    });
}
