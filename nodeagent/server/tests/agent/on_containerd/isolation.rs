//! NetworkPolicies with real pods, in both address families.

mod switches;

use super::{World, eventually, is_ready, ran_in_a_namespace};
use serde_json::{Value, json};
use std::process::Command;

const IMAGE: &str = "localhost/test/busybox:1";
/// The trial sandbox has had the first addresses.
const SERVER: [&str; 2] = ["10.244.77.3", "[fd00:244::3]"];

/// Runs a web server with a probe. Returns how many of `targets` the first command of its init
/// container reached.
async fn reached(world: &World, name: &str, targets: &[&str]) -> usize {
    let seconds = if name.starts_with("denied") { 2 } else { 20 };
    let fetch = |target| {
        format!("busybox timeout {seconds} wget -qO- http://{target}:8080/ >> /dev/termination-log & ")
    };
    let first = targets.iter().map(fetch).collect::<String>() + "wait";
    let pod = json!({"apiVersion": "v1", "kind": "Pod",
        "metadata": {"name": name, "namespace": "default", "labels": {"app": name}},
        "spec": {"nodeName": world.config.node_name,
            "initContainers": [{"name": "first", "image": IMAGE, "command": ["sh", "-c", first]}],
            "containers": [{"name": "web", "image": IMAGE,
                "command": ["sh", "-c", "echo page > /tmp/index.html; exec httpd -f -p 8080 -h /tmp"],
                "readinessProbe": {"httpGet": {"port": 8080, "path": "/"}, "periodSeconds": 1}}]}});
    world.api.put("pods", "default", name, pod);
    let status = || -> Value { world.api.get("pods", "default", name).unwrap_or_default()["status"].clone() };
    eventually(name, || is_ready(&status())).await;
    let message = status()["initContainerStatuses"][0]["state"]["terminated"]["message"].to_string();
    message.matches("page").count()
}

fn deny(world: &World, name: &str) {
    let policy = json!({"apiVersion": "networking.k8s.io/v1", "kind": "NetworkPolicy",
        "metadata": {"name": name, "namespace": "default"},
        "spec": {"podSelector": {"matchLabels": {"app": name}}, "policyTypes": ["Ingress", "Egress"]}});
    world.api.put("networkpolicies", "default", name, policy);
}

fn shell(command: &str) -> String {
    let output = Command::new("sh")
        .args(["-c", command])
        .output()
        .expect("a shell");
    String::from_utf8_lossy(&output.stdout).into_owned()
}

/// Waits until `show` prints the same lines as before the damage.
/// Chains count only by their rules, because unused ones stay empty and aren't made again.
async fn comes_back(damage: &str, show: &str) {
    let state = || shell(&format!("({show}) | grep -vE '^\\s*(chain .*|[}}]|)$' | sort"));
    let before = state();
    assert!(!before.is_empty(), "{show}");
    assert!(
        shell(&format!("{damage} && echo done")).contains("done"),
        "{damage}"
    );
    eventually(damage, || state() == before).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_first_command_of_a_pod_is_isolated_also_after_a_restart_of_the_agent() {
    if ran_in_a_namespace() {
        return;
    }
    let mut world = World::new().await;
    world.config.cluster_cidr_v6 = "fd00:244::/48".parse().ok();
    let node_name = world.config.node_name.clone();
    let mut node = Value::clone(&world.api.get("nodes", "", &node_name).expect("a node"));
    node["spec"]["podCIDRs"] = json!(["10.244.77.0/24", "fd00:244::/64"]);
    world.api.put("nodes", "", &node_name, node);
    world.images();
    // This imitates a kernel without `br_netfilter`.
    let bridge_filters = "net.bridge.bridge-nf-call-iptables net.bridge.bridge-nf-call-ip6tables";
    shell(&format!(
        "for name in {bridge_filters}; do sysctl -w $name=0; done"
    ));
    let agent = world.start();
    world.node_is_ready().await;
    reached(&world, "server", &[]).await;
    deny(&world, "denied");
    assert_eq!(reached(&world, "denied", &SERVER).await, 0);

    world.cancel.cancel();
    agent.await.expect("a task").expect("a clean end");
    deny(&world, "denied-later");
    let agent = world.start();
    let counts = tokio::join!(
        reached(&world, "denied-later", &SERVER),
        reached(&world, "free", &SERVER)
    );
    assert_eq!(counts, (0, 2));
    assert!(!shell(&format!("sysctl -n {bridge_filters}")).contains('1'));
    assert!(!shell("nft list tables").contains("bridge"));

    comes_back("nft flush ruleset", "nft list ruleset").await;
    comes_back(
        "nft flush table ip trireme-proxy",
        "nft list table ip trireme-proxy",
    )
    .await;
    comes_back(
        "nft flush table inet trireme-policies",
        "nft list table inet trireme-policies",
    )
    .await;
    comes_back("sysctl -w net.ipv4.ip_forward=0", "sysctl net.ipv4.ip_forward").await;
    let close_wait = "net.netfilter.nf_conntrack_tcp_timeout_close_wait";
    assert_eq!(shell(&format!("sysctl -n {close_wait}")).trim(), "3600");
    comes_back(
        &format!("sysctl -w {close_wait}=60"),
        &format!("sysctl {close_wait}"),
    )
    .await;
    comes_back("ip address del 10.96.0.10/32 dev lo", "ip -4 address show lo").await;
    comes_back(
        "ip route flush root 10.244.77.0/24 && ip link del cni0",
        "ip -4 route show root 10.244.77.0/24 | cut -d' ' -f1-3",
    )
    .await;
    for program in ["iptables-nft", "iptables-legacy"] {
        shell(&format!("{program} -P FORWARD DROP"));
        eventually(program, || {
            shell(&format!("{program} -S")).contains("-d 10.244.0.0/16")
        })
        .await;
    }
    assert_eq!(reached(&world, "behind-firewalls", &SERVER[..1]).await, 1);
    shell(
        "nft add table inet firewalld; nft 'add chain inet firewalld closed { type filter hook forward priority 0; reject; }'",
    );
    let conditions =
        || world.api.get("nodes", "", &node_name).expect("a node")["status"]["conditions"].to_string();
    eventually("a node that says why it isn't ready", || {
        conditions().contains("inet firewalld closed")
    })
    .await;
    shell("nft flush chain inet firewalld closed");
    world.node_is_ready().await;
    shell("nft delete table inet firewalld");

    switches::parts_leave_the_machine_and_return(&world).await;

    for name in ["server", "denied", "denied-later", "free", "behind-firewalls"] {
        world.api.delete_pod("default", name, 1);
    }
    eventually("the pods to be gone", || world.api.list("pods").is_empty()).await;
    world.cancel.cancel();
    agent.await.expect("a task").expect("a clean end");

    nodeagent_server::remove_network(Some(&world.config.node_name), &world.config.run_dir)
        .await
        .expect("a removal");
    let left = shell("nft list ruleset; iptables-legacy -S; ip address; ip route show table all");
    for ours in ["trireme", "cni0", "10.96.0.10", "10.244."] {
        assert!(!left.contains(ours), "{ours} is left: {left}");
    }
}
