//! Lost nodes: the pods of ReplicaSets are replaced once on other nodes, all others stay, and a node that
//! returns late does no harm. The duration is printed, and only the result is checked.

use crate::world::{World, callers, text, wait};
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::process::Command;
use std::time::Instant;

const REPLICAS: usize = 6;

#[test]
fn the_pods_of_a_lost_node_are_replaced_elsewhere_and_its_return_does_no_harm() {
    let world = World::up("loss", 3);
    world.kubectl(&[
        "create",
        "deployment",
        "hw",
        "--image=trireme/hello:1",
        &format!("--replicas={REPLICAS}"),
    ]);
    world.kubectl(&["rollout", "status", "deployment/hw", "--timeout=180s"]);
    world.apply(&stateful_set(), &[]);
    world.kubectl(&["rollout", "status", "statefulset/db", "--timeout=180s"]);

    let killed = format!("{}-2", world.profile);
    let on_killed = json!({"spec": {"nodeName": killed}}).to_string();
    world.kubectl(&[
        "run",
        "alone",
        "--image=trireme/hello:1",
        "--overrides",
        &on_killed,
    ]);
    settled(&world);
    let irreplaceable = |world: &World| -> Vec<(String, bool)> {
        let pods = pods(world).into_iter().filter(|pod| !pod.name.starts_with("hw-"));
        pods.map(|pod| (pod.uid, pod.ending)).collect()
    };
    let kept = irreplaceable(&world);
    let start = Instant::now();
    world.trireme(&["fault", "kill", "2"]);
    replaced(&world, &killed, "killed", start);
    // No Service has endpoints there, so only the silence of the node's own address tells its peers.
    let report = r#"jsonpath={.items[*].status.conditions[?(@.type=="PodNetworkFails")].message}"#;
    world.kubectl_until(&["get", "nodes", "-o", report], |said| said.contains(&killed));
    world.trireme(&["fault", "heal"]);
    settled(&world);
    assert_eq!(irreplaceable(&world), kept, "after a reboot");

    // The node is cut off: its pods keep running, and can't be stopped.
    let cut = format!("{}-3", world.profile);
    let before = pods(&world);
    let there: Vec<&Pod> = before.iter().filter(|pod| pod.node == cut).collect();
    assert!(
        there.iter().any(|pod| pod.name.starts_with("db-"))
            && there.iter().any(|pod| pod.name.starts_with("hw-")),
        "nothing to lose: {before:?}"
    );
    let start = Instant::now();
    let refusal = world.trireme_refused(&["fault", "cut", "pods:app=web"]);
    assert!(refusal.contains("a scenario of `trireme chaos run`"), "{refusal}");
    world.trireme(&["fault", "cut", "3"]);
    let status = world.trireme_command(&["status"]).output().expect("trireme");
    assert!(text(&status.stdout).contains("are dropped"));
    replaced(&world, &cut, "cut off", start);
    assert_eq!(irreplaceable(&world), kept, "while the node is cut off");

    world.trireme(&["fault", "heal", "3"]);
    settled(&world);
    let now = by_name(&world);
    assert_eq!(irreplaceable(&world), kept, "after the node's return");
    for pod in there.iter().filter(|pod| pod.name.starts_with("hw-")) {
        let same = now.get(&pod.name).is_some_and(|new| new.uid == pod.uid);
        assert!(!same, "{} was given up and came back", pod.name);
    }
    faults_show_until_they_are_healed(&world);
}

fn faults_show_until_they_are_healed(world: &World) {
    let status = || {
        let output = world.trireme_command(&["status"]).output();
        text(&output.expect("trireme").stdout)
    };
    let faults: [(&[&str], &str); 4] = [
        (&["fault", "dns", "pod:app=hw"], "has the fault `dns`"),
        (&["fault", "clock", "1", "--shift", "2s"], "-1 is wrong"),
        (&["fault", "delay", "1", "2"], "-2: 100 ms later"),
        (&["fault", "partition", "3"], "-3 to control-plane are dropped"),
    ];
    for (command, _) in faults {
        world.trireme(command);
    }
    let said = status();
    assert!(faults.iter().all(|(_, line)| said.contains(line)), "{said}");
    world.trireme(&["fault", "heal"]);
    let said = status();
    assert!(!said.contains(" fault: "), "{said}");
}

#[test]
fn without_its_control_plane_a_node_keeps_its_pods() {
    let world = World::up("alone", 1);
    world.kubectl(&[
        "create",
        "deployment",
        "hw",
        "--image=trireme/hello:1",
        "--port=80",
    ]);
    world.kubectl(&["expose", "deployment", "hw", "--type=NodePort"]);
    let url = world.url("hw");
    let before = pods(&world);
    let clients = callers(&url);
    world.trireme(&["fault", "kill", "control-plane"]);
    // Longer than any lease or grace period. Nothing may happen.
    std::thread::sleep(std::time::Duration::from_secs(25));
    clients.stop().assert_none_failed();

    // Only the agent is restarted, and it finds no API server.
    let agent = world.pid(&format!("{}-1", world.profile));
    let clients = callers(&url);
    let killed = Command::new("kill").args(["-9", &agent.to_string()]).status();
    assert!(killed.expect("kill").success());
    std::thread::sleep(std::time::Duration::from_secs(5));
    clients.stop().assert_none_failed();

    world.trireme(&["start"]);
    world.kubectl(&["rollout", "status", "deployment/hw", "--timeout=120s"]);
    let after = pods(&world);
    assert_eq!(
        before.iter().map(|pod| &pod.uid).collect::<Vec<_>>(),
        after.iter().map(|pod| &pod.uid).collect::<Vec<_>>()
    );
    assert!(after.iter().all(|pod| pod.restarts == 0), "{after:?}");
}

/// Waits until all replicas of the Deployment run on other nodes than `lost`, and its pods there are deleted.
fn replaced(world: &World, lost: &str, how: &str, start: Instant) {
    let is_done = || {
        let mut alive = pods(world);
        alive.retain(|pod| pod.name.starts_with("hw-") && !pod.ending);
        let running = alive.iter().filter(|pod| pod.running).count();
        assert!(
            running >= REPLICAS,
            "a pod went before its replacement ran: {alive:?}"
        );
        alive.len() == REPLICAS && alive.iter().all(|pod| pod.node != lost)
    };
    assert!(wait(is_done), "not replaced: {:?}", pods(world));
    println!(
        "node {how}: replaced after {:.1} s",
        start.elapsed().as_secs_f64()
    );
}

/// Waits until nothing is going away any more and everything runs.
fn settled(world: &World) {
    let done = wait(|| {
        let pods = pods(world);
        pods.len() == REPLICAS + 4 && pods.iter().all(|pod| pod.running && !pod.ending)
    });
    assert!(done, "{:?}", pods(world));
    let reachable = wait(|| {
        let nodes = world.kubectl(&["get", "nodes", "-o", "jsonpath={.items[*].spec.taints}"]);
        !nodes.contains("unreachable") && !nodes.contains("not-ready")
    });
    assert!(reachable, "{}", world.kubectl(&["get", "nodes", "-o", "yaml"]));
}

fn stateful_set() -> String {
    json!({"apiVersion": "apps/v1", "kind": "StatefulSet", "metadata": {"name": "db"}, "spec": {
        "serviceName": "db", "replicas": 3, "podManagementPolicy": "Parallel",
        "selector": {"matchLabels": {"app": "db"}},
        "template": {"metadata": {"labels": {"app": "db"}}, "spec": {
            "terminationGracePeriodSeconds": 2,
            "topologySpreadConstraints": [{"maxSkew": 1, "topologyKey": "kubernetes.io/hostname",
                "whenUnsatisfiable": "ScheduleAnyway", "labelSelector": {"matchLabels": {"app": "db"}}}],
            "containers": [{"name": "c", "image": "trireme/hello:1"}]}}}})
    .to_string()
}

#[derive(Debug)]
struct Pod {
    name: String,
    uid: String,
    node: String,
    running: bool,
    ending: bool,
    restarts: u64,
}

fn pods(world: &World) -> Vec<Pod> {
    let list: Value = serde_json::from_str(&world.kubectl(&["get", "pods", "-o", "json"])).expect("json");
    let text = |value: &Value| value.as_str().unwrap_or_default().to_owned();
    let pod = |pod: &Value| Pod {
        name: text(&pod["metadata"]["name"]),
        uid: text(&pod["metadata"]["uid"]),
        node: text(&pod["spec"]["nodeName"]),
        running: pod["status"]["phase"] == "Running",
        ending: !pod["metadata"]["deletionTimestamp"].is_null(),
        restarts: pod["status"]["containerStatuses"][0]["restartCount"]
            .as_u64()
            .unwrap_or(0),
    };
    list["items"]
        .as_array()
        .expect("a list")
        .iter()
        .map(pod)
        .collect()
}

fn by_name(world: &World) -> BTreeMap<String, Pod> {
    pods(world)
        .into_iter()
        .map(|pod| (pod.name.clone(), pod))
        .collect()
}
