//! Everyday tasks: opening a shell on machines, suspending a cluster, reporting a fault.

pub mod client_libraries;

use crate::world::{World, get, succeed, text, wait};
use serde_json::Value;
use std::process::Command;

/// Part of a Secret, and passed to a pod in every possible way.
const PASSWORD: &str = "correct-horse-battery-staple";
/// Not held by any Secret.
const VARIABLE: &str = "only-in-a-variable";

#[test]
fn a_cluster_is_looked_into_suspended_and_reported() {
    let world = World::up("daily", 1);
    let node = format!("{}-1", world.profile);
    let inside = world.trireme(&["ssh", "1", "--", "hostname"]);
    assert_eq!(inside.trim(), node);
    assert_eq!(world.trireme(&["ssh", "-n", "m01", "cd / && hostname"]), inside);
    assert_eq!(world.trireme(&["ip", "-n", "m01"]), world.trireme(&["ip"]));
    let images = world.trireme(&["ssh", "--", "ctr", "images", "list", "--quiet"]);
    assert!(images.contains("trireme/hello:1"), "{images}");

    std::fs::remove_file(world.kubeconfig()).expect("it was there");
    world.trireme(&["update-context"]);
    world.kubectl(&["get", "nodes"]);

    world.kubectl(&[
        "create",
        "deployment",
        "hw",
        "--image=trireme/hello:1",
        "--port=80",
    ]);
    world.kubectl(&["expose", "deployment", "hw", "--type=NodePort"]);
    let url = world.url("hw");
    assert!(wait(|| get(&url).is_ok()));
    pods_outlive_a_pause(&world, &url);
    a_bundle_has_no_secrets(&world);
}

fn pods_outlive_a_pause(world: &World, url: &str) {
    let uids = ["get", "pods", "-o", "jsonpath={.items[*].metadata.uid}"];
    let before = world.kubectl(&uids);
    world.trireme(&["pause"]);
    let status = world.trireme_command(&["status"]).output().expect("trireme");
    assert_eq!(status.status.code(), Some(4));
    let said = text(&status.stdout);
    assert!(
        said.contains("trireme profile unpause") && !said.contains("fault"),
        "{said}"
    );
    get(url).expect("pods answer all the same");
    world.trireme(&["unpause"]);
    assert_eq!(world.kubectl(&uids), before);
}

fn a_bundle_has_no_secrets(world: &World) {
    let password = format!("--from-literal=password={PASSWORD}");
    world.kubectl(&["create", "secret", "generic", "db", &password]);
    world.kubectl(&[
        "create",
        "configmap",
        "settings",
        &format!("--from-literal=a={PASSWORD}"),
    ]);
    let arguments = ["run", "leaky", "--image=trireme/hello:1", "--restart=Never"];
    let variables = [format!("--env=A={PASSWORD}"), format!("--env=B={VARIABLE}")];
    let annotation = format!("--annotations=note={VARIABLE}");
    let label = format!("--labels=note={PASSWORD}");
    let more = [
        &*variables[0],
        &variables[1],
        &annotation,
        &label,
        "--",
        "--password",
        "cleartext",
    ];
    world.kubectl(&[&arguments[..], &more].concat());
    // The runtime's error quotes the command in the pod, in Events, in the diagnosis and in the log.
    let command = format!("redis-cli -a {VARIABLE}");
    world.kubectl(&[
        "run",
        "failing",
        "--image=trireme/hello:1",
        "--command",
        "--",
        &command,
    ]);
    assert!(wait(|| {
        let status = world.trireme_command(&["status", "--output", "json"]).output();
        text(&status.expect("trireme").stdout).contains(VARIABLE)
    }));

    let directory = tempfile::tempdir().expect("a folder");
    let file = directory.path().join("bundle.tar.gz");
    world.trireme(&["debug", "bundle", &file.to_string_lossy()]);
    let mut tar = Command::new("tar");
    tar.arg("--extract").arg("--to-stdout").arg("--file").arg(&file);
    let content = succeed(tar);
    for there in [
        "\"leaky\"",
        "apiserver_request_total",
        "scheduler_schedule_attempts_total",
        "workqueue_depth",
        "(content of Secret default/db)",
        "Linux version",
    ] {
        assert!(content.contains(there), "{there} is missing");
    }
    for word in [PASSWORD, VARIABLE, "cleartext"] {
        assert!(!content.contains(word), "{word} is in the bundle");
    }
    // Tokens of service accounts and joining nodes among them.
    let secrets: Value =
        serde_json::from_str(&world.kubectl(&["get", "secrets", "-A", "-o", "json"])).expect("json");
    let items = secrets["items"].as_array().expect("a list");
    let tokens = items.iter().flat_map(|secret| {
        let data = secret["data"].as_object().into_iter().flatten();
        data.filter(|(key, _)| key.contains("token-secret") || *key == "token" || key.contains("key"))
    });
    let mut checked = 0;
    for (key, value) in tokens {
        let value = value.as_str().expect("base64");
        let plain = {
            use base64::Engine as _;
            let bytes = base64::engine::general_purpose::STANDARD.decode(value);
            String::from_utf8_lossy(&bytes.expect("base64")).into_owned()
        };
        assert!(
            !content.contains(value) && !content.contains(&plain),
            "{key} is in the bundle"
        );
        checked += 1;
    }
    assert!(checked > 0, "a cluster has a token for its nodes: {secrets}");
}
