//! What the nodes of a local cluster share with each other and with their host.

use crate::world::World;
use serde_json::json;
use std::fs;
use std::path::Path;

pub fn each_node_has_its_own(world: &World) {
    let name = &world.profile;
    let host_directory = Path::new("/var/lib").join(format!("{name}-mysql"));
    fs::create_dir(&host_directory).expect("a directory");
    fs::write(host_directory.join("member"), "host").expect("a file");
    let user_directory = tempfile::tempdir().expect("a directory");
    let own = [
        "/var/lib/N-db",
        "/N-data",
        "/mnt/N",
        "/opt/N",
        "/run/N",
        "/etc/N",
        "/tmp/N/deep",
        "/home/N",
        "/dev/shm/N",
        "/usr/local/N",
    ]
    .map(|path| path.replace('N', name));
    let others = [&host_directory, user_directory.path()].map(|path| path.to_string_lossy().into_owned());
    let paths: Vec<_> = own.iter().chain(&others).enumerate().collect();
    let volume = |(index, path): &(usize, &String)| json!({"name": format!("v{index}"), "hostPath": {"path": path, "type": "DirectoryOrCreate"}});
    let mount = |(index, _): &(usize, &String)| json!({"name": format!("v{index}"), "mountPath": format!("/v/{index}")});
    let template = json!({"metadata": {"labels": {"app": "files"}}, "spec": {"terminationGracePeriodSeconds": 1,
        "volumes": paths.iter().map(volume).collect::<Vec<_>>(),
        "containers": [{"name": "c", "image": "trireme/hello:1", "volumeMounts": paths.iter().map(mount).collect::<Vec<_>>()}]}});
    let set = json!({"apiVersion": "apps/v1", "kind": "DaemonSet", "metadata": {"name": "files"},
        "spec": {"selector": {"matchLabels": {"app": "files"}}, "template": template}});
    world.apply(&set.to_string(), &[]);
    world.kubectl(&["rollout", "status", "daemonset/files", "--timeout=120s"]);

    let pods = world.kubectl(&["get", "pods", "-l=app=files", "-o=name"]);
    let pods: Vec<_> = pods.lines().collect();
    for pod in &pods {
        for (index, _) in &paths {
            world.kubectl(&[
                "exec",
                pod,
                "--",
                "sh",
                "-c",
                &format!("echo {pod} > /v/{index}/member"),
            ]);
        }
    }
    for (index, path) in &paths {
        let writer = if Path::new(path) == user_directory.path() {
            pods[pods.len() - 1]
        } else {
            pods[0]
        };
        let found = world.kubectl(&[
            "exec",
            pods[0],
            "--",
            "sh",
            "-c",
            &format!("cat /v/{index}/member"),
        ]);
        assert_eq!(found.trim(), writer, "{path}");
    }
    assert_eq!(
        own.iter()
            .filter(|path| Path::new(path).exists())
            .collect::<Vec<_>>(),
        [""; 0]
    );
    assert_eq!(
        fs::read_to_string(host_directory.join("member")).expect("a file"),
        "host"
    );
    assert!(user_directory.path().join("member").exists());
    for directory in ["/usr/local/bin", "/etc/default"] {
        let refusal = world.trireme_refused(&["ssh", "1", "--", "touch", &format!("{directory}/{name}")]);
        assert!(refusal.contains("Read-only"), "{refusal}");
    }
    // What a node adds to `/etc` is on its disk, so it outlasts the node's mounts.
    world.trireme(&[
        "ssh",
        "1",
        "--",
        "test",
        "-s",
        &format!("/var/lib/trireme-etc/{name}/member"),
    ]);
    world.kubectl(&["delete", "daemonset/files", "--cascade=foreground"]);
    fs::remove_file(host_directory.join("member"))
        .and_then(|()| fs::remove_dir(&host_directory))
        .expect("removed");
}
