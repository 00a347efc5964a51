//! minikube's commands for Services, files and images, on a cluster of several nodes.

use crate::images::Image;
use crate::world::{World, text, wait};
use rustix::process::{Pid, Signal, kill_process};
use serde_json::{Value, json};
use std::io::{BufRead as _, BufReader};
use std::path::Path;
use std::process::{Child, Stdio};

fn json(world: &World, arguments: &[&str]) -> Value {
    serde_json::from_str(&world.trireme(&[arguments, &["-o", "json"]].concat())).expect("JSON")
}

fn is_refused(world: &World, arguments: &[&str], reason: &str) {
    let said = world.trireme_refused(arguments);
    assert!(said.contains(reason), "{arguments:?}: {said}");
}

/// Returns the content of a file as a node sees it, or nothing if it isn't there.
fn read(world: &World, node: &str, path: &str) -> String {
    let mut ssh = world.trireme_command(&["ssh", node, "--", "cat", path]);
    text(&ssh.output().expect("trireme").stdout)
}

pub fn services_are_listed(world: &World, port: &str) {
    let nodes = json(world, &["node", "list"]);
    assert_eq!(nodes[0]["role"], "node", "{nodes}");
    let url = format!(
        "http://{}:{port}",
        nodes[0]["address"].as_str().expect("an address")
    );
    let expected = json!([
        {"Namespace": "default", "Name": "hw", "URLs": [url], "PortNames": ["80"]},
        {"Namespace": "default", "Name": "kubernetes", "URLs": [], "PortNames": ["No node port"]},
    ]);
    assert_eq!(json(world, &["service", "list", "-n", "default"]), expected);
    assert!(world.trireme(&["service", "list"]).contains(&url));
}

pub fn files_are_copied(world: &World) {
    let source = world.file("note", "new");
    let other = world.file("other", "mine");
    let source = &*source.to_string_lossy();
    let other = &*other.to_string_lossy();
    world.trireme(&["cp", source, "/var/lib/cni/notes/"]);
    world.trireme(&["cp", "1:/var/lib/cni/notes/note", "m02:/var/lib/cni/copy"]);
    assert_eq!(read(world, "2", "/var/lib/cni/copy"), "new");
    assert_eq!(read(world, "1", "/var/lib/cni/copy"), "");

    is_refused(world, &["cp", source, other], "--force");
    is_refused(world, &["cp", "1:/var/lib/cni/copy", other], "doesn't exist");
    is_refused(world, &["cp", source, "9:/note"], "no machine `9`");
    assert_eq!(std::fs::read_to_string(other).expect("a file"), "mine");
    world.trireme(&["cp", "2:/var/lib/cni/copy", other]);
    assert_eq!(std::fs::read_to_string(other).expect("a file"), "new");
}

pub fn images_are_removed(world: &World) {
    let archive = world.file("image.tar", "");
    Image::new().pack("docker.io/test/removed:1", &archive);
    world.trireme(&["image", "load", &archive.to_string_lossy()]);
    is_refused(world, &["image", "rm", "test/removed:1", "absent"], "no node has");
    is_refused(world, &["image", "rm", "trireme/hello:1"], "built in");
    assert_eq!(
        world
            .trireme(&["image", "list"])
            .matches("test/removed:1")
            .count(),
        3
    );
    world.trireme(&["image", "rm", "test/removed:1"]);
    assert!(!world.trireme(&["image", "list"]).contains("test/removed"));
    // Agents import these archives when they start.
    let archives = world.state().join(format!("nodes/{}-2/images", world.profile));
    assert_eq!(archives.read_dir().expect("a directory").count(), 0);
}

/// Puts an archive where 0.4.0 has kept the loaded ones.
pub fn stored_images_enter_the_record(world: &World) {
    let directory = world.state().join("images");
    std::fs::create_dir(&directory).expect("a directory");
    Image::new().pack("docker.io/test/stored:1", &directory.join("stored.tar"));
    assert!(world.trireme(&["up"]).contains("recording the loaded images"));
    assert_eq!(directory.read_dir().expect("a directory").count(), 0);
    let listed = world.trireme(&["image", "list"]);
    assert_eq!(listed.matches("test/stored:1").count(), 3, "{listed}");
}

pub fn a_node_stops_and_starts(world: &World) {
    let running = || {
        let status = world.status();
        [1, 2, 3].map(|node| status["components"][node]["pid"].is_number())
    };
    world.trireme(&["node", "stop", "m02"]);
    assert_eq!(running(), [true, false, true]);
    let listed = world.trireme(&["image", "list"]);
    assert_eq!(listed.matches("trireme/hello:1\n").count(), 2, "{listed}");
    let archive = world.file("missed.tar", "");
    Image::new().pack("docker.io/test/missed:1", &archive);
    world.trireme(&["image", "load", &archive.to_string_lossy()]);
    world.trireme(&["image", "rm", "test/stored:1"]);
    world.trireme(&["node", "start", "m02"]);
    assert_eq!(running(), [true; 3]);
    let listed = world.trireme(&["image", "list"]);
    assert_eq!(listed.matches("test/missed:1").count(), 3, "{listed}");
    assert!(!listed.contains("test/stored:1"), "{listed}");
    assert_eq!(read(world, "2", "/var/lib/cni/copy"), "new");
    world.kubectl(&["rollout", "status", "deployment/hw", "--timeout=180s"]);
    is_refused(world, &["up", "--api-faults"], "without --api-faults");
}

pub fn a_mount_ends_and_its_files_outlive_the_cluster(world: World) {
    let directory = tempfile::tempdir().expect("a directory");
    let source = directory.path().join("source");
    let target = directory.path().join("on/nodes");
    std::fs::create_dir(&source).expect("a directory");
    std::fs::write(source.join("file"), "mine").expect("a file");
    let argument = format!("{}:{}", source.display(), target.display());
    let mount = || -> Child {
        let mut command = world.trireme_command(&["mount", &argument]);
        let mut child = command.stdout(Stdio::piped()).spawn().expect("trireme");
        let mut line = String::new();
        BufReader::new(child.stdout.as_mut().expect("piped"))
            .read_line(&mut line)
            .expect("a line");
        assert!(line.contains("on all nodes"), "{line}");
        child
    };
    let file = target.join("file").to_string_lossy().into_owned();

    let mut first = mount();
    assert_eq!(
        [read(&world, "1", &file), read(&world, "2", &file)],
        ["mine", "mine"]
    );
    assert!(!Path::new(&file).exists(), "the mount has reached the host");
    is_refused(&world, &["mount", &argument], "another `trireme node mount -p");
    kill_process(Pid::from_child(&first), Signal::INT).expect("signalled");
    assert!(first.wait().expect("ended").success());
    assert_eq!(read(&world, "1", &file), "");
    assert!(!directory.path().join("on").exists());

    let mut second = mount();
    drop(world);
    assert!(wait(|| second.try_wait().expect("a process").is_some()));
    assert!(second.wait().expect("ended").success());
    assert_eq!(
        std::fs::read_to_string(source.join("file")).expect("a file"),
        "mine"
    );
}
