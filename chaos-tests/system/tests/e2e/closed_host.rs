//! A local cluster leaves its host as closed as it found it.

use crate::namespaces;
use crate::world::{World, get, wait};
use std::process::Command;
use test_harness::run;

/// The host has two networks with a machine each, and forwards nothing between them.
const NETWORKS: &str = "sysctl -qw net.ipv4.ip_forward=0
    for n in 1 2; do
        ip netns add neighbour$n
        ip link add lan$n type veth peer name eth0 netns neighbour$n
        ip address add 198.51.10$n.1/24 dev lan$n; ip link set lan$n up
        ip -n neighbour$n address add 198.51.10$n.2/24 dev eth0; ip -n neighbour$n link set eth0 up
        ip -n neighbour$n route add default via 198.51.10$n.1
    done";
/// An interface that appears later, as that of a dock or a VPN does, with a third machine behind it.
const DOCK: &str = "ip netns add docked
    ip link add wire type veth peer name eth0 netns docked; ip link set wire up
    ip link add link wire name dock type macvlan
    ip address add 198.51.103.1/24 dev dock; ip link set dock up
    ip -n docked address add 198.51.103.2/24 dev eth0; ip -n docked link set eth0 up
    ip -n docked route add default via 198.51.103.1
    ip -n docked neighbour add 198.51.103.1 dev eth0 lladdr $(ip -brief link show dock | awk '{print $3}')";
/// Nothing listens at this port, so a machine that is reached refuses the connection.
const SECOND_NEIGHBOUR: &str = "http://198.51.102.2:9/";
const BALANCERS: &str = "---
{apiVersion: v1, kind: Service, metadata: {name: open}, spec: {type: LoadBalancer, selector: {app: web}, ports: [{port: 8080, targetPort: 80}]}}
---
apiVersion: v1
kind: Service
metadata: {name: office, annotations: {service.beta.kubernetes.io/load-balancer-source-ranges: 203.0.113.0/24}}
spec: {type: LoadBalancer, selector: {app: web}, ports: [{port: 8081, targetPort: 80}]}
";
/// curl's exit codes.
const REFUSED: Option<i32> = Some(7);
const TIMED_OUT: Option<i32> = Some(28);

fn curl(prefix: &[&str], url: &str) -> Option<i32> {
    let mut command = Command::new("env");
    command.args(prefix).args(["curl", "-sm2", "--noproxy", "*", url]);
    command.output().expect("curl").status.code()
}

#[test]
fn only_the_host_reaches_a_local_cluster_and_its_forwarding_ends_with_it() {
    namespaces::empty(|| {
        run("sh", &["-ec", NETWORKS]);
        let mut world = World::up("closed", 1);
        world.kubectl(&[
            "create",
            "deployment",
            "web",
            "--image=trireme/hello:1",
            "--port=80",
        ]);
        world.apply(BALANCERS, &[]);
        let node = world.trireme(&["node", "ip"]);
        let [open, office] = [8080, 8081].map(|port| format!("http://{}:{port}/", node.trim()));
        assert!(wait(|| get(&open).is_ok()), "{:?}", get(&open));
        assert!(wait(|| curl(&[], &office) == TIMED_OUT));

        let neighbour = ["ip", "netns", "exec", "neighbour1"];
        assert_eq!(curl(&neighbour, &open), TIMED_OUT);
        assert_eq!(curl(&neighbour, SECOND_NEIGHBOUR), TIMED_OUT);
        run("sh", &["-ec", DOCK]);
        let docked = ["ip", "netns", "exec", "docked"];
        assert_eq!(curl(&docked, "http://198.51.103.1:9/"), REFUSED);
        assert_eq!(curl(&docked, SECOND_NEIGHBOUR), TIMED_OUT);
        run(
            "sh",
            &[
                "-ec",
                "ip link delete wire; ip link add link lan1 name later type macvlan",
            ],
        );
        let from_node = world
            .trireme_command(&[
                "node",
                "ssh",
                "--",
                "curl",
                "-sm10",
                "--noproxy",
                "*",
                SECOND_NEIGHBOUR,
            ])
            .output();
        assert_eq!(from_node.expect("trireme").status.code(), REFUSED);

        world.delete().expect("deleted");
        assert_eq!(run("sysctl", &["-n", "net.ipv4.ip_forward"]).trim(), "0");
        assert!(!run("nft", &["list", "tables"]).contains("trireme"));
    });
}
