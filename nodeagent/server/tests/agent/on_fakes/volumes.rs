//! Where volumes are, who may mount them, and what follows when a CSI driver fails.

use super::panics::send;
use super::{Arc, FakeHost, World, eventually};
use crate::node::storage_driver::StorageDriver;
use nodeagent_server::NodeHost as _;
use serde_json::{Value, json};
use std::path::{Path, PathBuf};
use tonic::Code;

const ATTACHMENT: &str = "csi-7eff68abebae30be33a79c8349459899c282dee6aee704df13d6b3b520641c4b";

/// Creates a pod that mounts all its volumes. Its UID and its container have its name.
fn pod(world: &World, name: &str, volumes: &[Value]) {
    let mount = |volume: &Value| json!({"name": volume["name"], "mountPath": volume["name"]});
    let mounts: Vec<_> = volumes.iter().map(mount).collect();
    let pod = json!({"metadata": {"uid": name}, "spec": {"nodeName": "n1", "volumes": volumes,
        "containers": [{"name": name, "image": "busybox:1", "volumeMounts": mounts}]}});
    world.api.put("pods", "default", name, pod);
}

/// Creates the PersistentVolume `pv` and its claim. Returns the volumes of a pod that uses it.
fn claim(world: &World, mut spec: Value) -> [Value; 1] {
    spec["claimRef"] = json!({"uid": "c"});
    world
        .api
        .put("persistentvolumes", "", "pv", json!({"spec": spec}));
    let claim = json!({"metadata": {"uid": "c"}, "spec": {"volumeName": "pv"}, "status": {"phase": "Bound"}});
    world.api.put("persistentvolumeclaims", "default", "c", claim);
    [json!({"name": "data", "persistentVolumeClaim": {"claimName": "c"}})]
}

/// Waits for the pod's container, and returns the sources of its mounts.
async fn runs(world: &World, name: &str) -> Vec<PathBuf> {
    eventually(name, || world.runtime.configuration(name).is_some()).await;
    let mounts = world.runtime.configuration(name).expect("a container").mounts;
    mounts.into_iter().map(|mount| mount.host_path.into()).collect()
}

async fn ends(world: &World, name: &str) {
    world.api.delete_pod("default", name, 1);
    eventually("the pod's end", || {
        world.api.get("pods", "default", name).is_none()
    })
    .await;
}

async fn write(world: &World, file: &Path) {
    world.host.write_file(file, b"", 0o600).await.expect("a file");
}

/// Returns a node that isn't started yet, its driver, and an attached volume.
async fn with_driver() -> (World, StorageDriver, [Value; 1]) {
    let mut world = World::new().await;
    let driver = StorageDriver::default();
    world.config.kubelet_dir = world.config.data_dir.with_file_name("k");
    let registry = world.config.kubelet_dir.join("plugins_registry");
    std::fs::create_dir_all(&registry).expect("a directory");
    driver.serve(&registry.join("a.sock"));
    write(&world, &registry.join("a.sock")).await;
    world.api.put(
        "volumeattachments",
        "",
        ATTACHMENT,
        json!({"status": {"attached": true}}),
    );
    let spec = json!({"csi": {"driver": "example.com", "volumeHandle": "v1"}, "capacity": {"storage": "9"}});
    let volumes = claim(&world, spec);
    (world, driver, volumes)
}

/// Returns the driver's calls for volumes, without arguments and repetitions.
fn story(driver: &StorageDriver) -> String {
    let calls = driver.calls();
    let mut names: Vec<_> = calls
        .iter()
        .filter_map(|call| Some(call.split_once(" v1")?.0))
        .collect();
    names.dedup();
    names.join(" ")
}

fn node_status(world: &World) -> Value {
    world.api.get("nodes", "", "n1").unwrap_or_default()["status"].clone()
}

#[tokio::test]
async fn with_se_linux_the_runtime_relabels_all_mounts_but_those_of_the_host() {
    for has_se_linux in [false, true] {
        let mut world = World::new().await;
        if has_se_linux {
            world.host = Arc::new(FakeHost::new(4, 8 << 30).with_se_linux());
        }
        let provisioned = world.config.volumes_dir().join("pvc-1");
        let [data] = claim(&world, json!({"hostPath": {"path": provisioned}}));
        world.pod(json!({
            "volumes": [data, {"name": "e", "emptyDir": {}}, {"name": "h", "hostPath": {"path": "/srv"}}],
            "containers": [{"name": "c", "image": "busybox:1", "volumeMounts": [
                {"name": "data", "mountPath": "/data"},
                {"name": "e", "mountPath": "/e", "readOnly": true},
                {"name": "e", "mountPath": "/part", "subPath": "part"},
                {"name": "h", "mountPath": "/h"}]}]}));
        let _agent = world.start();
        runs(&world, "c").await;
        let mounts = world.runtime.configuration("c").expect("a container").mounts;
        let relabeled = mounts.iter().filter(|mount| mount.relabel);
        let relabeled: Vec<_> = relabeled.map(|mount| mount.container_path.as_str()).collect();
        let expected = if has_se_linux {
            "/data /e /part /etc/hosts /dev/termination-log"
        } else {
            ""
        };
        assert_eq!(relabeled.join(" "), expected);
    }
}

#[tokio::test]
async fn new_pods_get_the_kubelets_layout_but_an_old_empty_dir_and_the_files_of_a_kubelet_stay() {
    let mut world = World::new().await;
    let own = world.config.pods_dir();
    let public = world.config.kubelet_dir.join("pods");
    let [share] = claim(&world, json!({"nfs": {"server": "nas", "path": "/"}}));
    let volumes = [
        json!({"name": "e", "emptyDir": {}}),
        json!({"name": "m", "configMap": {"name": "m", "optional": true}}),
        json!({"name": "s", "secret": {"secretName": "s", "optional": true}}),
        json!({"name": "d", "downwardAPI": {}}),
        share,
    ];
    let layout = |dir: PathBuf, volumes: &str| {
        let volumes = volumes
            .split(' ')
            .map(|name| dir.join(format!("volumes/kubernetes.io~{name}")));
        volumes.chain([dir.join("etc-hosts")]).collect::<Vec<_>>()
    };
    let stock = |dir| layout(dir, "empty-dir/e configmap/m secret/s downward-api/d nfs/pv");
    let old = layout(
        own.join("old"),
        "empty-dir/e projected/m projected/s projected/d nfs/data",
    );
    let mut foreign = stock(public.join("taken"));
    foreign.push(public.join("taken/plugins/ready"));
    for file in old.iter().chain(&foreign) {
        write(&world, file).await;
    }
    // An old emptyDir stays where it is, and is mounted at the kubelet's path.
    let stored = &old[0];
    // Running containers have the hosts file mounted, so it stays too.
    let mut moved = stock(public.join("old"));
    moved[5].clone_from(&old[5]);
    let _agent = world.start();
    for (name, wanted) in [
        ("new", stock(public.join("new"))),
        ("old", moved),
        ("taken", stock(own.join("taken"))),
    ] {
        pod(&world, name, &volumes);
        assert_eq!(runs(&world, name).await[..wanted.len()], wanted);
        if name == "old" {
            let record = world.host.read_file(&own.join("old/volumes.json")).await.unwrap();
            assert!(String::from_utf8_lossy(&record).contains(stored.to_str().unwrap()));
            assert!(world.host.is_mount_point(&wanted[0]).await.unwrap());
        }
        ends(&world, name).await;
    }
    let mut left = world.host.paths();
    left.retain(|path| path.starts_with(&own) || path.starts_with(&public));
    foreign.sort();
    assert_eq!(left, foreign);
}

#[tokio::test]
async fn a_pod_waits_rather_than_run_without_its_mount_options_or_its_medium() {
    let mut world = World::new().await;
    let _agent = world.start();
    let [claimed] = claim(
        &world,
        json!({"hostPath": {"path": "/data"}, "mountOptions": ["hard"]}),
    );
    pod(&world, "p", &[claimed]);
    pod(
        &world,
        "q",
        &[json!({"name": "e", "emptyDir": {"medium": "memory"}})],
    );
    world
        .warning("FailedMount", "mount options are not supported")
        .await;
    world
        .warning("FailedMount", "unknown storage medium \"memory\"")
        .await;
}

#[tokio::test]
async fn a_pod_that_skipped_the_scheduler_waits_for_the_right_node_and_for_the_only_user() {
    let mut world = World::new().await;
    let agent = world.start();
    let term = json!({"matchExpressions": [{"key": "disk", "operator": "Exists"}]});
    let spec = json!({"hostPath": {"path": "/data"}, "accessModes": ["ReadWriteOncePod"],
        "nodeAffinity": {"required": {"nodeSelectorTerms": [term]}}});
    let volumes = claim(&world, spec);
    let group = json!({"metadata": {"annotations": {"pv.beta.kubernetes.io/gid": "7"}}});
    world.api.change("persistentvolumes", "", "pv", group);
    pod(&world, "a", &volumes);
    world
        .warning("FailedMount", "NodeAffinity check failed for volume \"pv\"")
        .await;
    world
        .api
        .change("nodes", "", "n1", json!({"metadata": {"labels": {"disk": ""}}}));
    runs(&world, "a").await;
    assert_eq!(
        world
            .runtime
            .configuration("a")
            .unwrap()
            .security
            .supplemental_groups,
        [7]
    );

    world.cancel.cancel();
    agent.await.expect("a task").expect("a clean end");
    pod(&world, "b", &volumes);
    let _agent = world.start();
    world
        .warning("FailedMount", "already in use by another pod")
        .await;
    assert_eq!(world.runtime.configuration("b"), None);
    ends(&world, "a").await;
    runs(&world, "b").await;
}

#[tokio::test]
async fn a_failed_call_is_undone_only_if_it_may_have_had_an_effect() {
    let cases = [
        ("stage", Code::InvalidArgument, "stage"),
        ("stage", Code::DeadlineExceeded, "stage unstage"),
        ("publish", Code::InvalidArgument, "stage publish unstage"),
        ("publish", Code::Aborted, "stage publish unpublish unstage"),
    ];
    futures::future::join_all(cases.map(|(call, code, wanted)| async move {
        let (mut world, driver, volumes) = with_driver().await;
        driver.fail(Some((call, code)));
        let _agent = world.start();
        pod(&world, "p", &volumes);
        world.warning("FailedMount", "rpc error").await;
        let record = world
            .config
            .kubelet_dir
            .join("pods/p/volumes/kubernetes.io~csi/pv/vol_data.json");
        eventually("a record only of what may be published", || {
            world.host.paths().contains(&record) == wanted.contains("unpublish")
        })
        .await;
        assert!(node_status(&world)["volumesInUse"].is_array());
        ends(&world, "p").await;
        assert_eq!(story(&driver), wanted);
    }))
    .await;
}

#[tokio::test]
async fn a_volume_that_cannot_be_unstaged_holds_up_no_pod_and_stays_attached_over_a_restart() {
    let (mut world, driver, volumes) = with_driver().await;
    let kubelet_record = format!("plugins/kubernetes.io/csi/example.com/{:064}/vol_data.json", 0);
    let kubelet_record = world.config.kubelet_dir.join(kubelet_record);
    let record = br#"{"driverName": "example.com", "volumeHandle": "foreign"}"#;
    world
        .host
        .write_file(&kubelet_record, record, 0o600)
        .await
        .unwrap();
    driver.fail(Some(("unstage", Code::InvalidArgument)));
    let agent = world.start();
    for name in ["a", "b"] {
        pod(&world, name, &volumes);
        runs(&world, name).await;
        ends(&world, name).await;
    }
    world.cancel.cancel();
    agent.await.expect("a task").expect("a clean end");
    world
        .api
        .change("nodes", "", "n1", json!({"status": {"volumesInUse": null}}));
    let _agent = world.start();
    eventually("a volume in use", || {
        node_status(&world)["volumesInUse"].is_array()
    })
    .await;
    driver.fail(None);
    eventually("no volume in use", || {
        node_status(&world)["volumesInUse"].is_null()
    })
    .await;
    assert_eq!(story(&driver), ["stage publish unpublish unstage"; 2].join(" "));
    assert!(!driver.calls().concat().contains("foreign"));
}

#[tokio::test]
async fn a_mounted_volume_stays_attached_when_its_driver_stops_requiring_that() {
    let (mut world, driver, volumes) = with_driver().await;
    let _agent = world.start();
    pod(&world, "p", &volumes);
    runs(&world, "p").await;
    let object = json!({"spec": {"attachRequired": false, "requiresRepublish": true}});
    world.api.put("csidrivers", "", "example.com", object);
    eventually("a second publishing", || {
        driver.calls().concat().matches("publish").count() > 1
    })
    .await;
    let record = world
        .config
        .kubelet_dir
        .join("pods/p/volumes/kubernetes.io~csi/pv/vol_data.json");
    let record = world.host.read_file(&record).await.unwrap();
    assert!(!String::from_utf8_lossy(&record).contains("unattached"));
}

#[tokio::test]
async fn a_failing_driver_does_not_keep_a_deleted_pods_files_on_the_disk() {
    let (mut world, driver, [claimed]) = with_driver().await;
    driver.fail(Some(("unpublish", Code::Internal)));
    let _agent = world.start();
    pod(&world, "p", &[json!({"name": "e", "emptyDir": {}}), claimed]);
    let file = runs(&world, "p").await[0].join("file");
    write(&world, &file).await;
    world.api.delete_pod("default", "p", 1);
    world.warning("FailedUnMount", "rpc error").await;
    assert!(!world.host.paths().contains(&file));
}

#[tokio::test]
async fn a_claim_recovers_from_an_expansion_that_the_driver_refuses() {
    let (mut world, driver, volumes) = with_driver().await;
    let _agent = world.start();
    let status = || world.api.get("persistentvolumeclaims", "default", "c").unwrap()["status"].clone();
    let allocate = |size: &str| {
        let status = json!({"capacity": {"storage": "1"}, "allocatedResources": {"storage": size},
            "allocatedResourceStatuses": {"storage": "NodeResizePending"}});
        world.api.change(
            "persistentvolumeclaims",
            "default",
            "c",
            json!({"status": status}),
        );
    };
    driver.fail(Some(("expand", Code::Internal)));
    allocate("9");
    pod(&world, "p", &volumes);
    world
        .warning("FailedMount", "Setup failed while expanding volume")
        .await;
    assert_eq!(world.runtime.configuration("p"), None);
    driver.fail(Some(("expand", Code::OutOfRange)));
    runs(&world, "p").await;
    assert_eq!(
        status()["allocatedResourceStatuses"]["storage"],
        "NodeResizeInfeasible"
    );
    driver.fail(None);
    allocate("5");
    eventually("the smaller size", || status()["capacity"]["storage"] == "5").await;
    assert!(driver.calls().ends_with(&["expand v1 5".into()]));

    // A volume that can't grow while it is in use keeps no pod waiting.
    driver.fail(Some(("expand", Code::FailedPrecondition)));
    allocate("9");
    pod(&world, "q", &volumes);
    runs(&world, "q").await;
}

#[tokio::test]
async fn a_drivers_limit_is_updated_and_a_pod_beyond_it_fails() {
    let (mut world, driver, volumes) = with_driver().await;
    let object = json!({"spec": {"nodeAllocatableUpdatePeriodSeconds": 1}});
    world.api.put("csidrivers", "", "example.com", object);
    let _agent = world.start();
    let limit = || {
        world.api.get("csinodes", "", "n1").unwrap_or_default()["spec"]["drivers"][0]["allocatable"]["count"]
            .clone()
    };
    eventually("the first limit", || limit() == 8).await;
    driver.lose_a_slot();
    eventually("the lower limit", || limit() == 7).await;
    let status = json!({"attached": false, "attachError": {"errorCode": Code::ResourceExhausted as i32}});
    world
        .api
        .put("volumeattachments", "", ATTACHMENT, json!({"status": status}));
    pod(&world, "p", &volumes);
    world.phase("Failed").await;
    assert_eq!(
        world.api.get("pods", "default", "p").unwrap()["status"]["reason"],
        "VolumeAttachmentLimitExceeded"
    );
    eventually("no volume in use", || {
        node_status(&world)["volumesInUse"].is_null()
    })
    .await;
    assert_eq!(story(&driver), "");
}

#[tokio::test]
async fn a_block_volume_has_the_kubelets_paths_unless_an_earlier_release_has_set_it_up() {
    for is_old in [false, true] {
        let (mut world, driver, volumes) = with_driver().await;
        world.config.listen = test_ports::free_address();
        world.api.change(
            "persistentvolumes",
            "",
            "pv",
            json!({"spec": {"volumeMode": "Block"}}),
        );
        let root = world.config.kubelet_dir.clone();
        let plugin = root.join("plugins/kubernetes.io/csi");
        let [mut staging, mut target, map] =
            ["staging/pv", "publish/pv/p", "pv/dev/p"].map(|path| plugin.join("volumeDevices").join(path));
        if is_old {
            staging = plugin.join(
                "example.com/3bfc269594ef649228e9a74bab00f042efc91d5acc6fbee31a382e80d42388fe/globalmount",
            );
            target = root.join("pods/p/volumes/kubernetes.io~csi/pv/mount");
            write(&world, &staging).await;
            write(&world, &target).await;
        }
        let _agent = world.start();
        let spec = json!({"nodeName": "n1", "volumes": volumes, "containers": [{"name": "p", "image": "busybox:1",
            "volumeDevices": [{"name": "data", "devicePath": "/dev/data"}]}]});
        world.api.put(
            "pods",
            "default",
            "p",
            json!({"metadata": {"uid": "p"}, "spec": spec}),
        );
        world.ready("True").await;
        assert!(
            world
                .host
                .paths()
                .contains(&root.join("pods/p/volumeDevices/kubernetes.io~csi/pv"))
        );
        eventually("the endpoints", || {
            std::net::TcpStream::connect(&world.config.listen).is_ok()
        })
        .await;
        let metrics = send(&world, "GET", "/metrics").await;
        for (name, value) in [("used_bytes", 300), ("available_bytes", 500), ("inodes", 9)] {
            let line = format!(
                "kubelet_volume_stats_{name}{{namespace=\"default\",persistentvolumeclaim=\"c\"}} {value}\n"
            );
            assert!(metrics.contains(&line), "{metrics}");
        }
        ends(&world, "p").await;
        assert_eq!(
            driver.paths(),
            [staging.clone(), target.clone(), map, target, staging]
        );
        let mut left = world.host.paths();
        left.retain(|path| path.iter().any(|part| part == "pods" || part == "plugins"));
        assert_eq!(left, Vec::<PathBuf>::new());
    }
}

#[tokio::test]
async fn a_volume_that_is_being_detached_is_not_mounted() {
    let (mut world, driver, volumes) = with_driver().await;
    let metadata = json!({"deletionTimestamp": "2026-01-01T00:00:00Z", "finalizers": ["attacher"]});
    let status = |device: &str| json!({"attached": true, "attachmentMetadata": {"device": device}});
    world.api.put(
        "volumeattachments",
        "",
        ATTACHMENT,
        json!({"metadata": metadata, "status": status("old")}),
    );
    let _agent = world.start();
    eventually("the driver", || !driver.calls().is_empty()).await;
    pod(&world, "p", &volumes);
    eventually("a volume in use", || {
        node_status(&world)["volumesInUse"].is_array()
    })
    .await;
    pod(&world, "later", &[]);
    runs(&world, "later").await;
    world.api.put(
        "volumeattachments",
        "",
        ATTACHMENT,
        json!({"status": status("new")}),
    );
    runs(&world, "p").await;
    assert_eq!(driver.calls()[1], "stage v1 new");
}

#[tokio::test]
async fn a_pod_that_outlasts_a_reboot_unstages_its_claim_and_keeps_its_empty_dir() {
    let (mut world, driver, [claimed]) = with_driver().await;
    let agent = world.start();
    pod(&world, "p", &[json!({"name": "e", "emptyDir": {}}), claimed]);
    let file = runs(&world, "p").await[0].join("kept");
    write(&world, &file).await;
    world.ready("True").await;
    world.host.shut_down(true);
    world.cancel.cancel();
    agent.await.expect("a task").expect("a clean end");
    assert_eq!(story(&driver), "stage publish unpublish unstage");
    world.host.shut_down(false);
    // The fake host takes every recorded volume for mounted.
    let record = world.config.pods_dir().join("p/volumes.json");
    world.host.remove_tree(&record).await.expect("removed");
    let _agent = world.start();
    eventually("the pod to run again", || !world.runtime.running().is_empty()).await;
    assert_eq!(story(&driver), "stage publish unpublish unstage stage publish");
    assert!(world.host.paths().contains(&file));
}

#[tokio::test]
async fn a_provisioned_directory_is_not_deleted_while_a_pod_is_mounting_it() {
    let mut world = World::new().await;
    world.config.listen = test_ports::free_address();
    let name = format!("pvc-{:032}", 1);
    let directory = world.config.volumes_dir().join(&name);
    let volumes = claim(&world, json!({}));
    let volume = json!({"spec": {"hostPath": {"path": directory}, "claimRef": {"uid": "c"}}});
    world.api.put("persistentvolumes", "", &name, volume);
    let bound = json!({"spec": {"volumeName": name}});
    world.api.change("persistentvolumeclaims", "default", "c", bound);
    let record = world.config.pods_dir().join("p/volumes.json");
    world.host.stall_writes(Some(record.as_path()));
    let _agent = world.start();
    pod(&world, "p", &volumes);
    eventually("the directory", || world.host.paths().contains(&directory)).await;
    eventually("the endpoints", || {
        std::net::TcpStream::connect(&world.config.listen).is_ok()
    })
    .await;

    let path = format!("/volumes/{name}");
    let resume = async {
        // The request reaches the agent while another pod starts.
        pod(&world, "later", &[]);
        runs(&world, "later").await;
        world.host.stall_writes(None);
    };
    let (response, ()) = tokio::join!(send(&world, "DELETE", &path), resume);
    assert!(response.starts_with("HTTP/1.1 409"), "{response}");
    assert!(world.host.paths().contains(&directory));
}

#[tokio::test]
async fn a_volume_stays_staged_until_a_damaged_record_is_known_to_be_of_another() {
    let (mut world, driver, volumes) = with_driver().await;
    let _agent = world.start();
    pod(&world, "p", &volumes);
    runs(&world, "p").await;
    let record = "pods/q/volumes/kubernetes.io~csi/other/vol_data.json";
    write(&world, &world.config.kubelet_dir.join(record)).await;
    ends(&world, "p").await;
    assert_eq!(story(&driver), "stage publish unpublish");
    assert!(node_status(&world)["volumesInUse"].is_array());

    let other = json!({"spec": {"csi": {"driver": "example.com", "volumeHandle": "v2"}}});
    world.api.put("persistentvolumes", "", "other", other);
    eventually("the unstaging", || story(&driver).ends_with("unstage")).await;
}

#[tokio::test]
async fn a_block_volume_is_unstaged_although_its_record_cannot_be_read() {
    let (mut world, driver, volumes) = with_driver().await;
    let block = json!({"spec": {"volumeMode": "Block"}});
    world.api.change("persistentvolumes", "", "pv", block);
    let _agent = world.start();
    let container = json!({"name": "p", "image": "busybox:1",
        "volumeDevices": [{"name": "data", "devicePath": "/dev/data"}]});
    world.pod(json!({"volumes": volumes, "containers": [container]}));
    world.ready("True").await;
    let record = "plugins/kubernetes.io/csi/volumeDevices/pv/data/vol_data.json";
    let record = world.config.kubelet_dir.join(record);
    assert!(world.host.paths().contains(&record));
    world.host.fail_reads(Some(record.as_path()));
    ends(&world, "p").await;
    assert_eq!(story(&driver), "stage publish unpublish unstage");
}
