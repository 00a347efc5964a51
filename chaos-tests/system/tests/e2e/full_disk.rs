//! A node whose disk is full to the last byte heals by itself: the pod that fills it has to go, and a
//! critical pod starts.

use crate::images::{BUSYBOX, Image};
use crate::world::{World, succeed};
use std::process::Command;

/// The size of the node's own disk, so that the machine's isn't filled.
const DISK_BYTES: u64 = 600 << 20;
const HOG: &str = r#"
apiVersion: v1
kind: Pod
metadata: {name: hog}
spec:
  terminationGracePeriodSeconds: 1
  containers:
  - name: c
    image: docker.io/test/busybox:1
    imagePullPolicy: Never
    command: [sh, -c, "cat /dev/zero > /data/fill; exec sleep 3600"]
    volumeMounts: [{name: data, mountPath: /data}]
  volumes: [{name: data, emptyDir: {}}]
"#;

#[test]
fn a_full_disk_heals_by_itself() {
    let profile = format!("e2e-disk-{}", std::process::id());
    let world = World::existing(&profile);
    let disk = world.file("disk", "");
    let file = std::fs::File::options().write(true).open(&disk).expect("a file");
    file.set_len(DISK_BYTES).expect("a sparse file");
    let directory = format!("/var/lib/trireme/{profile}/nodes/{profile}-1");
    std::fs::create_dir_all(&directory).expect("the node's folder");
    let mut format = Command::new("mkfs.ext4");
    format.args(["-q", "-m", "0"]).arg(&disk);
    succeed(format);
    let mut mount = Command::new("mount");
    mount.args(["-o", "loop"]).arg(&disk).arg(&directory);
    succeed(mount);
    // Deleting the cluster unmounts it.
    let printed = world.trireme(&["up", "--nodes", "1"]);
    assert!(
        printed.contains(&format!("MiB are free for {directory}")),
        "{printed}"
    );
    let archive = world.file("busybox.tar", "");
    Image::new().pack(BUSYBOX, &archive);
    world.trireme(&["image", "load", &archive.to_string_lossy()]);

    world.apply(HOG, &[]);
    let path = "jsonpath={.status.reason}: {.status.message}";
    let said = world.kubectl_until(&["get", "pod", "hog", "-o", path], |text| {
        text.starts_with("Evicted")
    });
    assert!(said.contains("low on resource: ephemeral-storage"), "{said}");
    let path = "jsonpath={.items[0].status.conditions[?(@.type==\"DiskPressure\")].status}";
    world.kubectl_until(&["get", "nodes", "-o", path], |status| status == "True");
    // The condition stays for five more minutes, in which the node takes only critical pods.
    let critical = r#"--overrides={"spec": {"priorityClassName": "system-node-critical", "tolerations": [{"operator": "Exists"}]}}"#;
    world.kubectl(&["run", "after", "--image=trireme/hello:1", critical]);
    world.kubectl(&["wait", "pod/after", "--for=condition=Ready", "--timeout=120s"]);
}
