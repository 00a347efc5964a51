//! Clusters, stores and backups that released versions have written open with this one, and keep everything.
//!
//! The clusters' names and addresses are those of a user's own default cluster, so they get network and mount
//! namespaces of their own, which end with the test.

use crate::certificates::mode;
use crate::loopback::{Running, trireme};
use crate::namespaces::{self, run_inside};
use crate::world::{World, get, succeed, wait};
use base64::Engine as _;
use serde_json::json;
use std::path::Path;
use std::process::Command;
use tempfile::TempDir;
use test_harness::paths;
use test_ports::free_port;

#[test]
fn a_cluster_of_77c4e30_starts_and_keeps_everything() {
    isolated(Some("77c4e30.tar.xz"), || {
        drop(start("77c4e30", "all,configmaps,secrets"))
    });
}

#[test]
fn a_cluster_of_6da0040_starts_and_keeps_everything() {
    isolated(Some("6da0040.tar.xz"), || {
        let world = start("6da0040", "all,configmaps,secrets,roles,boats");
        the_volume_is_kept(&world);
        world.kubectl_until(&["get", "secrets", "-A"], |names| {
            !names.contains("front-proxy-ca")
        });
    });
}

#[test]
fn a_cluster_of_a032b507_starts_and_keeps_everything() {
    isolated(Some("a032b507.tar.xz"), || {
        the_volume_is_kept(&start("a032b507", "all,configmaps,secrets,roles,boats"));
    });
}

#[test]
fn a_cluster_of_0_3_0_starts_and_keeps_everything() {
    isolated(Some("0.3.0.tar.xz"), || {
        the_volume_is_kept(&start("0.3.0", "all,configmaps,secrets,roles,boats"));
    });
}

#[test]
fn a_cluster_of_3baec309_starts_and_keeps_everything() {
    isolated(Some("3baec309.tar.xz"), || {
        the_volume_is_kept(&start("3baec309", "all,configmaps,secrets,roles,boats"));
    });
}

#[test]
fn a_cluster_of_0_4_0_starts_and_keeps_everything() {
    isolated(Some("0.4.0.tar.xz"), || {
        the_volume_is_kept(&start("0.4.0", "all,configmaps,secrets,roles,boats"));
    });
}

/// The samples that are named 0.4.0 were recorded before this commit, which is the released one.
#[test]
fn a_cluster_of_b72bc244_starts_and_keeps_everything() {
    isolated(Some("b72bc244.tar.xz"), || {
        the_volume_is_kept(&start("b72bc244", "all,configmaps,secrets,roles,boats"));
    });
}

/// A local cluster would discard the sample's history for its age, so this starts only a server.
#[test]
fn the_history_of_3baec309_is_read() {
    isolated(Some("3baec309.tar.xz"), || {
        let directory = Path::new("/var/lib/trireme/trireme");
        let command = |line: &str| {
            let mut command = trireme();
            command
                .current_dir(directory)
                .args(line.split(' '))
                .args(["--pki", "pki"]);
            command
        };
        succeed(command("keys --address 127.0.0.1"));
        let server = command("server --data store --address 127.0.0.1 --history-retention 876000h");
        let _server = Running::start(server, directory, "server");
        let mut history = command("history configmap/released -n default --since 2027-01-01T00:00:00Z");
        assert!(wait(|| history.output().expect("trireme").status.success()));
        let changes = succeed(history);
        assert!(changes.contains("created"), "{changes}");
    });
}

fn the_volume_is_kept(world: &World) {
    let claim = world.kubectl(&["get", "pvc", "-o=jsonpath={.items[0].metadata.name}"]);
    let reader = json!({"apiVersion": "v1", "kind": "Pod", "metadata": {"name": "reader"}, "spec": {
            "restartPolicy": "Never", "volumes": [{"name": "d", "persistentVolumeClaim": {"claimName": claim}}],
            "containers": [{"name": "c", "image": "trireme/hello:1", "command": ["/hello", "cat", "/d/file"],
                "volumeMounts": [{"name": "d", "mountPath": "/d"}]}]}});
    world.apply(&reader.to_string(), &[]);
    world.kubectl_until(&["logs", "reader"], |log| log == "kept\n");
}

#[test]
fn a_backup_of_6da0040_is_restored() {
    restore("6da0040", "role/reader");
}

#[test]
fn a_backup_of_a032b507_is_restored() {
    restore("a032b507", "service/hw");
}

#[test]
fn a_backup_of_0_3_0_is_restored() {
    restore("0.3.0", "pvc/data");
}

#[test]
fn a_backup_of_3baec309_is_restored() {
    restore("3baec309", "service/hw");
}

#[test]
fn a_backup_of_0_4_0_is_restored() {
    restore("0.4.0", "pvc/data");
}

#[test]
fn a_backup_of_b72bc244_is_restored() {
    restore("b72bc244", "service/hw");
}

/// `object` is checked besides those that all backups have.
fn restore(version: &str, object: &str) {
    isolated(None, || {
        let [backup, key] = ["backup", "passphrase"].map(|ending| sample(&format!("{version}.{ending}")));
        let world = World::topology(
            "backup",
            "single",
            &["--nodes", "1", "--restore", &backup, "--key-file", &key],
        );
        world.kubectl_until(
            &[
                "get",
                "boat/b",
                "configmap/released",
                "cronjob/nightly",
                object,
                "deployment/hw",
            ],
            |_| true,
        );
        assert_eq!(
            world.kubectl(&["get", "secret", "released", "-o=jsonpath={.data.s}"]),
            "dA=="
        );
        // The new nodes get serving certificates, although the backup's nodes may have had their addresses.
        let nodes = world.kubectl(&["get", "nodes", "-o=jsonpath={.items[*].metadata.name}"]);
        for node in nodes.split(' ').filter(|node| node.starts_with(&world.profile)) {
            let path = format!("/api/v1/nodes/{node}/proxy/healthz");
            world.kubectl_until(&["get", "--raw", &path], |body| body.trim() == "ok");
        }
    });
}

/// From 6da0040 on, the store was killed with a write that is only in its Raft log.
#[test]
fn released_stores_keep_their_keys_and_become_private() {
    for (version, before) in [
        ("77c4e30", 0o755),
        ("6da0040", 0o755),
        ("a032b507", 0o700),
        ("0.3.0", 0o700),
        ("3baec309", 0o700),
        ("0.4.0", 0o700),
        ("b72bc244", 0o700),
    ] {
        let data = unpack(&format!("{version}.store.tar.xz"));
        assert_eq!(mode(data.path()), before);
        serves_its_keys(trireme(), data.path(), version);
        assert_eq!([mode(data.path()), mode(&data.path().join("raft"))], [0o700; 2]);
    }
}

/// Only a store that has data reaches the code that checksums large blocks.
#[cfg(target_arch = "x86_64")]
#[test]
fn a_store_opens_on_a_baseline_cpu() {
    let mut emulated = Command::new("qemu-x86_64-static");
    // The first x86-64 CPUs had neither SSE3 nor CMPXCHG16B.
    emulated.args(["-cpu", "kvm64,-pni,-cx16", paths::trireme()]);
    serves_its_keys(emulated, unpack("3baec309.store.tar.xz").path(), "3baec309");
}

/// `store` runs the binary.
fn serves_its_keys(mut store: Command, data: &Path, version: &str) {
    let logs = tempfile::tempdir().expect("a folder");
    let [client, peer] = [free_port(), free_port()].map(|port| format!("http://127.0.0.1:{port}"));
    store.args(["kvstore", "--data-dir"]).arg(data);
    store.args([
        "--listen-client-urls",
        &client,
        "--advertise-client-urls",
        &client,
    ]);
    store.args(["--listen-peer-urls", &peer]);
    let _store = Running::start(store, logs.path(), version);
    let mut all = Command::new("etcdctl");
    all.args(["--endpoints", &client, "get", "", "--prefix"]);
    assert!(wait(|| all.output().expect("etcdctl").status.success()));
    assert_eq!(succeed(all), read(&format!("{version}.store.keys")));
}

#[test]
#[should_panic(expected = "no test ran")]
fn running_a_test_that_does_not_exist_fails() {
    run_inside("released::renamed", tempfile::tempdir().expect("a folder").path());
}

/// Starts the unpacked cluster, and checks that its objects of these resources are there and that it works.
fn start(version: &str, resources: &str) -> World {
    let world = World::existing("trireme");
    assert_eq!(
        world
            .trireme_command(&["status"])
            .status()
            .expect("trireme")
            .code(),
        Some(3)
    );
    println!("{}", world.trireme(&["up"]));

    let names = world.kubectl(&["get", resources, "-A", "-o", "name"]);
    for name in read(&format!("{version}.names")).lines() {
        assert!(
            names.lines().any(|other| other == name),
            "{name} is gone: {names}"
        );
    }
    // Sealed in the store, under a key of then.
    assert_eq!(
        world.kubectl(&["get", "secret", "released", "-o", "jsonpath={.data.s}"]),
        "dA=="
    );
    assert_eq!(world.kubectl(&["config", "current-context"]).trim(), "trireme");
    world.kubectl(&["rollout", "status", "deployment/hw", "--timeout=120s"]);
    // The Service of a032b507 has only a cluster IP.
    world.kubectl(&["patch", "service/hw", "-p", r#"{"spec":{"type":"NodePort"}}"#]);
    let url = world.url("hw");
    assert!(wait(|| get(&url).is_ok_and(|answer| answer.contains("Hello"))));
    world.kubectl(&["create", "configmap", "later", "--from-literal=key=value"]);
    certificates_are_reissued(&world);
    the_control_plane_has_one_name(&world);
    world
}

/// Releases before 0.3.0 have stored `member-1` and the host's name.
fn the_control_plane_has_one_name(world: &World) {
    let names = || {
        let status = world.status();
        [
            "/components/0/name",
            "/cluster/store/0/name",
            "/cluster/servers/0/machine",
            "/cluster/leaders/0/holder",
            "/cluster/leaders/1/holder",
        ]
        .map(|path| Some(status.pointer(path)?.as_str()?.split('_').next()?.to_owned()))
    };
    let agree = || {
        names()
            .iter()
            .all(|name| name.as_deref() == Some("control-plane"))
    };
    assert!(wait(agree), "{:?}", names());
}

/// Strict verifiers refuse the certificates of releases before 0.3.0, and the fabric8 client refuses their keys.
fn certificates_are_reissued(world: &World) {
    let script = "cd /var/lib/trireme/trireme; cat pki/ca.crt pki/store-ca.crt > \"$0\"
        openssl verify -x509_strict -CAfile \"$0\" pki/*.crt nodes/*/pki/*.pem";
    let mut verify = Command::new("sh");
    verify.args(["-ec", script]).arg(world.file("authorities", ""));
    // Agents renew theirs in the background.
    wait(|| verify.output().expect("openssl").status.success());
    succeed(verify);
    let key = world.kubectl(&[
        "config",
        "view",
        "--flatten",
        "-o=jsonpath={.users[0].user.client-key-data}",
    ]);
    let key = base64::engine::general_purpose::STANDARD
        .decode(key)
        .expect("base64");
    assert!(key.starts_with(b"-----BEGIN EC PRIVATE KEY-----"));
}

/// The path of a sample. All keys in the samples were made for them, and protect nothing.
fn sample(name: &str) -> String {
    let package = std::env::var("CARGO_MANIFEST_DIR").expect("set by cargo");
    format!("{package}/tests/e2e/released/{name}")
}

fn read(name: &str) -> String {
    std::fs::read_to_string(sample(name)).expect("a sample")
}

fn unpack(name: &str) -> TempDir {
    let directory = tempfile::tempdir().expect("a folder");
    let mut tar = Command::new("tar");
    tar.args(["-xpJf", &sample(name), "-C"]).arg(directory.path());
    succeed(tar);
    directory
}

/// Runs `body` in namespaces with no cluster but that of `sample`.
fn isolated(sample: Option<&str>, body: impl FnOnce()) {
    match sample {
        Some(sample) => namespaces::with_clusters(|| unpack(sample), body),
        None => namespaces::empty(body),
    }
}
