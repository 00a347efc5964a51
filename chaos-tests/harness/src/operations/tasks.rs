//! Performs all administrative tasks on one cluster, one after the other.

use super::load::Load;
use super::report::{Report, Row};
use crate::{Lan, Machine, run};
use std::collections::BTreeSet;
use std::path::Path;
use std::time::{Duration, Instant};

const PASSPHRASE: &str = "/etc/trireme/passphrase";
const BACKUP: &str = "/var/log/trireme.backup";

/// Runs tasks under load and reports about them.
pub struct Work {
    load: Load,
    pub report: Report,
}

impl Work {
    /// Starts the load from `operator`, with the kubeconfig of `server`.
    pub fn start(operator: &mut Machine, server: &Machine, pause: Duration) -> Self {
        Self {
            load: Load::start(operator, &server.path("/etc/trireme/admin.conf"), pause),
            report: Report::default(),
        }
    }

    pub fn task(&mut self, task: &'static str, command: &'static str, planned: bool, body: impl FnOnce()) {
        self.load.lap();
        let began = Instant::now();
        body();
        self.report.rows.push(Row {
            task,
            command,
            planned,
            took: began.elapsed(),
            lap: self.load.lap(),
        });
    }

    /// Upgrades all machines at once. They take turns by themselves.
    pub fn upgrade(&mut self, program: &Path, machines: &[&Machine]) {
        let directory = tempfile::tempdir().expect("a folder");
        let release = directory.path().join("trireme");
        // A different file with the same program stands in for another release.
        run(
            "strip",
            &["-o", &release.to_string_lossy(), &program.to_string_lossy()],
        );
        let upgrade = format!("upgrade --binary {}", release.display());
        self.task(
            "upgrade all machines",
            "trireme upgrade --binary FILE",
            true,
            || {
                std::thread::scope(|scope| {
                    for machine in machines {
                        scope.spawn(|| machine.trireme(&upgrade));
                    }
                });
            },
        );
    }

    /// Stops the load. Returns the report and the names of all acknowledged writes.
    pub fn stop(mut self) -> (Report, Vec<String>) {
        let written = self.load.stop();
        self.report.written = written.len();
        (self.report, written)
    }
}

/// Creates a cluster of three servers and a node, and performs every task on it.
/// Writers wait for `pause` after each write.
///
/// # Panics
/// When a command fails.
pub fn day_two(program: &Path, pause: Duration) -> Report {
    let lan = Lan::new(program);
    let mut first = lan.machine(1);
    let began = Instant::now();
    first.start("init --no-node");
    first.says("ready", 1);
    let for_nodes = first.says("trireme join", 1);
    let for_servers = first.says("trireme join", 2);
    let mut second = lan.machine(2);
    let mut third = lan.machine(3);
    let mut node = lan.machine(5);
    second.start(&format!("join {for_servers} --no-node"));
    third.start(&format!("join {for_servers} --no-node"));
    node.start(&format!("join {for_nodes}"));
    for machine in [&mut second, &mut third, &mut node] {
        machine.says("ready", 1);
    }
    let made = began.elapsed().as_secs_f64();
    let mut operator = lan.machine(99);
    let mut work = Work::start(&mut operator, &first, pause);
    work.report
        .notes
        .push(format!("three servers and a node were ready after {made:.0} s"));

    let mut fourth = lan.machine(4);
    work.task(
        "add a server",
        "trireme join m1 --server --token TOKEN",
        true,
        || {
            let token = first.trireme("token create --server");
            let address = &first.address;
            let token = token.trim();
            fourth.start(&format!("join {address} --server --no-node --token {token}"));
            fourth.says("ready", 1);
        },
    );
    work.task("take a server out of service", "trireme leave", true, || {
        second.trireme("leave");
    });
    drop(second);
    work.task(
        "renew a server's certificates",
        "trireme keys renew",
        true,
        || {
            first.trireme("keys renew");
        },
    );
    work.task(
        "replace all authorities and keys",
        "trireme keys rotate",
        true,
        || {
            println!("{}", first.trireme("keys rotate --token-grace 5s"));
        },
    );
    work.upgrade(program, &[&first, &third, &fourth, &node]);
    std::fs::write(first.path(PASSPHRASE), "correct horse battery staple").expect("written");
    let saved = names(&first);
    work.task(
        "back up the cluster and its keys",
        "trireme backup save FILE",
        true,
        || {
            first.trireme(&format!("backup save {BACKUP} --key-file {PASSPHRASE}"));
        },
    );
    work.task(
        "remove a server that has died",
        "trireme server remove m3",
        false,
        || {
            third.kill();
            first.trireme(&format!("server remove {}", third.name()));
        },
    );
    let (mut report, written) = work.stop();
    let found = names(&first);
    report.lost = written.into_iter().filter(|name| !found.contains(name)).collect();

    // From here on, only the backup exists.
    let mut new = lan.machine(6);
    for file in [PASSPHRASE, BACKUP] {
        let name = Path::new(file).file_name().expect("a file");
        std::fs::copy(first.path(file), new.path("/var/log").join(name)).expect("copied");
    }
    first.kill();
    fourth.kill();
    let began = Instant::now();
    new.start(&format!(
        "restore {BACKUP} --key-file /var/log/passphrase --no-node"
    ));
    new.says("ready", 1);
    let took = began.elapsed().as_secs_f64();
    report.notes.push(format!(
        "`trireme restore FILE` on a new machine took {took:.0} s"
    ));
    let found = names(&new);
    let lost = saved.iter().filter(|name| !found.contains(*name));
    report
        .lost
        .extend(lost.map(|name| format!("{name}, from the backup")));
    report
}

/// The names of all ConfigMaps according to this server.
pub fn names(server: &Machine) -> BTreeSet<String> {
    let line = format!("get configmaps -o name --server https://{}:6443", server.address);
    let found = server.kubectl(&line);
    let names = found.lines().filter_map(|line| line.strip_prefix("configmap/"));
    names.map(str::to_owned).collect()
}
