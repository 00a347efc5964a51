//! Servers whose store is elsewhere: a stock etcd, or members of our own on their own machines.

use crate::founding::{first_answer, five_machines, init, lan, status_says, tell};
use std::time::Instant;
use test_harness::host::Daemon;
use test_harness::wait;

#[test]
fn a_stock_etcd_is_the_store_of_five_machines() {
    let lan = lan();
    let etcd = lan.machine(9);
    // Its own keys, like those of an existing etcd.
    etcd.trireme("keys --pki /etc/trireme --address 10.77.0.9");
    let directory = "/etc/trireme";
    let url = "https://10.77.0.9:2379";
    let mut command = etcd.command(
        "etcd",
        &[
            "--data-dir=/var/lib/trireme-server/etcd",
            &format!("--listen-client-urls={url}"),
            &format!("--advertise-client-urls={url}"),
            &format!("--cert-file={directory}/store-member.crt"),
            &format!("--key-file={directory}/store-member.key"),
            &format!("--trusted-ca-file={directory}/store-ca.crt"),
            "--client-cert-auth",
        ],
    );
    let _running = Daemon::spawn(&mut command, &etcd.log()).expect("started");
    let keys = tempfile::tempdir().expect("a folder");
    for (from, to) in [
        ("store-ca.crt", "ca"),
        ("apiserver-store-client.crt", "cert"),
        ("apiserver-store-client.key", "key"),
    ] {
        std::fs::write(
            keys.path().join(to),
            etcd.run("cat", &[&format!("{directory}/{from}")]),
        )
        .expect("written");
    }
    let files = keys.path().display();
    let began = Instant::now();
    let flags =
        format!("--store {url} --store-ca {files}/ca --store-cert {files}/cert --store-key {files}/key");
    let machines = five_machines(&lan, &flags);
    tell("five machines with a stock etcd are ready after", began);
    machines[0].kubectl("create deployment hello --image=trireme/hello:1");
    first_answer(&machines[0], "hello");
    tell("the first pod answers after", began);
    let nodes = machines[2].kubectl("get nodes --no-headers");
    assert_eq!(
        nodes.lines().filter(|line| line.contains(" Ready ")).count(),
        5,
        "{nodes}"
    );

    crate::network::pods_are_reached_through_a_source_check(&machines[0], "hello");

    let token = machines[0].trireme("token create --store").trim().to_owned();
    let member = lan.machine(6);
    let refusal = member.refuses(&format!("join {} --store --token {token}", machines[0].address));
    assert!(refusal.contains("store is external"), "{refusal}");
    assert!(!member.path("/etc/trireme/store-ca.key").exists());
}

#[test]
fn the_store_moves_to_machines_of_its_own() {
    let lan = lan();
    let mut server = lan.machine(1);
    init(&mut server, "--no-node");
    server.kubectl("create configmap before");
    let token = server.trireme("token create --store").trim().to_owned();
    let began = Instant::now();
    let mut store = lan.machine(2);
    store.start(&format!("join {} --store --token {token}", server.address));
    store.says("ready", 1);
    let moving = server.spawn("move", &format!("{} store move --to external", server.program()));
    // The only server switches to the new member, and its own one leaves. No write fails.
    let mut written = 0;
    wait("the server continues without a member", || {
        server.kubectl(&format!("create configmap during-{written}"));
        written += 1;
        let log = std::fs::read_to_string(server.log()).unwrap_or_default();
        let continues = log.contains("this server continues without a member");
        continues.then_some(()).ok_or(log)
    });
    tell("the store has moved after", began);
    drop(moving);
    server.kubectl("create configmap after");
    let members = server.trireme("server list");
    let is_on_server = |line: &&str| line.starts_with(server.name());
    let mut store_lines = members.lines().filter(|line| !is_on_server(line));
    assert!(store_lines.any(|line| line.contains("leader")), "{members}");
    assert_eq!(members.matches("voter").count(), 0, "{members}");
    let found = server.kubectl("get configmaps -o name");
    assert_eq!(found.matches("/during-").count(), written, "{found}");

    let token = server.trireme("token create --server").trim().to_owned();
    let mut second = lan.machine(3);
    second.start(&format!(
        "join {} --server --no-node --token {token}",
        server.address
    ));
    second.says("ready", 1);
    second.kubectl("get configmap before after");
    let members = second.trireme("server list");
    assert_eq!(
        members.matches("leader").count() + members.matches("voter").count(),
        1,
        "{members}"
    );

    // A server without a member keeps its name after its death.
    let name = second.name().to_owned();
    status_says(&server, &[], 0, &["API servers: 2 of 2 ready", &name]);
    assert!(
        server
            .refuses(&format!("server remove {name}"))
            .contains("still running")
    );
    assert!(
        server
            .refuses(&format!("remove --server --force {name}"))
            .contains("is still running")
    );
    second.kill();
    let members = server.trireme("server list");
    assert!(
        members
            .lines()
            .any(|line| line.starts_with(&name) && line.contains(" down ")),
        "{members}"
    );
    server.trireme(&format!("server remove {name}"));
    status_says(
        &server,
        &[],
        4,
        &["API servers: 1 of 1 ready", "it has 1 of 2 servers"],
    );
    server.trireme("store shrink");
    status_says(
        &server,
        &[],
        0,
        &["topology: external, with 1 server and 1 store machine"],
    );
}
