//! The server and the agent of the cluster under the sweep.

use crate::world::{World, wait};
use rustix::process::{Pid, Signal, kill_process};
use std::fs;

pub struct Processes(Vec<Pid>);

impl Processes {
    pub fn of(world: &World) -> Self {
        let state = format!("/var/lib/trireme/{}/", world.profile);
        let entries = fs::read_dir("/proc").expect("a proc file system").flatten();
        let pids = entries.filter_map(|entry| {
            let line = fs::read_to_string(entry.path().join("cmdline")).ok()?;
            let is_role = matches!(line.split('\0').nth(1), Some("server" | "agent"));
            Pid::from_raw(entry.file_name().to_str()?.parse().ok()?)
                .filter(|_| is_role && line.contains(&state))
        });
        let found = Self(pids.collect());
        assert_eq!(found.0.len(), 2, "one server and one agent");
        found
    }

    /// Requires that none has ended or logged a panic. Returns the sum of their peak memory in MiB.
    pub fn check(&self, world: &World) -> u64 {
        let logs = fs::read_dir(format!("/var/lib/trireme/{}/logs", world.profile)).expect("the logs");
        for log in logs.flatten() {
            let text = crate::world::text(&fs::read(log.path()).expect("a log"));
            let panics: Vec<&str> = text
                .lines()
                .filter(|line| line.contains("panicked"))
                .take(20)
                .collect();
            assert!(panics.is_empty(), "{}", panics.join("\n"));
        }
        let peaks = self
            .0
            .iter()
            .map(|pid| peak_kib(*pid).expect("a process has ended"));
        peaks.sum::<u64>() / 1024
    }

    /// Stops and starts them. Pods keep running.
    pub fn restart(&mut self, world: &World) {
        for pid in &self.0 {
            kill_process(*pid, Signal::TERM).expect("a running process");
        }
        let is_gone = |pid: &Pid| {
            status(*pid).is_none_or(|text| text.contains("zombie") && text.contains("Threads:\t1\n"))
        };
        assert!(wait(|| self.0.iter().all(is_gone)), "a process ignores SIGTERM");
        world.trireme(&["start"]);
        *self = Self::of(world);
    }
}

fn status(pid: Pid) -> Option<String> {
    fs::read_to_string(format!("/proc/{pid}/status")).ok()
}

/// `None` once the process has ended.
fn peak_kib(pid: Pid) -> Option<u64> {
    status(pid)?
        .split_once("VmHWM:")?
        .1
        .split_whitespace()
        .next()?
        .parse()
        .ok()
}
