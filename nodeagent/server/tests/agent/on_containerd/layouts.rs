//! Pods end and no data is lost, however the agent's directories are laid out.
//! All of them also hold foreign files.

use super::{VOLUME, World, eventually, is_ready, provisioned_claim, ran_in_a_namespace, streams};
use crate::node::faults::sample;
use crate::node::storage_driver::StorageDriver;
use serde_json::json;
use std::fs;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};

const ORPHAN: &str = "0a000000-0000-0000-0000-000000000001";
const KUBELET_POD: &str = "0a000000-0000-0000-0000-000000000002";

#[derive(Debug, Clone, Copy)]
enum Layout {
    Link,
    /// One directory for data, CSI drivers and logs.
    Shared,
    Mount,
    BindMount,
}

impl Layout {
    fn make(self, root: &Path, name: &str) -> PathBuf {
        let path = root.join(name);
        let real = root.join("disk").join(name);
        fs::create_dir_all(&real).expect("a directory");
        let mount = |words: &[&str]| {
            fs::create_dir(&path).expect("a directory");
            let status = std::process::Command::new("mount")
                .args(words)
                .args([&real, &path])
                .status();
            assert!(status.expect("mount").success());
        };
        match self {
            Self::Link => std::os::unix::fs::symlink(&real, &path).expect("a link"),
            Self::Shared if name == "run" => {}
            Self::Shared => return root.join("all"),
            Self::Mount => mount(&["-t", "tmpfs"]),
            Self::BindMount => mount(&["--bind"]),
        }
        path
    }
}

fn mark(file: &Path) {
    fs::create_dir_all(file.parent().expect("a parent")).expect("a directory");
    fs::write(file, "marker").expect("a file");
}

pub fn assert_marked(files: &[PathBuf]) {
    for file in files {
        assert_eq!(
            fs::read_to_string(file).ok().as_deref(),
            Some("marker"),
            "{}",
            file.display()
        );
    }
}

/// Runs a pod with each kind of volume that outlives it.
/// Returns its CSI driver, and a marker file in each volume.
pub async fn run_pod_with_volumes(world: &World) -> (StorageDriver, Vec<PathBuf>) {
    let config = &world.config;
    let driver = StorageDriver::default();
    driver.serve(&config.kubelet_dir.join("plugins_registry/d.sock"));
    let spec = json!({"metadata": {"name": "example.com"}, "spec": {"volumeLifecycleModes": ["Ephemeral"]}});
    world.api.put("csidrivers", "", "example.com", spec);
    provisioned_claim(world);
    let host = config.run_dir.with_file_name("host");
    let mut markers = vec![
        config.volumes_dir().join(VOLUME).join("db/table"),
        host.join("dir/file"),
        host.join("file"),
    ];
    markers.iter().for_each(|file| mark(file));
    world.pod(json!({
        "securityContext": {"fsGroup": 2000},
        "containers": [{"name": "c", "image": "localhost/test/busybox:1",
            "command": ["sh", "-c", "trap exit TERM; sleep 1000 & wait"],
            "volumeMounts": [
                {"name": "claim", "mountPath": "/db", "subPath": "db"},
                {"name": "host", "mountPath": "/dir", "subPath": "dir", "readOnly": true},
                {"name": "host", "mountPath": "/file", "subPath": "file"},
                {"name": "csi", "mountPath": "/csi"},
                {"name": "token", "mountPath": "/token"}]}],
        "volumes": [{"name": "claim", "persistentVolumeClaim": {"claimName": "data", "readOnly": true}},
            {"name": "host", "hostPath": {"path": host}},
            {"name": "csi", "csi": {"driver": "example.com"}},
            {"name": "token", "projected": {"sources": [{"serviceAccountToken": {"path": "token"}}]}}],
    }));
    world.status("a ready pod", is_ready).await;
    assert_ne!(
        markers[0].metadata().expect("a file").gid(),
        2000,
        "a reader changes no owners"
    );
    let bound = format!(
        "pods/{}/volumes/kubernetes.io~local-volume/{VOLUME}/db/table",
        uid(world)
    );
    assert_marked(&[config.kubelet_dir.join(bound)]);
    // The driver mounts nothing, so this file is in the mount point itself.
    let unmounted = config.kubelet_dir.join(format!(
        "pods/{}/volumes/kubernetes.io~csi/csi/mount/file",
        uid(world)
    ));
    mark(&unmounted);
    markers.push(unmounted);
    (driver, markers)
}

pub fn uid(world: &World) -> String {
    let pod = world.api.get("pods", "default", "p").expect("a pod");
    pod["metadata"]["uid"].as_str().expect("a uid").to_owned()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn markers_survive_restarts_new_containers_and_the_end_of_a_pod() {
    if ran_in_a_namespace() {
        return;
    }
    for layout in sample(
        &[Layout::Link, Layout::Shared, Layout::Mount, Layout::BindMount],
        1,
    ) {
        println!("{layout:?}");
        check(*layout).await;
    }
}

async fn check(layout: Layout) {
    let mut world = World::new().await;
    let config = &mut world.config;
    let root = config.data_dir.with_file_name(format!("{layout:?}"));
    let dirs = ["data", "run", "kubelet", "logs"].map(|name| layout.make(&root, name));
    [
        config.data_dir,
        config.run_dir,
        config.kubelet_dir,
        config.logs_dir,
    ] = dirs.clone();
    let foreign = [
        "notes",
        "containerd.log",
        "servers",
        "pods/notes",
        "pods/2024/containers/file",
        "volumes/photos/file",
        "certs.d/r/hosts.toml",
        "device-plugins/notes",
    ];
    let mut markers: Vec<PathBuf> = dirs
        .iter()
        .flat_map(|dir| foreign.map(|name| dir.join(name)))
        .collect();
    let pods = config.pods_dir();
    markers.extend(
        ["plugins/file", "volumes/kubernetes.io~empty-dir/v/file"]
            .map(|name| pods.join(KUBELET_POD).join(name)),
    );
    // An orphan has one NFS volume that isn't mounted. A bind mount stands for another that is.
    let orphan = pods.join(ORPHAN);
    let export = root.join("export");
    let shares = orphan.join("volumes/kubernetes.io~nfs");
    markers.extend([shares.join("unmounted/file"), export.join("file")]);
    markers.iter().for_each(|file| mark(file));
    mark(&orphan.join("etc-hosts"));
    let in_the_way = ["api-servers.json", "image-access.json", "policy-scopes.json"]
        .map(|name| config.data_dir.join(name))
        .into_iter()
        .chain(["containerd.toml", "containerd.pid"].map(|name| config.run_dir.join(name)));
    for file in in_the_way {
        mark(&file);
        markers.push(format!("{}.replaced-1", file.display()).into());
    }
    let modes = || {
        dirs.clone()
            .map(|dir| dir.metadata().expect("a directory").mode())
    };
    let modes_before = modes();
    world.images();
    let agent = world.start();
    world.node_is_ready().await;
    eventually("the orphan to be removed", || !orphan.join("etc-hosts").exists()).await;
    markers.extend(run_pod_with_volumes(&world).await.1);

    world.cancel.cancel();
    agent.await.expect("a task").expect("a clean end");
    fs::create_dir(shares.join("mounted")).expect("a directory");
    rustix::mount::mount_bind(&export, shares.join("mounted")).expect("a mount");
    let agent = world.start();
    eventually("the share to be unmounted", || !shares.join("mounted").exists()).await;
    let pod = world.api.get("pods", "default", "p").expect("a pod");
    let mut containers = pod["spec"]["containers"].clone();
    // The same image under its ID makes a new container.
    containers[0]["image"] = pod["status"]["containerStatuses"][0]["imageID"].clone();
    world.api.change(
        "pods",
        "default",
        "p",
        json!({"spec": {"containers": containers}}),
    );
    world
        .status("a new container", |status| {
            is_ready(status) && status["containerStatuses"][0]["restartCount"] == 1
        })
        .await;
    assert_marked(&markers);

    let own = pods.join(uid(&world));
    let public = world.config.kubelet_dir.join("pods").join(uid(&world));
    world.delete_pod(1).await;
    assert_eq!(
        disk::mounts::below(&public).expect("mounts"),
        Vec::<std::path::PathBuf>::new()
    );
    assert_eq!(
        own.exists(),
        matches!(layout, Layout::Shared),
        "only data keeps the directory"
    );
    let refused = streams::delete(&world.config.listen, "/volumes/photos").await;
    assert!(refused.starts_with("HTTP/1.1 409"), "{refused}");
    world.cancel.cancel();
    agent.await.expect("a task").expect("a clean end");
    assert_marked(&markers);
    assert_eq!(modes(), modes_before);
}
