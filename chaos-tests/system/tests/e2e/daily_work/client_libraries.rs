//! The official Python and JavaScript clients: exec, attach, copy, logs, port-forward and proxy.
//!
//! The checks are in the scripts in `client_libraries/`, beside the files that pin the clients' versions.

use crate::world::{World, succeed};
use std::process::Command;

/// The container `web` serves files and runs commands. The container `echo` answers lines on its stdin.
const POD: &str = "
apiVersion: v1
kind: Pod
metadata: {name: box, labels: {app: box}}
spec:
  terminationGracePeriodSeconds: 0
  containers:
  - name: web
    image: docker.io/test/busybox:1
    command:
    - sh
    - -c
    - busybox --install -s /bin; mkdir /tmp/a; echo page > /tmp/a/b.txt; echo started; httpd -f -p 80 -h /tmp
    ports: [{containerPort: 80}]
    readinessProbe: {tcpSocket: {port: 80}, periodSeconds: 1}
  - name: echo
    image: docker.io/test/busybox:1
    command: [sh, -c, 'while read line; do echo got $line; done']
    stdin: true
---
apiVersion: v1
kind: Service
metadata: {name: box}
spec: {selector: {app: box}, ports: [{name: http, port: 80}]}
";

pub fn the_python_and_javascript_clients_stream_to_and_from_pods(world: &World) {
    start_pod(world);
    let python = ["./python", "-B", "-c", include_str!("client_libraries/check.py")];
    let javascript = [
        "node",
        "--input-type=module",
        "--eval",
        include_str!("client_libraries/check.mjs"),
    ];
    for (variable, words) in [
        ("TRIREME_PYTHON_CLIENT", python),
        ("TRIREME_JAVASCRIPT_CLIENT", javascript),
    ] {
        let directory = std::env::var_os(variable).expect("set by `cargo xtask test --system`");
        let mut command = Command::new("timeout");
        command.arg("120").args(words).current_dir(directory);
        command.env("KUBECONFIG", world.kubeconfig());
        println!("{}", succeed(command));
    }
}

fn start_pod(world: &World) {
    world.apply(POD, &[]);
    let page = "/api/v1/namespaces/libraries/services/box/proxy/a/b.txt";
    world.kubectl_until(&["get", "--raw", page], |page| page == "page\n");
}
