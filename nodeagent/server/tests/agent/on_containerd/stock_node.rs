//! What the installers of add-ons and the kubelet's settings expect of a node.

use super::{World, eventually, is_ready, ran_in_a_namespace, streams};
use nodeagent_server::{NetworkPlugin, programs, remove_network, remove_pods};
use serde_json::{Value, json};
use std::fs;
use std::path::Path;

fn shell(script: &str) -> String {
    let output = std::process::Command::new("sh").args(["-c", script]).output();
    String::from_utf8(output.expect("sh").stdout).expect("text")
}

/// Appends a plugin that notes each pod's namespace.
/// Like Istio's, it fails for a pod that the API doesn't have.
fn chain_plugin(cni: &NetworkPlugin, notes: &Path) {
    let script = format!(
        "#!/bin/sh\ncase $CNI_COMMAND$CNI_ARGS in ADD*trireme-trial*) exit 1;; ADD*) printf %s \"$CNI_NETNS\" > {};; esac\nexec {}\n",
        notes.display(),
        programs::find_plugin("portmap").expect("installed").display()
    );
    disk::write(&cni.bin_dir.join("mesh"), script.as_bytes(), 0o755).expect("a plugin");
    let file = cni.conf_dir.join("10-trireme.conflist");
    let mut list: Value = serde_json::from_slice(&fs::read(&file).expect("a file")).expect("JSON");
    list["plugins"]
        .as_array_mut()
        .expect("plugins")
        .push(json!({"type": "mesh"}));
    fs::write(file, list.to_string()).expect("a file");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_chained_plugin_a_drop_in_and_the_kubelets_settings_reach_a_pod() {
    if ran_in_a_namespace() {
        return;
    }
    let mut world = World::new().await;
    let directory = tempfile::tempdir().expect("a directory");
    let path = |name: &str| directory.path().join(name);
    let cni = NetworkPlugin {
        conf_dir: path("net.d"),
        bin_dir: path("bin"),
    };
    let drop_in = format!("version = 2\n[debug]\naddress = {:?}\n", path("debug.sock"));
    fs::write(path("debug.toml"), drop_in).expect("a file");
    fs::write(path("resolv.conf"), "nameserver 127.0.0.7\n").expect("a file");
    let config = &mut world.config;
    config.containerd.shared_cni = Some(cni.clone());
    config.containerd.shares_namespaces = true;
    config.containerd.drop_ins = Some(directory.path().to_owned());
    config.listen_on_loopback = Some("127.0.0.2:10250".to_owned());
    config.resolv_conf = Some(path("resolv.conf"));
    config.seccomp_default = true;
    config.pod_max_pids = Some(321);
    world.images();
    let agent = world.start();
    world.node_is_ready().await;
    assert!(path("debug.sock").exists());
    let plugin = cni.bin_dir.join("host-local");
    disk::remove_file(&plugin).expect("removed");
    eventually("the plugin that was removed", || plugin.exists()).await;
    world.cancel.cancel();
    agent.await.expect("a task").expect("a clean end");

    // As after a boot, the run directory has no leases, and the node must start a trial sandbox.
    disk::remove_tree(&world.config.run_dir.join("cni")).expect("removed");
    chain_plugin(&cni, &path("notes"));
    let name = world.config.node_name.clone();
    let node = json!({"apiVersion": "v1", "kind": "Node", "metadata": {"name": name}, "spec": {"podCIDR": "10.244.77.0/24"}});
    world.api.put("nodes", "", &name, node);
    let script = "cat /etc/resolv.conf /proc/self/status /proc/sys/net/ipv4/ping_group_range; exec busybox httpd -f -p 80 -h /etc";
    let container = json!({"name": "c", "image": "localhost/test/busybox:1", "command": ["sh", "-c", script],
        "securityContext": {"runAsUser": 1000}, "readinessProbe": {"periodSeconds": 1, "httpGet": {"port": 80, "path": "hosts"}}});
    world.pod(json!({"dnsPolicy": "Default", "containers": [container]}));
    let limited = json!({"metadata": {"annotations": {"kubernetes.io/egress-bandwidth": "10M"}}});
    world.api.change("pods", "default", "p", limited);
    let agent = world.start();
    world.node_is_ready().await;
    world.status("a ready pod", is_ready).await;
    let log = || shell(&format!("cat {}/pods/*/c/*", world.config.logs_dir.display()));
    eventually("the groups that may ping", || log().contains("0\t2147483647")).await;
    let log = streams::get("127.0.0.2:10250", "/containerLogs/default/p/c").await;
    assert!(
        log.contains("nameserver 127.0.0.7") && log.contains("Seccomp:\t2"),
        "{log}"
    );
    let limits = shell(&format!(
        "find /sys/fs/cgroup/{name} /sys/fs/cgroup/pids/{name} -name pids.max -exec cat {{}} +"
    ));
    assert!(limits.lines().any(|limit| limit == "321"), "{limits}");
    assert!(shell("tc qdisc").contains("rate 10Mbit"));
    let namespace = fs::read_to_string(path("notes")).expect("the plugin has run");
    assert!(
        namespace.starts_with("/var/run/netns/") && Path::new(&namespace).exists(),
        "{namespace}"
    );
    world.cancel.cancel();
    agent.await.expect("a task").expect("a clean end");

    nodeagent_server::stop_daemons(&world.config.data_dir)
        .await
        .expect("stopped");
    remove_pods(&world.config).await.expect("removed");
    remove_network(Some(&name), &world.config.run_dir)
        .await
        .expect("removed");
    assert!(!Path::new(&namespace).exists() && Path::new("/run/netns").join(name).exists());
    assert!(!shell("tc qdisc").contains("rate 10Mbit"));
    let count = |dir| fs::read_dir(dir).expect("a directory").count();
    assert_eq!((count(cni.conf_dir), count(cni.bin_dir)), (0, 1));
}
