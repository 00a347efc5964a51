//! A cluster outlives its processes.

mod copy;
mod simulated_driver;
mod worker;

use crate::world::{World, exists, get, succeed, wait};
use std::path::Path;
use std::process::Command;
use test_harness::paths;

#[test]
fn everything_is_as_it_was_after_all_processes_were_killed_at_once() {
    let world = World::with("restart", &["--cpus=1", "--memory=2g", "--api-faults"]);
    world.kubectl(&[
        "create",
        "deployment",
        "hw",
        "--image=trireme/hello:1",
        "--port=80",
    ]);
    world.kubectl(&["expose", "deployment", "hw", "--type=NodePort"]);
    world.kubectl(&["create", "configmap", "kept", "--from-literal=key=value"]);
    let url = world.url("hw");
    the_user_of_sudo_needs_no_root_afterwards(&world, &url);
    an_upgrade_replaces_the_server_and_the_agent_but_no_container(&world, &url);
    let uid = |what: &[&str]| world.kubectl(&[&["get", "-o", "jsonpath={.metadata.uid}"], what].concat());
    let before = [
        uid(&["configmap", "kept"]),
        uid(&["deployment", "hw"]),
        uid(&["service", "hw"]),
    ];

    kill_everything(&world);
    // A signal is sent in an instant; a process with many threads takes a moment to be gone.
    let stopped = || {
        world
            .trireme_command(&["status"])
            .output()
            .expect("trireme")
            .status
            .code()
            == Some(3)
    };
    assert!(wait(stopped), "something still runs");
    empty_the_cni_results(&world);

    world.trireme(&["start"]);
    assert_eq!(world.url("hw"), url);
    assert!(wait(|| get(&url).is_ok_and(|answer| answer.contains("Hello"))));
    assert_eq!(
        [
            uid(&["configmap", "kept"]),
            uid(&["deployment", "hw"]),
            uid(&["service", "hw"])
        ],
        before
    );
    world.kubectl(&["rollout", "status", "deployment/hw", "--timeout=120s"]);

    // The orderly way leaves nothing of it on the machine but files, and brings it back as well.
    world.kubectl(&["run", "once", "--image=trireme/hello:1", "--restart=Never"]);
    world.kubectl(&["wait", "--for=condition=Ready", "pod/once", "--timeout=120s"]);
    worker::start(&world);
    world.trireme(&["stop"]);
    crate::why::says(&world, "why", 1, &["is stopped"]);
    assert!(!exists(&format!("/run/netns/trireme-{}-lan", world.profile)));
    a_start_follows_no_link_of_the_node(&world);
    a_start_waits_for_the_agent_with_its_new_settings(&world);
    let ended = world.kubectl(&["get", "pod", "once", "-o=jsonpath={.status.reason}"]);
    assert_eq!(ended, "Terminated", "the agent ends the pods as in a shutdown");
    assert!(wait(|| get(&url).is_ok_and(|answer| answer.contains("Hello"))));
    assert_eq!(
        [
            uid(&["configmap", "kept"]),
            uid(&["deployment", "hw"]),
            uid(&["service", "hw"])
        ],
        before
    );
    worker::has_resumed(&world);
    worker::returns_to_a_snapshot(&world);
    the_flags_of_the_first_start_still_hold(&world);
}

/// A power cut does this to files that weren't synced.
fn empty_the_cni_results(world: &World) {
    let root = format!("/var/lib/trireme/{0}/nodes/{0}-1/root", world.profile);
    let results: Vec<_> = std::fs::read_dir(root + "/var/lib/cni/results")
        .expect("a directory")
        .collect();
    assert!(!results.is_empty());
    for result in results {
        std::fs::write(result.expect("a file").path(), "").expect("written");
    }
}

fn the_flags_of_the_first_start_still_hold(world: &World) {
    let size = "-o=jsonpath={.items[0].status.capacity['cpu','memory']}";
    assert_eq!(world.kubectl(&["get", "nodes", size]), "1 2Gi");
    let limit = |controller: &str, v1: &str, v2: &str| {
        let group = format!("trireme-{}-1/kubepods", world.profile);
        let read = |path| std::fs::read_to_string(format!("/sys/fs/cgroup/{path}"));
        let text = read(format!("{controller}/{group}/{v1}")).or_else(|_| read(format!("{group}/{v2}")));
        text.expect("a cgroup")
            .split_whitespace()
            .next()?
            .parse::<u64>()
            .ok()
    };
    assert_eq!(limit("cpu", "cpu.cfs_quota_us", "cpu.max"), Some(100_000));
    assert_eq!(
        limit("memory", "memory.limit_in_bytes", "memory.max"),
        Some((2048 - 100) << 20)
    );
    let settings = format!("/var/lib/trireme/{}/pki/server.yaml", world.profile);
    let settings = std::fs::read_to_string(settings).expect("a file");
    assert!(settings.contains("api-faults: true"), "{settings}");
}

fn a_start_follows_no_link_of_the_node(world: &World) {
    let own = world.state().join(format!("nodes/{}-1/root/opt", world.profile));
    let aside = own.with_extension("aside");
    let outside = tempfile::tempdir().expect("a directory");
    std::fs::rename(&own, &aside).expect("moved");
    std::os::unix::fs::symlink(&outside, &own).expect("a link");
    let said = world.trireme_refused(&["start"]);
    assert!(said.contains("root/opt is a link"), "{said}");
    assert_eq!(std::fs::read_dir(&outside).expect("a directory").count(), 0);
    std::fs::remove_file(&own).expect("removed");
    std::fs::rename(&aside, &own).expect("moved back");
}

fn a_start_waits_for_the_agent_with_its_new_settings(world: &World) {
    let settings = format!("/var/lib/trireme/{0}/nodes/{0}-1/root/etc/trireme", world.profile);
    let drop_in = Path::new(&settings).join("containerd.d/broken.toml");
    std::fs::create_dir_all(drop_in.parent().expect("a directory")).expect("created");
    std::fs::write(&drop_in, "version = 2\n[plugins\n").expect("written");
    let said = world.trireme_refused(&["start"]);
    assert!(said.contains("broken.toml"), "{said}");

    std::fs::remove_file(drop_in).expect("removed");
    std::fs::write(Path::new(&settings).join("agent.yaml"), "max-pods: 50\n").expect("written");
    world.trireme(&["start"]);
    let pods = world.kubectl(&["get", "nodes", "-o=jsonpath={.items[0].status.capacity.pods}"]);
    assert_eq!(pods, "50");
}

fn an_upgrade_replaces_the_server_and_the_agent_but_no_container(world: &World, url: &str) {
    let pids = || {
        let status = world.status();
        [0, 1].map(|index| status["components"][index]["pid"].as_u64().expect("it runs"))
    };
    let container = || {
        world.kubectl(&[
            "get",
            "pods",
            "-l=app=hw",
            "-o=jsonpath={.items[0].status.containerStatuses[0].containerID}",
        ])
    };
    let old_pids = pids();
    let old_container = container();
    assert!(!old_container.is_empty());
    world.trireme(&["upgrade"]);
    assert!(pids().iter().all(|pid| !old_pids.contains(pid)));
    assert!(wait(|| get(url).is_ok_and(|answer| answer.contains("Hello"))));
    assert_eq!(container(), old_container);
}

/// SIGKILL to every process in the cluster's network namespaces and to all their descendants.
pub fn kill_everything(world: &World) {
    let script = format!(
        "pids() {{ ip netns pids trireme-{0}-lan; ip netns pids trireme-{0}-1; }}\n\
         all() {{ for p in $1; do echo $p; all \"$(pgrep -P $p)\"; done; }}\n\
         # Probes and commands come and go: one may have ended by itself.\n\
         kill -9 $(all \"$(pids)\" | sort -u) || true\n",
        world.profile
    );
    let status = std::process::Command::new("sh")
        .args(["-c", &script])
        .status()
        .expect("sh");
    assert!(status.success(), "killing failed: {status}");
}

fn the_user_of_sudo_needs_no_root_afterwards(world: &World, url: &str) {
    const USER: u32 = 65534;
    let [home, for_root] = [(); 2].map(|()| tempfile::tempdir().expect("a folder"));
    std::os::unix::fs::chown(home.path(), Some(USER), Some(USER)).expect("the user's");
    let mut sudo = world.trireme_command(&["update-context"]);
    sudo.env_remove("KUBECONFIG")
        .env("HOME", for_root.path())
        .env("SUDO_HOME", home.path());
    sudo.envs(["SUDO_UID", "SUDO_GID"].map(|name| (name, USER.to_string())));
    succeed(sudo);
    assert!(for_root.path().join(".kube/config").exists());
    let types = |line: &str| {
        let mut command = Command::new("setpriv");
        command.args([
            &format!("--reuid={USER}"),
            &format!("--regid={USER}"),
            "--clear-groups",
        ]);
        command.args(line.split(' ')).env_remove("KUBECONFIG");
        command
            .env("HOME", home.path())
            .env("TRIREME_PROFILE", &world.profile);
        // The user may have no access to the folders above the program.
        command.current_dir(Path::new(paths::trireme()).parent().expect("a folder"));
        succeed(command)
    };
    assert_eq!(types("./trireme service hw --url").trim(), url);
    let secure = types("./trireme service hw --url --https");
    assert_eq!(secure.trim(), url.replace("http://", "https://"));
    assert!(types("./trireme status").contains("nodes: 1 of 1 ready"));
    assert_eq!(types("./trireme kubectl get service hw -o name"), "service/hw\n");
}
