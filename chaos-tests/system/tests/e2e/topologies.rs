//! Every topology of `trireme up --topology`, whose machines are set up by `trireme init` and `trireme join`.
//! One highly available cluster is used for several checks in a row, because starting another one takes
//! longer than all of them.

use crate::world::{World, get, text, wait};
use crate::{certificates, monitoring};
use serde_json::Value;
use std::time::{Duration, Instant};
use test_harness::clients::{Clients, History, config_maps};

#[test]
fn three_servers_survive_a_loss_an_upgrade_and_a_restore() {
    let world = World::topology("stacked", "ha-stacked", &["--nodes", "1"]);
    a_pod_answers(&world);
    let cluster = &world.status()["cluster"];
    assert_eq!(cluster["store"].as_array().map(Vec::len), Some(3), "{cluster}");
    monitoring::every_named_metric_is_served(&world);

    let writers = start_writers(&world);
    let leader = leader(&world);
    timed("a server was killed", || {
        world.trireme(&["fault", "kill", &leader]);
        writers.wait_for(1);
    });
    let url = "jsonpath=https://{.status.addresses[?(@.type==\"InternalIP\")].address}:6443";
    let url = world.kubectl(&["get", "node", &leader, "-o", url]);
    timed("it is back", || {
        // The command returns only when the server itself is ready, and not just the others.
        world.trireme(&["fault", "heal"]);
        assert_eq!(
            world.kubectl(&["--server", &url, "get", "--raw", "/readyz"]),
            "ok"
        );
        wait_until_well(&world);
    });
    let cut = self::leader(&world);
    timed("a server was cut off", || {
        world.trireme(&["fault", "cut", &cut]);
        writers.wait_for(1);
    });
    let said = world.trireme_command(&["status"]).output().expect("trireme");
    assert!(
        text(&said.stdout).contains("2 of 3 members are healthy"),
        "{}",
        text(&said.stdout)
    );
    // It would wait with the lock that the next command needs.
    let refusal = world.trireme_refused(&["upgrade"]);
    assert!(refusal.contains("trireme fault heal"), "{refusal}");
    world.trireme(&["fault", "heal", &cut]);
    wait_until_well(&world);
    let written = writers.stop();
    all_are_there(&world, &written);

    // Planned work causes no errors.
    let writers = start_writers(&world);
    timed("an upgrade", || println!("{}", world.trireme(&["upgrade"])));
    let written = writers.stop();
    written.assert_none_failed();
    all_are_there(&world, &written);
    a_pod_answers(&world);

    world.kubectl(&[
        "create",
        "secret",
        "generic",
        "sealed",
        "--from-literal=word=open",
    ]);
    let directory = tempfile::tempdir().expect("a folder");
    let file = |name: &str| directory.path().join(name).to_string_lossy().into_owned();
    let key = file("key");
    let backup = file("backup");
    std::fs::write(&key, "a passphrase\n").expect("a file");
    timed("a backup", || {
        world.trireme(&["backup", "save", &backup, "--key-file", &key]);
    });
    assert!(world.status()["cluster"]["last_backup"]["time"].is_string());
    a_server_is_deleted_unless_it_is_needed(&world);
    drop(world);
    let restored = World::topology(
        "restored",
        "all-in-one",
        &["--restore", &backup, "--key-file", &key],
    );
    all_are_there(&restored, &written);
    let word = ["get", "secret", "sealed", "-o", "jsonpath={.data.word}"];
    assert_eq!(restored.kubectl(&word), "b3Blbg==");
    // The nodes of the other cluster are still listed, and get none.
    restored.trireme(&["release", "default", "--yes"]);
    restored.kubectl(&["run", "fresh", "--image=trireme/hello:1"]);
    restored.kubectl(&["wait", "pod/fresh", "--for=condition=Ready", "--timeout=120s"]);
}

#[test]
fn the_first_node_strands_no_volume_and_neither_does_the_setting() {
    let world = World::topology("worker", "all-in-one", &[]);
    world.apply(
        "---
{apiVersion: v1, kind: PersistentVolumeClaim, metadata: {name: data},
 spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Gi}}}}
---
{apiVersion: apps/v1, kind: StatefulSet, metadata: {name: db}, spec: {selector: {matchLabels: {app: db}},
 template: {metadata: {labels: {app: db}}, spec: {terminationGracePeriodSeconds: 1,
  volumes: [{name: data, persistentVolumeClaim: {claimName: data}}],
  containers: [{name: c, image: 'trireme/hello:1', volumeMounts: [{name: data, mountPath: /data}]}]}}}}",
        &[],
    );
    let restarts = || {
        world.kubectl(&["rollout", "restart", "statefulset/db"]);
        world.kubectl(&["rollout", "status", "statefulset/db", "--timeout=120s"]);
    };
    let taints = ["get", "nodes", "-o=jsonpath={..taints[*].key}"];
    let dedicate = |is_on: bool| {
        let file =
            format!("{{apiVersion: trireme.io/v1, kind: Cluster, servers: {{dedicated-servers: {is_on}}}}}");
        world.trireme(&[
            "apply",
            "--yes",
            "-f",
            &world.file("cluster.yaml", &file).to_string_lossy(),
        ]);
    };
    world.kubectl(&["rollout", "status", "statefulset/db", "--timeout=120s"]);
    world.trireme(&["node", "add"]);
    restarts();
    dedicate(true);
    restarts();
    assert!(!world.kubectl(&taints).contains("control-plane"));

    assert!(
        world
            .trireme_refused(&["node", "delete", "server-1"])
            .contains("--delete-volumes")
    );

    world.kubectl(&["delete", "statefulset/db", "pvc/data"]);
    world.kubectl_until(&taints, |keys| keys.contains("control-plane"));
    dedicate(false);
    world.kubectl_until(&taints, |keys| !keys.contains("control-plane"));
}

fn a_server_is_deleted_unless_it_is_needed(world: &World) {
    let refusal = |name| world.trireme_refused(&["node", "delete", name]);
    assert!(refusal("server-1").contains("is the first server"));
    world.trireme(&["fault", "kill", "server-3"]);
    // The other two may have to elect a leader first.
    assert!(wait(|| {
        let output = world.trireme_command(&["server", "list", "-o", "json"]).output();
        text(&output.expect("trireme").stdout)
            .matches("\"healthy\": true")
            .count()
            == 4
    }));
    let said = refusal("server-2");
    assert!(said.contains("would cost the store its quorum"), "{said}");
    world.trireme(&["node", "delete", "server-3"]);
    let listed: Value =
        serde_json::from_str(&world.trireme(&["server", "list", "-o", "json"])).expect("JSON");
    assert_eq!(listed["store"].as_array().map(Vec::len), Some(2), "{listed}");
}

#[test]
fn the_store_moves_to_machines_of_its_own_and_back() {
    let world = World::topology("moving", "single", &["--nodes", "1"]);
    world.kubectl(&["create", "configmap", "before"]);
    for (to, store_machines) in [("external", 1), ("stacked", 0)] {
        println!("{}", world.trireme(&["store", "move", "--to", to]));
        let cluster = &world.status()["cluster"];
        assert_eq!(cluster["topology"]["store"], to, "{cluster}");
        assert_eq!(
            cluster["topology"]["present"]["store_machines"], store_machines,
            "{cluster}"
        );
        assert_eq!(cluster["store"].as_array().map(Vec::len), Some(1), "{cluster}");
    }
    world.trireme(&["stop"]);
    world.trireme(&["start"]);
    world.kubectl(&["get", "configmap", "before"]);
    a_pod_answers(&world);
}

#[test]
fn three_servers_use_a_store_on_machines_of_its_own() {
    let world = World::topology("external", "ha-external", &["--nodes", "1"]);
    a_pod_answers(&world);
    let status = world.status();
    let members = status["cluster"]["store"].as_array().expect("a list");
    let elsewhere = |member: &Value| {
        member["name"]
            .as_str()
            .is_some_and(|name| name.contains("store-"))
    };
    assert!(members.len() == 3 && members.iter().all(elsewhere), "{status}");
    world.trireme(&["fault", "kill", "store-1", "server-1"]);
    assert!(wait(|| {
        let made = world
            .kubectl_command(&["create", "configmap", "written"])
            .output();
        made.expect("kubectl").status.success()
    }));
    // The whole cluster is stopped and started again.
    world.trireme(&["stop"]);
    world.trireme(&["start"]);
    world.kubectl(&["get", "configmap", "written"]);
    a_pod_answers(&world);
}

#[test]
fn one_server_has_its_store_beside_it_and_guards_its_certificates() {
    let world = one_server("single");
    certificates::certificates_and_files_reach_only_those_who_may_have_them(&world);
}

#[test]
fn one_server_has_its_store_elsewhere() {
    one_server("single-external");
}

/// Starts a cluster, and checks that it runs pods and where its store is.
fn one_server(topology: &str) -> World {
    let world = World::topology(topology, topology, &["--nodes", "1"]);
    a_pod_answers(&world);
    let status = world.status();
    let name = status["cluster"]["store"][0]["name"].as_str().expect("a member");
    assert_eq!(
        name.contains("store-1"),
        topology == "single-external",
        "{status}"
    );
    world
}

#[test]
fn refused_options_leave_no_cluster_behind() {
    let world = World::existing(&format!("e2e-refused-{}", std::process::id()));
    let said = world.trireme_refused(&["up", "--topology", "single", "--servers", "3"]);
    assert!(said.contains("--servers needs a --topology"), "{said}");
    let status = world.trireme_command(&["status"]).output().expect("trireme");
    assert_eq!(status.status.code(), Some(5), "{}", text(&status.stdout));
}

fn a_pod_answers(world: &World) {
    let pod = "apiVersion: apps/v1\n\
        kind: Deployment\n\
        metadata: {name: hw}\n\
        spec:\n\
        \x20 selector: {matchLabels: {app: hw}}\n\
        \x20 template:\n\
        \x20   metadata: {labels: {app: hw}}\n\
        \x20   spec: {containers: [{name: c, image: 'trireme/hello:1'}]}\n\
        ---\n\
        apiVersion: v1\n\
        kind: Service\n\
        metadata: {name: hw}\n\
        spec: {type: NodePort, selector: {app: hw}, ports: [{port: 80}]}\n";
    world.apply(pod, &[]);
    world.kubectl(&["rollout", "status", "deployment/hw", "--timeout=120s"]);
    let url = world.url("hw");
    assert!(wait(|| get(&url).is_ok_and(|answer| answer.contains("Hello"))));
}

fn wait_until_well(world: &World) {
    assert!(
        wait(|| world.status()["state"] == "healthy"),
        "{}",
        world.status()
    );
}

/// The machine whose member leads the store.
fn leader(world: &World) -> String {
    let mut name = None;
    assert!(wait(|| {
        let status = world.status();
        let members = status["cluster"]["store"].as_array().cloned().unwrap_or_default();
        let leads = members.into_iter().find(|member| member["leads"] == true);
        name = leads.and_then(|member| member["name"].as_str().map(str::to_owned));
        name.is_some()
    }));
    name.expect("just seen")
}

fn all_are_there(world: &World, written: &History) {
    written.assert_none_lost(&config_maps(world.kubectl_command(&[])));
}

/// Prints a measurement.
fn timed(what: &str, body: impl FnOnce()) {
    let start = Instant::now();
    body();
    println!("{what}: {:.1} s", start.elapsed().as_secs_f64());
}

fn start_writers(world: &World) -> Clients {
    Clients::writing(world.kubectl_command(&[]), 2, Duration::from_millis(100))
}
