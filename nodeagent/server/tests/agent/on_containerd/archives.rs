//! Imports, exports and mounts images through containerd's own API.

use super::{World, ran_on_both_versions};
use crate::node::image::{append, digest};
use nodeagent_containerd::{Archive, Client, Error};
use nodeagent_server::{CriRuntime, Runtime as _};
use serde_json::json;

const NAME: &str = "docker.io/library/saved:1";
/// The paths of so many layers don't fit into the options of a mount.
const LAYERS: usize = 50;

/// The output of `docker save`. Each layer has one file, which is named by the layer's number.
fn saved(layers: usize, content: &str, diff_id: fn(&[u8]) -> String) -> Archive {
    let mut tar = tar::Builder::new(Vec::new());
    let mut diff_ids = Vec::new();
    let paths: Vec<_> = (1..=layers).map(|number| number.to_string()).collect();
    for path in &paths {
        let mut layer = tar::Builder::new(Vec::new());
        append(&mut layer, path, content.as_bytes(), 0o644);
        let layer = layer.into_inner().expect("a layer");
        append(&mut tar, path, &layer, 0o644);
        diff_ids.push(diff_id(&layer));
    }
    let config = json!({"os": "linux", "architecture": std::env::consts::ARCH, "rootfs": {"type": "layers", "diff_ids": diff_ids}});
    let images = json!([{"Config": "config", "RepoTags": ["saved:1", "saved:2"], "Layers": paths}]);
    for (path, document) in [("config", config), ("manifest.json", images)] {
        append(&mut tar, path, document.to_string().as_bytes(), 0o644);
    }
    Archive::from_bytes(tar.into_inner().expect("an archive").into()).expect("valid")
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_image_survives_a_failed_import_garbage_collection_and_an_export() {
    if ran_on_both_versions() {
        return;
    }
    let mut world = World::new().await;
    let agent = world.start();
    world.node_is_ready().await;
    let socket = world.config.runtime_socket();
    let client = Client::new(&socket);
    let cri = CriRuntime::new(&socket);
    let id = async || cri.image(NAME).await.expect("a runtime").expect("the image").id;

    let names = client
        .import(&saved(LAYERS, "old", digest))
        .await
        .expect("imported");
    assert_eq!(names, [NAME, "docker.io/library/saved:2"]);
    let old = id().await;
    let refused = client.import(&saved(1, "wrong", |_| digest(b""))).await;
    std::assert_matches!(refused, Err(Error::Layers(_)));
    // This collects garbage.
    client.remove(&names[1]).await.expect("removed");
    let snapshots = world
        .config
        .runtime_dir()
        .join("io.containerd.snapshotter.v1.overlayfs/snapshots");
    assert!(std::fs::read_dir(snapshots).expect("snapshots").count() >= LAYERS);
    let exported = client.export(NAME).await.expect("exported");
    let exported = Archive::from_bytes(exported.into()).expect("valid");

    for (archive, last, content) in [(saved(1, "new", digest), 1, "new"), (exported, LAYERS, "old")] {
        client.import(&archive).await.expect("replaced");
        let dir = world.config.data_dir.with_file_name(content);
        std::fs::create_dir(&dir).expect("a directory");
        cri.mount_image(&id().await, &dir).await.expect("mounted");
        for file in [1, last].map(|number| dir.join(number.to_string())) {
            assert_eq!(std::fs::read_to_string(&file).expect("a file"), content);
            assert!(std::fs::write(file, "").is_err());
        }
        disk::mounts::unmount_below(&dir).expect("unmounted");
    }
    assert_eq!(id().await, old);
    world.cancel.cancel();
    agent.await.expect("a task").expect("a clean end");
}
