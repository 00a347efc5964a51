//! Roles by themselves, against stock counterparts: `etcdctl` on our store, our API server on stock etcd.

use crate::loopback::{Plane, Running};
use crate::world::{succeed, text, wait};
use std::process::Command;
use test_harness::paths;
use test_ports::free_port;

#[test]
fn three_members_serve_etcdctl_and_keep_every_write_when_one_is_killed() {
    let plane = Plane::prepare(3);
    let pki = &plane.pki;
    let start = |number: usize| plane.start(plane.store(number), &format!("m{number}"));
    let mut members: Vec<Option<Running>> = (0..3).map(|number| Some(start(number))).collect();
    let etcdctl = |args: &[&str]| {
        let addresses = plane.members.iter().map(|member| member.address);
        let endpoints: Vec<_> = addresses.map(|address| format!("https://{address}")).collect();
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
    assert!(wait(|| store.log().contains("ready to serve client requests")));
    assert!(store.log().contains("failed to make the directory private"));
}

#[test]
fn the_api_server_runs_on_a_stock_etcd() {
    let plane = Plane::prepare(1);
    let mut etcd = Command::new("etcd");
    etcd.args(plane.members[0].flags("http", &plane.members));
    let _etcd = plane.start(etcd, "etcd");
    let mut server = plane.api_server();
    server.arg("--plain-store");
    let _server = plane.start(server, "apiserver");
    plane.wait_until_ready();
    let kubectl = |args: &[&str]| plane.kubectl(args);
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
    let Plane { directory, pki, .. } = Plane::prepare(0);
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
