//! When the directory of a provisioned volume goes, and how it returns.

use super::panics::send;
use super::{World, eventually};
use nodeagent_server::NodeHost as _;
use nodeagent_server_host::host::DiskUsage;
use serde_json::{Value, json};
use std::path::PathBuf;
use std::time::Duration;
use test_api::Faults;

fn name(number: u8) -> String {
    format!("pvc-{number:032}")
}

impl World {
    async fn for_volumes() -> Self {
        let mut world = Self::new().await;
        world.config.listen = test_ports::free_address();
        world.config.eviction_interval = Duration::from_millis(20);
        world
    }

    async fn serve(&mut self) {
        self.start();
        eventually("the endpoints", || {
            std::net::TcpStream::connect(&self.config.listen).is_ok()
        })
        .await;
    }

    /// Creates an entry of the volumes directory with a file in it.
    async fn directory(&self, name: &str) -> PathBuf {
        let directory = self.config.volumes_dir().join(name);
        self.host
            .write_file(&directory.join("note"), b"precious", 0o644)
            .await
            .expect("written");
        directory
    }

    /// Lists the entries that have their file.
    fn directories(&self) -> Vec<String> {
        let notes = self
            .host
            .paths()
            .into_iter()
            .filter(|path| path.ends_with("note"));
        notes
            .filter_map(|note| Some(note.parent()?.file_name()?.to_str()?.to_owned()))
            .collect()
    }

    fn volume(&self, name: &str, phase: &str) {
        let volume = json!({
            "metadata": {"annotations": {"trireme.io/node": "n1", "trireme.io/folder-used": "true"}},
            "spec": {"hostPath": {"path": self.config.volumes_dir().join(name)}, "claimRef": {"uid": "c"},
                "persistentVolumeReclaimPolicy": "Delete"},
            "status": {"phase": phase},
        });
        self.api.put("persistentvolumes", "", name, volume);
    }

    fn mount(&self, name: &str) {
        self.volume(name, "Bound");
        let claim =
            json!({"metadata": {"uid": "c"}, "spec": {"volumeName": name}, "status": {"phase": "Bound"}});
        self.api.put("persistentvolumeclaims", "default", "c", claim);
        self.pod(json!({
            "containers": [{"name": "c", "image": "busybox:1", "volumeMounts": [{"name": "v", "mountPath": "/v"}]}],
            "volumes": [{"name": "v", "persistentVolumeClaim": {"claimName": "c"}}],
        }));
    }

    async fn asked(&self, method: &str, name: &str, expected: &str) {
        let response = send(self, method, &format!("/volumes/{name}")).await;
        assert!(response.contains(expected), "{response}");
    }

    fn published(&self) -> Value {
        let node = self.api.get("nodes", "", "n1").unwrap_or_default();
        node["metadata"]["annotations"]["trireme.io/volume-directories"].clone()
    }
}

#[tokio::test]
async fn a_request_deletes_only_what_the_nodes_own_cluster_has_released() {
    let mut world = World::for_volumes().await;
    world.config.deleted_volume_retention = Duration::ZERO;
    let volume = name(1);
    world.directory(&volume).await;
    world.serve().await;
    eventually("the published directory", || world.published() == volume).await;
    world.asked("DELETE", &volume, "409 Conflict").await;
    for difference in [
        json!({"status": {"phase": "Bound"}}),
        json!({"spec": {"persistentVolumeReclaimPolicy": "Retain"}}),
        json!({"spec": {"claimRef": null}}),
        json!({"metadata": {"annotations": {"trireme.io/node": "n2"}}}),
    ] {
        world.volume(&volume, "Released");
        world.api.change("persistentvolumes", "", &volume, difference);
        world.asked("DELETE", &volume, "409 Conflict").await;
    }
    assert_eq!(world.directories(), [name(1)]);
    world.volume(&volume, "Released");
    world.asked("DELETE", &volume, "200 OK").await;
    assert!(world.directories().is_empty());
    world.asked("GET", &volume, "missing").await;
    eventually("no published directory", || world.published().is_null()).await;
}

#[tokio::test]
async fn a_deleted_volume_returns_with_its_object_although_no_pod_mounts_it() {
    let mut world = World::for_volumes().await;
    world.serve().await;
    for volume in (1..10).map(name) {
        world.directory(&volume).await;
        world.volume(&volume, "Released");
        world.asked("DELETE", &volume, "200 OK").await;
        world.api.delete("persistentvolumes", "", &volume, None);
        world.asked("POST", &volume, "kept").await;
    }
    world.volume(&name(7), "Bound");
    eventually("the directory", || world.published() == name(7)).await;
    assert!(world.directories().contains(&name(7)));
    assert_eq!(world.directories().len(), 9);
}

#[tokio::test]
async fn a_pod_gets_the_kept_files_in_place_of_an_empty_directory() {
    let mut world = World::for_volumes().await;
    world.config.eviction_interval = Duration::from_secs(3600);
    world.serve().await;
    world.directory(&format!(".deleted-1-{}", name(1))).await;
    let empty = world.config.volumes_dir().join(name(1));
    world.host.create_volume_dir(&empty).await.expect("created");
    world.mount(&name(1));
    world.ready("True").await;
    assert_eq!(world.directories(), [name(1)]);
}

#[tokio::test]
async fn only_deleted_volumes_expire() {
    let mut world = World::for_volumes().await;
    world.config.deleted_volume_retention = Duration::from_millis(100);
    for (prefix, number) in [
        ("", 1),
        (".deleted-1-", 2),
        (".deleted-99999999999-", 3),
        (".removing-", 4),
    ] {
        world.directory(&format!("{prefix}{}", name(number))).await;
    }
    world.directory("photos").await;
    world.volume(&name(2), "Bound");
    world.volume(&name(4), "Bound");
    world.serve().await;
    eventually("the removals", || {
        world.directories() == ["photos".to_owned(), name(1), name(2)]
    })
    .await;
}

#[tokio::test]
async fn the_error_page_of_a_proxy_lets_no_deleted_volume_expire() {
    for code in [403, 404] {
        let mut world = World::for_volumes().await;
        world.config.deleted_volume_retention = Duration::ZERO;
        let kept = format!(".deleted-1-{}", name(1));
        world.directory(&kept).await;
        world.server.set_faults(Faults {
            error_page: Some(("GET persistentvolumes", code)),
            ..Faults::NONE
        });
        world.serve().await;
        eventually("several rounds", || {
            world.server.requests().get("GET persistentvolumes") > Some(&10)
        })
        .await;
        assert_eq!(world.directories(), [kept]);
        world.server.set_faults(Faults::NONE);
        eventually("the removal", || world.directories().is_empty()).await;
    }
}

#[tokio::test]
async fn the_oldest_deleted_volume_gives_way_before_a_pod_does() {
    let mut world = World::for_volumes().await;
    let gibibytes = |count: i64| DiskUsage {
        bytes: count << 30,
        inodes: 1,
    };
    // By the clock, both have expired long ago.
    let kept = [
        format!(".deleted-9-{}", name(2)),
        format!(".deleted-10-{}", name(1)),
    ];
    for name in &kept {
        world.host.fill(&world.directory(name).await, gibibytes(30));
    }
    world.serve().await;
    world.pod(json!({"containers": [{"name": "c", "image": "busybox:1"}]}));
    world.ready("True").await;
    assert_eq!(world.directories().len(), 2);
    let pod = world.api.get("pods", "default", "p").expect("a pod");
    let logs = format!(
        "pods/default_p_{}/c",
        pod["metadata"]["uid"].as_str().expect("a UID")
    );
    world.host.fill(&world.config.logs_dir.join(logs), gibibytes(39));
    let has_event = |reason: &str| {
        world
            .api
            .list("events")
            .iter()
            .any(|event| event["reason"] == reason)
    };
    eventually("the removal", || has_event("DeletedVolumeRemoved")).await;
    assert_eq!(world.directories(), kept[1..]);
    assert!(!has_event("Evicted"));
}

#[tokio::test]
async fn a_pod_waits_for_a_used_volume_whose_removal_had_begun() {
    let mut world = World::for_volumes().await;
    world.directory(&format!(".removing-{}", name(1))).await;
    world.serve().await;
    world.mount(&name(1));
    world.warning("FailedMount", "is missing on this node").await;
}
