//! Nodes pull from a real registry: Debian's `docker-registry` on the host's end of the cluster's network.

pub mod addon;

use crate::loopback::Running;
use crate::world::{World, succeed, text, wait};
use serde_json::{Value, json};
use sha2::{Digest as _, Sha256};
use std::path::Path;
use std::process::Command;

#[test]
fn a_pod_runs_an_image_that_its_node_pulled_from_a_registry() {
    // The mirror's address depends on the cluster's, so the cluster is created first and gets the
    // mirror later.
    let world = World::up("registry", 2);
    let host = host_address(&world);
    let directory = tempfile::tempdir().expect("a folder");
    let config = directory.path().join("registry.yml");
    std::fs::write(
        &config,
        format!(
            "version: 0.1\nlog: {{level: warn}}\nstorage: {{filesystem: {{rootdirectory: {}}}}}\nhttp: {{addr: \"{host}:5000\"}}\n",
            directory.path().join("data").display()
        ),
    )
    .expect("a configuration");
    let mut registry = Command::new("docker-registry");
    registry.arg("serve").arg(&config);
    let registry = Running::start(registry, directory.path(), "registry");
    assert!(
        wait(|| std::net::TcpStream::connect(format!("{host}:5000")).is_ok()),
        "the registry does not listen"
    );
    let socket = format!("/run/trireme/{0}/nodes/{0}-1/containerd.sock", world.profile);
    let ctr = |args: &[&str]| {
        let mut command = Command::new("ctr");
        command
            .args(["--address", &socket, "--namespace", "k8s.io", "images"])
            .args(args);
        command
    };
    let pushed = format!("{host}:5000/pulled/hello:7");
    succeed(ctr(&["tag", "docker.io/trireme/hello:1", &pushed]));
    succeed(ctr(&["push", "--plain-http", &pushed]));
    succeed(ctr(&["rm", &pushed]));

    world.trireme(&["stop"]);
    // Stopping the cluster removes its network and with it the registry's address, which returns
    // with the cluster.
    world.trireme(&[
        "up",
        "--registry-mirror",
        &format!("registry.example=http://{host}:5000"),
    ]);
    world.kubectl(&[
        "run",
        "pulled",
        "--image=registry.example/pulled/hello:7",
        "--image-pull-policy=Always",
    ]);
    world.kubectl(&["wait", "pod/pulled", "--for=condition=Ready", "--timeout=120s"]);
    world.kubectl(&["run", "absent", "--image=registry.example/pulled/absent:1"]);
    world.kubectl_until(&["get", "pod", "absent"], |line| {
        line.contains("ErrImagePull") || line.contains("ImagePullBackOff")
    });
    nodes_download_each_blob_once(&world, &registry, directory.path());
}

fn nodes_download_each_blob_once(world: &World, registry: &Running, directory: &Path) {
    // The shared images outlive a cluster, so each run has its own layers.
    let layer = |name: &str| {
        let content = directory.join(name).display().to_string();
        let mut header = tar::Header::new_gnu();
        header.set_size(content.len() as u64);
        header.set_mode(0o644);
        header.set_uid(0);
        header.set_gid(0);
        let mut archive = tar::Builder::new(Vec::new());
        archive
            .append_data(&mut header, name, content.as_bytes())
            .expect("appended");
        store_blob(
            directory,
            "layer.v1.tar",
            &archive.into_inner().expect("an archive"),
        )
    };
    // These images have no program, so their pods only pull them.
    let pull = |tag: &str, layers: &[Value], nodes: &[u8]| {
        store_image(directory, tag, layers);
        let image = format!("registry.example/shared:{tag}");
        let pods: Vec<_> = nodes.iter().map(|node| {
            json!({"apiVersion": "v1", "kind": "Pod", "metadata": {"name": format!("{tag}-{node}")}, "spec": {
                "nodeName": format!("{}-{node}", world.profile),
                "restartPolicy": "Never",
                "containers": [{"name": "c", "image": image, "command": ["/absent"]}],
            }})
        }).collect();
        let file = directory.join("pods.json");
        let list = json!({"apiVersion": "v1", "kind": "List", "items": pods});
        std::fs::write(&file, list.to_string()).expect("written");
        world.kubectl(&["create", "-f", &file.to_string_lossy()]);
        for node in nodes {
            let selector = format!("--field-selector=reason=Pulled,involvedObject.name={tag}-{node}");
            world.kubectl_until(&["get", "events", &selector], |events| events.contains(&image));
        }
    };
    let [everywhere, base, top] = ["everywhere", "base", "top"].map(layer);
    pull("together", std::slice::from_ref(&everywhere), &[1, 2]);
    pull("first", std::slice::from_ref(&base), &[1]);
    pull("second", &[base.clone(), top.clone()], &[2]);
    let downloads = [everywhere, base, top].map(|layer| {
        let digest = layer["digest"].as_str().expect("a digest");
        let request = format!("\"GET /v2/shared/blobs/{digest}");
        assert!(
            wait(|| registry.log().contains(&request)),
            "{request} isn't logged"
        );
        registry.log().matches(&request).count()
    });
    assert_eq!(downloads, [1, 1, 1]);
}

/// Writes the image `shared:TAG` into the registry's storage.
fn store_image(directory: &Path, tag: &str, layers: &[Value]) {
    let diff_ids: Vec<_> = layers.iter().map(|layer| &layer["digest"]).collect();
    let architecture = if cfg!(target_arch = "aarch64") {
        "arm64"
    } else {
        "amd64"
    };
    let config = json!({"architecture": architecture, "os": "linux", "rootfs": {"type": "layers", "diff_ids": diff_ids}});
    let manifest = json!({
        "schemaVersion": 2,
        "mediaType": "application/vnd.oci.image.manifest.v1+json",
        "config": store_blob(directory, "config.v1+json", config.to_string().as_bytes()),
        "layers": layers,
    });
    let stored = store_blob(directory, "manifest.v1+json", manifest.to_string().as_bytes());
    let digest = stored["digest"].as_str().expect("a digest");
    for link in [
        format!("revisions/{}", digest.replace(':', "/")),
        format!("tags/{tag}/current"),
    ] {
        store(
            directory,
            &format!("repositories/shared/_manifests/{link}/link"),
            digest.as_bytes(),
        );
    }
}

/// Returns the blob's descriptor.
fn store_blob(directory: &Path, kind: &str, bytes: &[u8]) -> Value {
    let hash = hex::encode(Sha256::digest(bytes));
    let digest = format!("sha256:{hash}");
    store(
        directory,
        &format!("blobs/sha256/{}/{hash}/data", &hash[..2]),
        bytes,
    );
    store(
        directory,
        &format!("repositories/shared/_layers/sha256/{hash}/link"),
        digest.as_bytes(),
    );
    json!({"mediaType": format!("application/vnd.oci.image.{kind}"), "digest": digest, "size": bytes.len()})
}

fn store(directory: &Path, path: &str, bytes: &[u8]) {
    let path = directory.join("data/docker/registry/v2").join(path);
    std::fs::create_dir_all(path.parent().expect("a parent")).expect("a directory");
    std::fs::write(path, bytes).expect("written");
}

/// The host's address in the cluster's network: `.254`, while the API server has `.1`.
fn host_address(world: &World) -> String {
    let server = world.kubectl(&["config", "view", "-o", "jsonpath={.clusters[0].cluster.server}"]);
    let address = text(server.trim().trim_start_matches("https://").as_bytes());
    let network = address.rsplit_once('.').expect("an IPv4 address").0.to_owned();
    format!("{network}.254")
}
