//! Roles by themselves, against stock counterparts: `etcdctl` on our store, our API server on stock etcd.

use crate::world::{succeed, text, wait};
use std::path::Path;
use std::process::{Child, Command, Stdio};
use test_harness::paths;
use test_ports::free_port;

#[test]
fn three_members_serve_etcdctl_and_keep_every_write_when_one_is_killed() {
    let directory = tempfile::tempdir().expect("a folder");
    let pki = make_keys(directory.path());
    let ports: Vec<(u16, u16)> = (0..3).map(|_| (free_port(), free_port())).collect();
    let url = |port: u16| format!("https://127.0.0.1:{port}");
    let start = |number: usize| {
        let mut command = trireme();
        command
            .args(["kvstore", "--pki"])
            .arg(&pki)
            .arg("--data-dir")
            .arg(directory.path().join(format!("m{number}")));
        let client = url(ports[number].0);
        let peer = url(ports[number].1);
        command.args(["--name", &format!("m{number}")]);
        command.args([
            "--listen-client-urls",
            &client,
            "--advertise-client-urls",
            &client,
        ]);
        command.args([
            "--listen-peer-urls",
            &peer,
            "--initial-advertise-peer-urls",
            &peer,
        ]);
        let members = ports.iter().enumerate();
        let members: Vec<String> = members
            .map(|(other, (_, peer))| format!("m{other}={}", url(*peer)))
            .collect();
        command.args(["--initial-cluster", &members.join(",")]);
        Running::start(command, directory.path(), &format!("m{number}"))
    };
    let mut members: Vec<Option<Running>> = (0..3).map(|number| Some(start(number))).collect();
    let etcdctl = |args: &[&str]| {
        let endpoints: Vec<String> = ports
            .iter()
            .map(|(client, _)| format!("https://127.0.0.1:{client}"))
            .collect();
        let mut command = Command::new("etcdctl");
        command
            .env("ETCDCTL_API", "3")
            .args(["--endpoints", &endpoints.join(",")]);
        command.arg("--cacert").arg(pki.join("store-ca.crt"));
        command.arg("--cert").arg(pki.join("apiserver-store-client.crt"));
        command.arg("--key").arg(pki.join("apiserver-store-client.key"));
        command.args(args);
        command
    };
    let put = |key: &str| {
        etcdctl(&["put", key, "value"])
            .output()
            .expect("etcdctl")
            .status
            .success()
    };
    assert!(wait(|| put("first")), "the store does not answer");
    assert_eq!(succeed(etcdctl(&["get", "first"])), "first\nvalue\n");
    assert_eq!(succeed(etcdctl(&["member", "list"])).lines().count(), 3);
    let lease = succeed(etcdctl(&["lease", "grant", "60"]));
    let lease = lease.split_whitespace().nth(1).expect("an id");
    succeed(etcdctl(&["put", "leased", "x", "--lease", lease]));
    succeed(etcdctl(&["lease", "revoke", lease]));
    assert_eq!(succeed(etcdctl(&["get", "leased"])), "");

    let mut acknowledged = Vec::new();
    for (number, member) in members.iter_mut().enumerate() {
        *member = None;
        for key in (0..5).map(|n| format!("k{number}-{n}")) {
            assert!(wait(|| put(&key)), "two of three members take no write");
            acknowledged.push(key);
        }
        *member = Some(start(number));
        assert!(wait(|| put("again")));
    }
    for key in acknowledged {
        assert_eq!(succeed(etcdctl(&["get", &key])), format!("{key}\nvalue\n"));
    }
}

/// Volumes of containers often belong to another user.
#[test]
fn a_store_starts_on_a_directory_that_it_does_not_own() {
    let directory = tempfile::tempdir().expect("a folder");
    let data = directory.path().join("data");
    let mut install = Command::new("install");
    install.args(["-d", "-m", "777", "-o", "65534"]).arg(&data);
    succeed(install);
    let [client, peer] = [free_port(), free_port()].map(|port| format!("http://127.0.0.1:{port}"));
    // Without capabilities, root is a user like any other.
    let mut store = Command::new("setpriv");
    store.args(["--bounding-set=-all", "--inh-caps=-all", paths::trireme()]);
    store
        .args(["kvstore", "--listen-peer-urls", &peer, "--data-dir"])
        .arg(&data);
    store.args([
        "--listen-client-urls",
        &client,
        "--advertise-client-urls",
        &client,
    ]);
    let store = Running::start(store, directory.path(), "store");
    let log = || std::fs::read_to_string(&store.log).expect("a log");
    assert!(wait(|| log().contains("ready to serve client requests")));
    assert!(log().contains("failed to make the directory private"));
}

#[test]
fn the_api_server_runs_on_a_stock_etcd() {
    let directory = tempfile::tempdir().expect("a folder");
    let pki = make_keys(directory.path());
    let client = free_port();
    let peer = free_port();
    let api = free_port();
    let mut etcd = Command::new("etcd");
    etcd.arg("--data-dir").arg(directory.path().join("etcd"));
    let url = |port: u16| format!("http://127.0.0.1:{port}");
    etcd.args([
        "--listen-client-urls",
        &url(client),
        "--advertise-client-urls",
        &url(client),
    ]);
    etcd.args([
        "--listen-peer-urls",
        &url(peer),
        "--initial-advertise-peer-urls",
        &url(peer),
    ]);
    etcd.args(["--initial-cluster", &format!("default={}", url(peer))]);
    let _etcd = Running::start(etcd, directory.path(), "etcd");
    let mut server = trireme();
    server
        .args(["apiserver", "--address", "127.0.0.1", "--plain-store", "--pki"])
        .arg(&pki);
    server.args([
        "--listen",
        &format!("127.0.0.1:{api}"),
        "--store",
        &format!("127.0.0.1:{client}"),
    ]);
    let _server = Running::start(server, directory.path(), "apiserver");
    let kubectl = |args: &[&str]| {
        let mut command = Command::new("kubectl");
        command.arg("--kubeconfig").arg(pki.join("admin.conf"));
        command
            .args(["--server", &format!("https://127.0.0.1:{api}")])
            .args(args)
            .env("HOME", directory.path());
        command
    };
    let ready = || {
        kubectl(&["get", "--raw", "/readyz"])
            .output()
            .expect("kubectl")
            .status
            .success()
    };
    assert!(wait(ready), "the API server is not ready");
    succeed(kubectl(&[
        "create",
        "configmap",
        "kept",
        "--from-literal=key=value",
    ]));
    assert_eq!(
        succeed(kubectl(&[
            "get",
            "configmap",
            "kept",
            "-o",
            "jsonpath={.data.key}"
        ])),
        "value"
    );
    succeed(kubectl(&["delete", "configmap", "kept"]));
    let gone = kubectl(&["get", "configmap", "kept"]).output().expect("kubectl");
    assert!(text(&gone.stderr).contains("NotFound"), "{}", text(&gone.stderr));
}

/// Starts both programs as controller-runtime's envtest does: with its flags, a certificate as the public key
/// of tokens, and no capabilities.
#[test]
fn links_named_etcd_and_kube_apiserver_serve_envtest() {
    let directory = tempfile::tempdir().expect("a folder");
    let pki = make_keys(directory.path());
    let client = free_port();
    let api = free_port();
    let command = |program: &str, arguments: &str| {
        let mut command = Command::new("setpriv");
        command.args(["--bounding-set=-all", "--inh-caps=-all", program]);
        command
            .args(arguments.split_whitespace())
            .current_dir(&pki)
            .env("HOME", directory.path());
        command
    };
    let start = |name: &str, flags: &str| {
        std::os::unix::fs::symlink(paths::trireme(), pki.join(name)).expect("a link");
        Running::start(command(&format!("./{name}"), flags), directory.path(), name)
    };
    let store = format!("http://127.0.0.1:{client}");
    let _etcd = start(
        "etcd",
        &format!(
            "--listen-peer-urls=http://localhost:0 --listen-client-urls={store} --advertise-client-urls={store} \
         --data-dir=data --unsafe-no-fsync=true"
        ),
    );
    let _server = start(
        "kube-apiserver",
        &format!(
            "--allow-privileged=true --authorization-mode=RBAC --bind-address=127.0.0.1 --cert-dir=certs \
         --client-ca-file=ca.crt --disable-admission-plugins=ServiceAccount --etcd-servers={store} --secure-port={api} \
         --service-account-issuer=https://127.0.0.1:{api}/ --service-account-key-file=ca.crt \
         --service-account-signing-key-file=ca.key --service-cluster-ip-range=10.0.0.0/24 \
         --service-node-port-range=80-80"
        ),
    );
    let connection = format!("--server=https://127.0.0.1:{api} --certificate-authority=certs/apiserver.crt");
    let admin = |line: &str| {
        command(
            "kubectl",
            &format!("{connection} --client-certificate=admin.crt --client-key=admin.key {line}"),
        )
    };
    let ready = || {
        admin("get --raw /readyz")
            .output()
            .expect("kubectl")
            .status
            .success()
    };
    assert!(wait(ready), "the API server is not ready");
    succeed(admin("run without-account --image=none"));
    let port = admin("create service nodeport web --tcp=1 -o jsonpath={.spec.ports[0].nodePort}");
    assert_eq!(succeed(port), "80");
    succeed(admin("create serviceaccount robot"));
    let token = succeed(admin("create token robot"));
    succeed(command(
        "kubectl",
        &format!("{connection} --token={token} get --raw /openid/v1/jwks"),
    ));
}

pub fn trireme() -> Command {
    Command::new(paths::trireme())
}

pub fn make_keys(directory: &Path) -> std::path::PathBuf {
    let pki = directory.join("pki");
    let mut command = trireme();
    command
        .arg("keys")
        .arg("--pki")
        .arg(&pki)
        .args(["--address", "127.0.0.1"]);
    succeed(command);
    pki
}

/// A process that is killed when dropped. Its output is written to a file, which a failing test prints.
pub struct Running {
    child: Child,
    log: std::path::PathBuf,
}

impl Running {
    pub fn start(mut command: Command, directory: &Path, name: &str) -> Self {
        let log = directory.join(format!("{name}.log"));
        let file = std::fs::File::options()
            .create(true)
            .append(true)
            .open(&log)
            .expect("a log");
        let child = command
            .stdin(Stdio::null())
            .stdout(Stdio::null())
            .stderr(file)
            .spawn()
            .unwrap_or_else(|error| panic!("{command:?}: {error}"));
        Self { child, log }
    }
}

impl Drop for Running {
    fn drop(&mut self) {
        // SIGKILL; it may have ended by itself.
        let _ended = self.child.kill();
        let _ended = self.child.wait();
        if std::thread::panicking() {
            let text = std::fs::read_to_string(&self.log).unwrap_or_default();
            let lines: Vec<&str> = text.lines().collect();
            eprintln!(
                "--- {}\n{}",
                self.log.display(),
                lines[lines.len().saturating_sub(40)..].join("\n")
            );
        }
    }
}
