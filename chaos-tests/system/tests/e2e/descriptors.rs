//! Clients can't use up the file descriptors of a real process.

use crate::loopback::Running;
use crate::world::{succeed, wait};
use std::fs::File;
use std::io::Read as _;
use std::net::TcpStream;
use std::process::Command;
use test_harness::paths;
use test_ports::free_address;

#[test]
fn a_member_with_more_idle_connections_than_descriptors_serves_new_clients_and_extends_its_log() {
    let directory = tempfile::tempdir().expect("a folder");
    let [client, peer, metrics] = [(); 3].map(|()| free_address());
    let mut store = Command::new("prlimit");
    store.args(["--nofile=256:256", paths::trireme(), "kvstore", "--data-dir"]);
    store.arg(directory.path().join("data"));
    for (flag, address) in [
        ("listen-client-urls", &client),
        ("advertise-client-urls", &client),
        ("listen-peer-urls", &peer),
        ("listen-metrics-urls", &metrics),
    ] {
        store.arg(format!("--{flag}=http://{address}"));
    }
    let store = Running::start(store, directory.path(), "store");
    let etcdctl = |arguments: &[&str]| {
        let mut command = Command::new("etcdctl");
        command.args([
            "--endpoints",
            &client,
            "--dial-timeout=60s",
            "--command-timeout=60s",
        ]);
        command.args(arguments);
        command
    };
    assert!(wait(|| etcdctl(&["put", "k", "v"])
        .output()
        .expect("etcdctl")
        .status
        .success()));

    let ports = [&client, &peer, &metrics].into_iter().cycle();
    let _idle: Vec<_> = ports
        .take(600)
        .map(|port| TcpStream::connect(port).expect("a connection"))
        .collect();
    // A file of the log holds 8 MiB, and random bytes don't compress.
    let value = directory.path().join("value");
    let mut random = File::open("/dev/urandom").expect("a device").take(1 << 20);
    std::io::copy(&mut random, &mut File::create(&value).expect("a file")).expect("written");
    for _ in 0..10 {
        let mut put = etcdctl(&["put", "k"]);
        put.stdin(File::open(&value).expect("a file"));
        succeed(put);
    }
    assert!(store.log().contains("file descriptors are short"));
}
