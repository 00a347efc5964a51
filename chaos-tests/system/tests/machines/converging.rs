//! Machines that follow the cluster's record of images, and the settings and the release in its file.

use crate::founding::{init, lan};
use sha2::{Digest as _, Sha256};
use std::fs::{Permissions, write};
use std::os::unix::fs::PermissionsExt as _;
use test_harness::paths;
use test_harness::{Machine, wait};

const IMAGE: &str = "docker.io/test/app:stable";
const OTHER: &str = "docker.io/test/other:1";
const FILE: &str = "/var/backups/cluster.yaml";
const NEXT: &str = "/var/backups/next";

#[test]
fn machines_follow_the_loaded_images_and_the_release() {
    let lan = lan();
    let mut server = lan.machine(1);
    let mut first = lan.machine(2);
    let mut later = lan.machine(3);
    let token = init(&mut server, "--no-node").node;
    let join = format!("join {} --token {token}", server.address);
    first.start_until_ready(&join);
    for (build, name) in [(1, IMAGE), (1, OTHER), (2, IMAGE)] {
        let ctr = "ctr --address /run/trireme-agent/containerd.sock --namespace k8s.io images";
        let export = format!(
            "{ctr} tag --force docker.io/trireme/hello:{build} {name}; {ctr} export /var/log/a.tar {name}"
        );
        first.run("sh", &["-ec", &export]);
        std::fs::copy(first.path("/var/log/a.tar"), server.path("/var/log/a.tar")).expect("copied");
        assert!(server.trireme("image load /var/log/a.tar").contains(name));
    }
    assert_eq!(archives(&first), 2, "the first build is outdated");

    // Any server can serve a later node, also one on which nothing was loaded.
    server.run("sh", &["-c", "rm /var/lib/trireme-server/images/*"]);
    later.start_until_ready(&join);
    wait("the last build on both nodes", || {
        let listed: serde_json::Value =
            serde_json::from_str(&server.trireme("image list -o json")).expect("JSON");
        let of = |name: &str| listed.as_array()?.iter().find(|image| image["name"] == name);
        let is_everywhere =
            of(IMAGE)
                .zip(of("docker.io/trireme/hello:2"))
                .is_some_and(|(image, built_in)| {
                    image["digest"] == built_in["digest"] && image["nodes"][1].is_string()
                });
        is_everywhere.then_some(()).ok_or_else(|| listed.to_string())
    });
    assert!(
        server
            .refuses("image rm test/other:1 absent")
            .contains("no node has")
    );
    later.stop();
    server.trireme("image rm test/other:1");
    later.start_until_ready(&join);
    wait("the removal on a node that was down", || {
        let listed = server.trireme("image list");
        (!listed.contains(OTHER) && archives(&later) == 1)
            .then_some(())
            .ok_or(listed)
    });
    assert_eq!(server.trireme("image list").matches("trireme/hello:1").count(), 2);
    harmful_settings_reach_no_second_node(&server, [&first, &later]);
    later.stop();
    server.kubectl(&format!("delete node {}", later.name()));

    let mut program = std::fs::read(paths::trireme()).expect("the program");
    program.push(0);
    let digest = hex::encode(Sha256::digest(&program));
    let text =
        format!("apiVersion: trireme.io/v1\nkind: Cluster\nrelease: {{from: {NEXT}, sha256: '{digest}'}}");
    write(server.path(FILE), text).expect("written");
    let provide = |machine: &Machine| {
        write(machine.path(NEXT), &program).expect("written");
        std::fs::set_permissions(machine.path(NEXT), Permissions::from_mode(0o755)).expect("changed");
    };
    let apply = format!("apply -f {FILE}");
    provide(&server);
    let said = server.refuses(&apply);
    assert!(
        said.contains(&format!(
            "failed to upgrade {}: failed to read {NEXT}",
            first.name()
        )),
        "{said}"
    );
    provide(&first);
    assert!(
        server
            .trireme(&apply)
            .contains("the machines run the file's release")
    );
    for machine in [&server, &first] {
        let log = std::fs::read_to_string(machine.log()).expect("a log");
        assert_eq!(
            log.matches("this machine runs the new release").count(),
            1,
            "{log}"
        );
    }
    assert!(server.trireme(&apply).contains("nothing to upgrade"));
}

fn harmful_settings_reach_no_second_node(server: &Machine, nodes: [&Machine; 2]) {
    let edit = r#"--kubeconfig /etc/trireme/admin.conf -n kube-system patch configmap trireme-nodes -p {"data":{"release":"1"}}"#;
    let said = server
        .output("kubectl", &edit.split(' ').collect::<Vec<_>>())
        .stderr;
    assert!(
        String::from_utf8_lossy(&said).contains("only the cluster's servers"),
        "{said:?}"
    );
    let read = |path| std::fs::read_to_string(path).expect("a file");
    let configs = || nodes.map(|node| read(node.path("/etc/trireme/agent.yaml")));
    let before = configs();
    // The first harm is foreseen. The second shows in a trial, whose sandbox gets no log directory.
    for node in nodes {
        node.run(
            "mount",
            &["-t", "tmpfs", "-o", "nr_inodes=1", "full", "/var/log/pods"],
        );
    }
    for (settings, reason, restarts) in [
        ("eviction-hard: nodefs.available<99.9%", "it would evict pods", 0),
        ("max-pods: 100", "no pod can start", 1),
    ] {
        let text = format!("apiVersion: trireme.io/v1\nkind: Cluster\nnodes: {{{settings}}}");
        write(server.path(FILE), text).expect("written");
        let said = server.refuses(&format!("apply -f {FILE} --force"));
        let cause = said.split_once("was undone").map(|(_, cause)| cause);
        assert!(cause.is_some_and(|cause| cause.contains(reason)), "{said}");
        let logs = nodes.map(|node| read(node.log())).concat();
        assert_eq!(
            logs.matches("restarting with the cluster's new settings").count(),
            restarts
        );
        assert_eq!(configs(), before);
    }
    for node in nodes {
        node.run("umount", &["/var/log/pods"]);
    }
}

fn archives(node: &Machine) -> usize {
    node.run("ls", &["/var/lib/trireme-agent/images"]).lines().count()
}
