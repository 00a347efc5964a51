//! The official Python and JavaScript clients: exec, attach, copy, logs, port-forward and proxy.
//!
//! The checks are in the scripts in `client_libraries/`, beside the files that pin the clients' versions.

use crate::world::{World, succeed};
use sha2::{Digest as _, Sha256};
use std::path::{Path, PathBuf};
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
const REQUIREMENTS: (&str, &str) = (
    "requirements.txt",
    include_str!("client_libraries/requirements.txt"),
);
const PYTHON: (&str, &str) = ("python.sh", include_str!("client_libraries/python.sh"));
const PACKAGE: (&str, &str) = ("package.json", include_str!("client_libraries/package.json"));
const LOCK: (&str, &str) = (
    "package-lock.json",
    include_str!("client_libraries/package-lock.json"),
);

pub fn the_python_and_javascript_clients_stream_to_and_from_pods(world: &World) {
    let commands = std::thread::scope(|scope| {
        let installations = [python, javascript].map(|install| scope.spawn(install));
        start_pod(world);
        installations.map(|thread| thread.join().expect("an installed client"))
    });
    for mut command in commands {
        command.env("KUBECONFIG", world.kubeconfig());
        // The Python client would reach the cluster through the machine's proxy.
        for proxy in ["http_proxy", "https_proxy"] {
            command.env_remove(proxy).env_remove(proxy.to_uppercase());
        }
        println!("{}", succeed(command));
    }
}

fn start_pod(world: &World) {
    world.apply(POD, &[]);
    let page = "/api/v1/namespaces/libraries/services/box/proxy/a/b.txt";
    world.kubectl_until(&["get", "--raw", page], |page| page == "page\n");
}

/// Installs the Python client, and returns the command that runs its checks.
fn python() -> Command {
    let directory = install(&[REQUIREMENTS, PYTHON], "sh python.sh");
    let script = include_str!("client_libraries/check.py");
    run(&directory, "./python", "check.py", script)
}

/// Installs the JavaScript client with a Node.js that is recent enough, and returns the command
/// that runs its checks.
fn javascript() -> Command {
    let directory = install(&[PACKAGE, LOCK], "npm ci --no-audit --no-fund");
    let script = include_str!("client_libraries/check.mjs");
    run(&directory, "node_modules/node/bin/node", "check.mjs", script)
}

/// Runs `script` in a directory with `files`. The directory is kept for later runs with the same files.
fn install(files: &[(&str, &str)], script: &str) -> PathBuf {
    let digest = files
        .iter()
        .fold(Sha256::new(), |digest, (_, text)| digest.chain_update(text));
    let name = format!("client-{}", hex::encode(&digest.finalize()[..8]));
    let directory = Path::new(env!("CARGO_TARGET_TMPDIR")).join(name);
    let marker = directory.join("installed");
    if !marker.exists() {
        // mmdebstrap fails on what an interrupted installation has left.
        trireme_host::files::remove_tree(&directory).expect("no leftovers");
        std::fs::create_dir_all(&directory).expect("a directory");
        for (name, text) in files {
            std::fs::write(directory.join(name), text).expect("a file");
        }
        let mut command = Command::new("sh");
        command.args(["-c", script]).current_dir(&directory);
        succeed(command);
        std::fs::write(marker, "").expect("a file");
    }
    directory
}

fn run(directory: &Path, interpreter: &str, name: &str, script: &str) -> Command {
    std::fs::write(directory.join(name), script).expect("a file");
    let mut command = Command::new("timeout");
    command.args(["120", interpreter, name]).current_dir(directory);
    command
}
