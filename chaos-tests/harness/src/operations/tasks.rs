//! Performs all administrative tasks on one cluster, one after the other.

use super::report::{Report, Row};
use crate::clients::Clients;
use crate::wait::for_output;
use crate::{Lan, Machine, run};
use std::path::Path;
use std::time::{Duration, Instant};

const PASSPHRASE: &str = "/etc/trireme/passphrase";
const BACKUP: &str = "/var/log/trireme.backup";

/// Runs tasks under load and reports about them.
pub struct Work {
    load: Clients,
    pub report: Report,
}

impl Work {
    /// Starts the load from `operator`, with the kubeconfig of `server`.
    pub fn start(operator: &mut Machine, server: &Machine, pause: Duration) -> Self {
        // This is the server's own file, which is replaced together with its certificates.
        let kubeconfig = format!(
            "--kubeconfig={}",
            server.path("/etc/trireme/admin.conf").display()
        );
        operator.start(&format!("balancer {kubeconfig}"));
        let flags = [
            &kubeconfig,
            "--server=https://127.0.0.1:6443",
            "--cache-dir=/var/log/kubectl",
        ];
        let probe = [&flags[..], &["get", "namespaces"]].concat();
        for_output(operator.command("kubectl", &probe), |_| true);
        Self {
            load: Clients::writing(operator.command("kubectl", &flags), 2, pause),
            report: Report::default(),
        }
    }

    pub fn task(&mut self, task: &'static str, command: &'static str, planned: bool, body: impl FnOnce()) {
        let before = self.load.history();
        let began = Instant::now();
        body();
        let mut history = self.load.history();
        let written = &history.acknowledged[before.acknowledged.len()..];
        let mut times = vec![before.acknowledged.last().map_or(began, |write| write.ended)];
        times.extend(written.iter().map(|write| write.ended).chain([Instant::now()]));
        let gaps = times.windows(2).map(|pair| pair[1] - pair[0]);
        self.report.rows.push(Row {
            task,
            command,
            planned,
            took: began.elapsed(),
            written: written.len(),
            failed: history.failed.split_off(before.failed.len()),
            gap: gaps.max().unwrap_or_default(),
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

    /// Stops the load, and looks for each acknowledged write on all of `servers`.
    pub fn stop(mut self, servers: &[Machine]) -> Report {
        let history = self.load.stop();
        self.report.written = history.acknowledged.len();
        for server in servers {
            for name in history.lost(&server.config_maps()) {
                self.report.lost.push(format!("{name}, at {}", server.address));
            }
        }
        self.report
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
    let saved = first.config_maps();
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
        "trireme remove --server m3",
        false,
        || {
            third.kill();
            first.trireme(&format!("remove --server {}", third.name()));
        },
    );
    let mut report = work.stop(std::slice::from_ref(&first));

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
        "`trireme backup restore FILE` on a new machine took {took:.0} s"
    ));
    let found = new.config_maps();
    let lost = saved.iter().filter(|name| !found.contains(*name));
    report
        .lost
        .extend(lost.map(|name| format!("{name}, from the backup")));
    report
}
