//! Upgrades a cluster of release 77c4e30 to the current version and makes it highly available.

use super::report::Report;
use super::tasks::Work;
use crate::{Lan, run};
use std::path::Path;
use std::time::Duration;

/// The network of the old release's local clusters. Their stores and certificates contain its addresses.
const NETWORK: &str = "10.200.0";
/// An object that the old release created.
const RELEASED: &str = "released";

/// Starts a server with the keys and data of the old release in `folder`, adds two servers under load, and
/// upgrades all three. Writers wait for `pause` after each write.
///
/// # Panics
/// When a command fails.
pub fn grow_released(directory: &Path, program: &Path, pause: Duration) -> Report {
    let lan = Lan::new(program);
    let machine = |number| {
        let mut machine = lan.machine(number);
        machine.address = format!("{NETWORK}.{number}");
        let address = format!("{}/24", machine.address);
        machine.run("ip", &["address", "add", &address, "dev", "eth0"]);
        machine
    };
    let mut servers = [machine(1), machine(2), machine(3)];
    copy(&directory.join("pki"), &servers[0].path("/etc/trireme"));
    copy(
        &directory.join("store"),
        &servers[0].path("/var/lib/trireme-server"),
    );
    let [first, others @ ..] = &mut servers;
    first.start(&format!("init --no-node --address {}", first.address));
    first.says("ready", 1);
    let token = first.says("trireme join", 2);

    let mut operator = machine(99);
    let mut work = Work::start(&mut operator, first, pause);
    for server in others {
        work.task(
            "add a server to old data",
            "trireme join m1 --server --token TOKEN",
            true,
            || {
                server.start(&format!("join {token} --no-node --address {}", server.address));
                server.says("ready", 1);
            },
        );
    }
    work.upgrade(program, &servers.each_ref());
    let mut report = work.stop(&servers);
    if !servers
        .iter()
        .all(|server| server.config_maps().contains(RELEASED))
    {
        report.lost.push(RELEASED.to_owned());
    }
    report
}

fn copy(from: &Path, to: &Path) {
    let from = from.join(".");
    run("cp", &["-a", &from.to_string_lossy(), &to.to_string_lossy()]);
}
