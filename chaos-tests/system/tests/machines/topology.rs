//! The cluster's stated topology: its size, and the moves of its store.

use crate::founding::{init, lan, status_says, tell};
use crate::writer::write_during;
use serde_json::Value;
use std::time::Instant;
use test_harness::{Lan, Machine, wait};

const BACKUP: &str = "/var/backups/moved.backup --key-file /var/backups/passphrase";

fn join(first: &Machine, machine: &mut Machine, role: &str) {
    let token = first.trireme(&format!("token create --{role}"));
    let no_node = if role == "server" { " --no-node" } else { "" };
    let (address, token) = (&first.address, token.trim());
    machine.start_until_ready(&format!("join {address} --{role}{no_node} --token {token}"));
}

fn servers(lan: &Lan, count: u8) -> Vec<Machine> {
    let mut first = lan.machine(1);
    init(&mut first, "--no-node");
    let mut servers = vec![first];
    for number in 2..=count {
        let mut server = lan.machine(number);
        join(&servers[0], &mut server, "server");
        servers.push(server);
    }
    servers
}

fn store_machines(lan: &Lan, first: &Machine, count: u8) -> Vec<Machine> {
    let mut machines: Vec<_> = (1..=count).map(|number| lan.machine(10 + number)).collect();
    for machine in &mut machines {
        join(first, machine, "store");
    }
    machines
}

fn all_healthy(members: u8) -> String {
    format!(
        "{members} of {members} members are healthy; {} more may fail",
        (members - 1) / 2
    )
}

#[test]
fn a_replaced_server_gets_a_member_and_only_the_operator_lowers_the_size() {
    let lan = lan();
    let mut servers = servers(&lan, 3);
    let stores = store_machines(&lan, &servers[0], 2);
    let mut lost = servers.pop().expect("three servers");
    let first = &servers[0];
    let whole = "topology: stacked, with 3 servers and 2 store machines\n";
    status_says(first, &[], 0, &[&all_healthy(5), whole]);
    let refusal = first.refuses("store move --to external");
    assert!(refusal.contains("needs 3 store machines, and has 2"), "{refusal}");

    lost.kill();
    first.trireme(&format!("remove --server {}", lost.name()));
    status_says(
        first,
        &[],
        4,
        &["4 of 4 members", "BELOW ITS SIZE", "it has 2 of 3 servers"],
    );
    let (code, why) = first.attempt("why -A");
    assert!(code == Some(4) && why.contains("below its size"), "{why}");
    // A machine that was removed doesn't shrink the cluster when it is cleaned.
    lost.trireme("leave");
    status_says(first, &["-o", "json"], 4, &["\"below_size\": true"]);

    let mut replacement = lan.machine(4);
    join(first, &mut replacement, "server");
    status_says(first, &[], 0, &[&all_healthy(5), whole]);

    stores[1].trireme("leave");
    status_says(first, &[], 0, &["with 3 servers and 1 store machine\n"]);
    replacement.kill();
    first.trireme(&format!("remove --server {}", replacement.name()));
    status_says(first, &[], 4, &["it has 2 of 3 servers"]);
    first.trireme("store shrink");
    status_says(first, &[], 0, &["with 2 servers and 1 store machine\n"]);
}

/// Follows a move through `status`, which must never show fewer than `size` members or machines.
fn follow_until(server: &Machine, size: u8, is_reached: impl Fn(&Value) -> bool) {
    wait("a state of the move", || {
        let said = server.output(server.program(), &["status", "-o", "json"]).stdout;
        let status: Value = serde_json::from_slice(&said).expect("JSON");
        if status["topology"].is_object() {
            assert!(members(&status) >= usize::from(size), "{status}");
            assert_eq!(status["topology"]["below_size"], false, "{status}");
        }
        is_reached(&status).then_some(()).ok_or(status.to_string())
    });
}

fn members(status: &Value) -> usize {
    status["store"].as_array().map_or(0, Vec::len)
}

/// Moves the store to machines of its own and back. Each move loses its command and a machine on the way.
fn there_and_back(size: u8) {
    let lan = lan();
    let mut servers = servers(&lan, size);
    let mut stores = store_machines(&lan, &servers[0], size);
    let client = lan.machine(30);
    let (first, others) = servers.split_first_mut().expect("servers");
    let is_over = |status: &Value| status["topology"].is_object() && status["topology"]["moving"].is_null();
    let command = |to| format!("{} store move --to {to}", first.program());
    first.write("/var/backups/passphrase", "a passphrase");
    status_says(first, &[], 0, &[&all_healthy(2 * size), "topology: stacked"]);

    let kubeconfig = first.read("/etc/trireme/admin.conf");
    let ((), history) = write_during(&kubeconfig, &client, |writer| {
        let began = Instant::now();
        let job = first.spawn("move", &command("external"));
        // The servers give up their members from the last to the first.
        others[others.len() - 1].logs("this server's member leaves");
        others[0].kill();
        drop(job);
        status_says(first, &[], 4, &["moving to external", "unreachable"]);
        writer.wait_for(3);
        others[0].start_until_ready(&format!("join {} --server", first.address));
        follow_until(first, size, is_over);
        println!("{}", first.trireme("store move --to external"));
        tell("the store is external after", began);
        let external = format!("topology: external, with {size} servers and {size} store machines\n");
        status_says(first, &[], 0, &[&all_healthy(size), &external]);
        first.trireme(&format!("backup save {BACKUP}"));
        writer.wait_for(3);

        let began = Instant::now();
        let job = first.spawn("move", &command("stacked"));
        first.logs("restarts with a member");
        drop(job);
        follow_until(&others[0], size, |status| members(status) > usize::from(size) + 1);
        // This one stays dead.
        stores[0].kill();
        follow_until(first, size, is_over);
        println!("{}", first.trireme("store move --to stacked"));
        tell("the store is stacked after", began);
        writer.wait_for(3);
    });
    let stacked = format!("topology: stacked, with {size} servers\n");
    status_says(first, &[], 0, &[&all_healthy(size), &stacked, "problems: none"]);
    println!(
        "{} writes were acknowledged, and these failed: {:?}",
        history.acknowledged.len(),
        history.failed
    );
    for store in &stores[1..] {
        store.trireme("leave");
    }
    first.trireme(&format!("backup save {BACKUP}"));
    first.trireme(&format!("backup verify {BACKUP}"));
    status_says(first, &[], 0, &[&stacked]);
    for server in &servers {
        history.assert_none_lost(&server.config_maps());
    }
}

#[test]
fn three_members_move_there_and_back_under_writes_and_faults() {
    there_and_back(3);
}

mod long {
    use super::{all_healthy, lan, servers, status_says, store_machines, there_and_back};

    #[test]
    fn five_members_move_there_and_back_under_writes_and_faults() {
        there_and_back(5);
    }

    #[test]
    fn a_move_that_has_lost_a_store_machine_is_reversed() {
        let lan = lan();
        let servers = servers(&lan, 3);
        let mut stores = store_machines(&lan, &servers[0], 3);
        let first = &servers[0];
        first.kubectl("create configmap before");
        let job = first.spawn("move", &format!("{} store move --to external", first.program()));
        servers[2].logs("this server's member leaves");
        stores[0].kill();
        servers[2].logs("this server continues without a member");
        drop(job);
        println!("{}", first.trireme("store move --to stacked"));
        status_says(
            first,
            &[],
            0,
            &[&all_healthy(3), "topology: stacked, with 3 servers\n"],
        );
        servers[2].kubectl("get configmap before");
    }
}
