//! A cluster whose API server refuses requests without credentials. `systemd.rs` covers the notification.

use crate::founding::{init, lan};
use std::fs;
use test_harness::paths;

#[test]
fn start_join_balancer_upgrade_and_status_work_without_anonymous_requests() {
    let lan = lan();
    let mut server = lan.machine(1);
    let mut node = lan.machine(2);
    let tokens = init(&mut server, "--no-node");
    server.stop();
    let config = server.path("/etc/trireme/server.yaml");
    let settings = fs::read_to_string(&config).expect("a file");
    fs::write(&config, settings + "anonymous-auth: false\n").expect("written");
    server.start("init --no-node");
    server.says("ready", 2);
    let response = server.run(
        "curl",
        &["-sk", &format!("https://{}:6443/readyz", server.address)],
    );
    assert!(response.contains("Unauthorized"), "{response}");

    node.start(&format!("join {} --token {}", server.address, tokens.node));
    node.says("ready", 1);
    server.trireme(&format!("upgrade --binary {}", paths::trireme()));

    server.start("balancer --kubeconfig /etc/trireme/admin.conf --listen 127.0.0.1:7443");
    server.logs("health=Ready");
    server.kubectl("--server https://127.0.0.1:7443 create deployment hw --image=trireme/hello:1");
    server.kubectl("rollout status deployment/hw --timeout=120s");
    let status = server.trireme("status");
    assert!(!status.contains("led by nobody"), "{status}");
}
