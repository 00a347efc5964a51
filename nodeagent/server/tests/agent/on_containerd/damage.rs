//! All files that the agent has written to a real disk are damaged at once.
//! `on_fakes/damage.rs` damages each by itself.

use super::layouts::{assert_marked, run_pod_with_volumes};
use super::{VOLUME, World, eventually, is_ready, ran_in_a_namespace, streams};
use crate::node::faults::{Damage, sample};
use serde_json::json;
use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};
use std::time::Duration;

/// The directories that the runtime, CNI plugins and the test write to.
const FOREIGN: [&str; 8] = [
    "containerd",
    "runc",
    "leases",
    "logs",
    "images",
    "host",
    "mount",
    VOLUME,
];

fn files(dir: &Path) -> BTreeMap<PathBuf, Vec<u8>> {
    let mut found = BTreeMap::new();
    for entry in fs::read_dir(dir).expect("a directory") {
        let path = entry.expect("an entry").path();
        // The mounts of subPaths show the volumes' files.
        if path.is_symlink()
            || path.ends_with("volume-subpaths")
            || FOREIGN.iter().any(|name| path.ends_with(name))
        {
            continue;
        }
        if path.is_dir() {
            found.extend(files(&path));
        } else if path.is_file() {
            found.insert(path.clone(), fs::read(path).expect("a file"));
        }
    }
    found
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_pod_keeps_running_with_its_data_and_the_records_are_rebuilt() {
    if ran_in_a_namespace() {
        return;
    }
    let mut world = World::new().await;
    world.images();
    let config = world.config.clone();
    let root = config.data_dir.parent().expect("a parent");
    let agent = world.start();
    world.node_is_ready().await;
    let (driver, markers) = run_pod_with_volumes(&world).await;
    let container = world.status("a ready pod", is_ready).await["containerStatuses"][0]["containerID"].take();
    world.cancel.cancel();
    agent.await.expect("a task").expect("a clean end");
    let mut older = files(root);
    let mut records = older.clone();
    records.retain(|path, _| path.extension().is_some_and(|end| end == "json"));
    assert_eq!(records.len(), 3, "{:?}", records.keys());
    // This is the record from before the pod's first volume was ready.
    older.extend(
        records
            .keys()
            .filter(|path| path.ends_with("volumes.json"))
            .map(|path| (path.clone(), b"{}".to_vec())),
    );
    for entry in fs::read_dir(&config.data_dir).expect("a directory") {
        let name = entry.expect("an entry").file_name();
        assert!(
            nodeagent_server::DATA_ENTRIES.iter().any(|own| name == *own),
            "{name:?}"
        );
    }

    for damage in sample(&Damage::ALL, 1) {
        nodeagent_server::stop_daemons(&world.config.data_dir)
            .await
            .expect("stopped");
        // A containerd that a person has started has no mark.
        let mut left = tokio::process::Command::new("containerd");
        left.arg("--config").arg(config.run_dir.join("containerd.toml"));
        let mut left = left.kill_on_drop(true).spawn().expect("containerd");
        eventually("its socket", || {
            std::os::unix::net::UnixStream::connect(config.runtime_socket()).is_ok()
        })
        .await;
        for (path, bytes) in files(root) {
            println!("{damage:?}: {}", path.display());
            let damaged = damage.apply(&bytes, older.get(&path));
            damaged
                .map_or_else(|| fs::remove_file(&path), |bytes| fs::write(&path, bytes))
                .expect("damaged");
        }
        // The first two agents don't get to refresh volumes, so they act on the damaged records.
        world.config.volume_refresh = Duration::from_hours(1);
        let agent = world.start();
        let ended = tokio::time::timeout(Duration::from_secs(60), left.wait()).await;
        ended
            .expect("the end of the earlier containerd")
            .expect("a status");
        world.cancel.cancel();
        agent.await.expect("a task").expect("a clean end");
        for rebuilds in [false, true] {
            if rebuilds {
                world.config.volume_refresh = config.volume_refresh;
            }
            world.api.change(
                "nodes",
                "",
                &config.node_name,
                json!({"status": {"conditions": []}}),
            );
            let agent = world.start();
            world.node_is_ready().await;
            eventually("the endpoints", || {
                std::net::TcpStream::connect(&config.listen).is_ok()
            })
            .await;
            let refused = streams::delete(&config.listen, &format!("/volumes/{VOLUME}")).await;
            assert!(refused.starts_with("HTTP/1.1 409"), "{refused}");
            if !rebuilds {
                assert!(refused.contains("volumes.json"), "{refused}");
            } else {
                eventually("the records", || {
                    records
                        .iter()
                        .all(|(path, bytes)| fs::read(path).is_ok_and(|now| now == *bytes))
                })
                .await;
            }
            let status = world.status("a ready pod", is_ready).await;
            assert_eq!(status["containerStatuses"][0]["containerID"], container);
            world.cancel.cancel();
            agent.await.expect("a task").expect("a clean end");
        }
    }
    let agent = world.start();
    world.delete_pod(1).await;
    assert!(driver.calls().iter().any(|call| call.starts_with("unpublish")));
    assert_marked(&markers);
    world.cancel.cancel();
    agent.await.expect("a task").expect("a clean end");
}
