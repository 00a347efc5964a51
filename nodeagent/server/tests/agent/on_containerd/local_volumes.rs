//! Local volumes on a disk and behind a link, on a node whose data isn't on the disk of the
//! kubelet's directory.

use super::layouts::uid;
use super::{World, eventually, is_ready, ran_in_a_namespace};
use rustix::thread::{CapabilitySet, capabilities};
use serde_json::{Value, json};
use std::fs;
use std::os::unix::fs::MetadataExt as _;
use std::path::Path;

fn shell(dir: &Path, script: &str) -> String {
    let output = std::process::Command::new("sh")
        .args(["-ec", script])
        .current_dir(dir)
        .output()
        .expect("a shell");
    assert!(output.status.success(), "{script}: {output:?}");
    String::from_utf8_lossy(&output.stdout).trim().to_owned()
}

/// Creates a claim and its volume `pv-NAME`. Returns a pod's volume for them.
fn claim(world: &World, name: &str, mut spec: Value) -> Value {
    let volume = format!("pv-{name}");
    spec["claimRef"] = json!({"uid": name});
    world
        .api
        .put("persistentvolumes", "", &volume, json!({"spec": spec}));
    let claim = json!({"metadata": {"uid": name}, "spec": {"volumeName": volume},
        "status": {"phase": "Bound", "capacity": {"storage": "16Mi"}}});
    world.api.put("persistentvolumeclaims", "default", name, claim);
    json!({"name": name, "persistentVolumeClaim": {"claimName": name}})
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_disk_is_formatted_once_shared_grown_and_released() {
    if ran_in_a_namespace() {
        return;
    }
    let mut world = World::new().await;
    world.images();
    let config = world.config.clone();
    let root = config.data_dir.parent().expect("a parent");
    let device = shell(
        root,
        "mkdir kubelet real; mount -t tmpfs tmpfs kubelet; ln -s real link; truncate -s 16M disk; losetup -f --show disk",
    );
    // The kernel frees the device when its last user is gone, even if the test fails.
    let _open = fs::File::open(&device).expect("a device");
    shell(root, &format!("losetup -d {device}"));
    shell(root, "mkdir -p outer/inner; mount -t tmpfs tmpfs outer/inner");
    shell(root, "mount -t tmpfs --make-shared tmpfs real");
    let agent = world.start();
    world.node_is_ready().await;
    let volumes = [
        claim(&world, "disk", json!({"local": {"path": device}})),
        claim(
            &world,
            "link",
            json!({"local": {"path": root.join("link")}, "mountOptions": ["noexec"]}),
        ),
        claim(
            &world,
            "raw",
            json!({"local": {"path": device}, "volumeMode": "Block"}),
        ),
        claim(&world, "outer", json!({"local": {"path": root.join("outer")}})),
        json!({"name": "work", "emptyDir": {}}),
    ];
    let script = "echo x >> /disk/file; echo > /work/file > /outer/inner/file; echo done; trap exit TERM; sleep 1000 & wait";
    let spec = |group: u32| {
        json!({"nodeName": config.node_name, "securityContext": {"fsGroup": group}, "volumes": volumes,
            "containers": [{"name": "c", "image": "localhost/test/busybox:1", "command": ["sh", "-c", script],
                "volumeDevices": [{"name": "raw", "devicePath": "/dev/raw"}],
                "volumeMounts": [{"name": "disk", "mountPath": "/disk", "subPath": "db"}, {"name": "outer", "mountPath": "/outer"},
                    {"name": "link", "mountPath": "/link"}, {"name": "work", "mountPath": "/work"}]}]})
    };
    world.pod(spec(1000));
    world.status("a ready pod", is_ready).await;
    eventually("the log", || world.log("c", 0).contains("F done")).await;
    let dir = config.kubelet_dir.join("pods").join(uid(&world));
    // From 1.2 on, runc clears such flags inside the container, also under a kubelet.
    let options = shell(&dir, "findmnt -no OPTIONS -M volumes/*local-volume/pv-link");
    assert!(options.contains("noexec"), "{options}");
    assert_eq!(
        shell(&dir, "find * -name file -o -type l | LC_ALL=C sort | xargs"),
        "volume-subpaths/pv-disk/c/0/file volumeDevices/kubernetes.io~local-volume/pv-raw \
         volumes/kubernetes.io~empty-dir/work/file volumes/kubernetes.io~local-volume/pv-disk/db/file"
    );
    let status = |path: &Path| path.metadata().expect("a file");
    assert_eq!(
        shell(
            &dir,
            "stat -c %a . volumes containers/c volumes/*local* volume-subpaths | uniq"
        ),
        "750"
    );
    assert_eq!(
        status(&dir.join("volumes/kubernetes.io~empty-dir/work")).dev(),
        status(&config.data_dir).dev()
    );

    let mount = config
        .kubelet_dir
        .join("plugins/kubernetes.io/local-volume/mounts/pv-disk");
    let has_lines =
        |count| fs::read_to_string(mount.join("db/file")).is_ok_and(|text| text.lines().count() == count);
    let groups = || [mount.join("db/file"), root.join("real")].map(|path| status(&path).gid());
    world
        .api
        .put("pods", "default", "second", json!({"spec": spec(2000)}));
    eventually("the second pod", || has_lines(2)).await;
    world.api.delete_pod("default", "second", 1);
    eventually("its end", || world.api.get("pods", "default", "second").is_none()).await;
    assert_eq!(groups(), [1000; 2]);

    shell(root, &format!("truncate -s 32M disk; losetup -c {device}"));
    let larger = json!({"spec": {"capacity": {"storage": "32Mi"}}});
    world.api.change("persistentvolumes", "", "pv-disk", larger);
    let reported = || {
        world
            .api
            .get("persistentvolumeclaims", "default", "disk")
            .unwrap()["status"]
            .clone()
    };
    // Without this capability, the kernel doesn't grow a mounted ext4.
    if capabilities(None)
        .unwrap()
        .effective
        .contains(CapabilitySet::SYS_RESOURCE)
    {
        eventually("the new size", || reported()["capacity"]["storage"] == "32Mi").await;
        let size = rustix::fs::statvfs(&mount).unwrap();
        assert!(size.f_blocks * size.f_frsize > 16 << 20);
    } else {
        eventually("the refusal", || {
            world
                .api
                .list("events")
                .iter()
                .any(|event| event.to_string().contains("resize2fs failed"))
        })
        .await;
        assert_eq!(reported()["capacity"]["storage"], "16Mi");
        // The next pod would wait for the expansion.
        let smaller = json!({"spec": {"capacity": {"storage": "16Mi"}}});
        world.api.change("persistentvolumes", "", "pv-disk", smaller);
    }

    shell(
        root,
        "mkdir real/late; mount -t tmpfs tmpfs real/late; test -b kubelet/plugins/*/volumeDevices/pv-raw/*",
    );
    world.delete_pod(1).await;
    assert_eq!(
        shell(
            root,
            "find kubelet/pods data/pods kubelet/plugins/*/*/mounts kubelet/plugins/*/volumeDevices -mindepth 1"
        ),
        ""
    );
    shell(
        root,
        "mountpoint outer/inner; ls outer/inner/file; umount real/late",
    );
    world.pod(spec(3000));
    eventually("the data of all three pods", || has_lines(3)).await;
    assert_eq!(groups(), [3000; 2]);
    world.delete_pod(1).await;
    world.cancel.cancel();
    agent.await.expect("a task").expect("a clean end");
}
