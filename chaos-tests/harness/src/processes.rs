//! Finds and kills all processes that were started in a network namespace.

use std::collections::{BTreeMap, BTreeSet};
use std::os::unix::fs::MetadataExt as _;
use std::process::Command;
use std::time::{Duration, Instant};

/// The ids of all processes in the namespace and of their descendants, because pods have their
/// own namespaces.
pub fn inhabitants(namespace: &str) -> BTreeSet<u32> {
    let Ok(inode) = std::fs::metadata(format!("/run/netns/{namespace}")).map(|file| file.ino()) else {
        return BTreeSet::new();
    };
    let parents: BTreeMap<u32, u32> = pids().filter_map(|pid| Some((pid, parent(pid)?))).collect();
    let is_inside =
        |pid: &u32| std::fs::metadata(format!("/proc/{pid}/ns/net")).is_ok_and(|file| file.ino() == inode);
    let mut found: BTreeSet<u32> = parents.keys().copied().filter(is_inside).collect();
    loop {
        let more: Vec<u32> = parents
            .iter()
            .filter(|(pid, parent)| found.contains(parent) && !found.contains(pid))
            .map(|(pid, _)| *pid)
            .collect();
        if more.is_empty() {
            return found;
        }
        found.extend(more);
    }
}

/// Kills all of them at once, as a power failure does.
pub fn kill(namespace: &str) {
    let deadline = Instant::now() + Duration::from_secs(20);
    loop {
        let found = inhabitants(namespace);
        if found.is_empty() {
            return;
        }
        assert!(Instant::now() < deadline, "{found:?} don't end");
        let mut command = Command::new("kill");
        command.arg("-KILL").args(found.iter().map(u32::to_string));
        // Some processes may have ended in the meantime.
        let _output = command.output().expect("kill");
        std::thread::sleep(Duration::from_millis(50));
    }
}

fn pids() -> impl Iterator<Item = u32> {
    let entries = std::fs::read_dir("/proc").expect("/proc").flatten();
    entries.filter_map(|entry| entry.file_name().to_str()?.parse().ok())
}

/// The id of the parent process, or `None` if the process has ended.
fn parent(pid: u32) -> Option<u32> {
    let stat = std::fs::read_to_string(format!("/proc/{pid}/stat")).ok()?;
    let mut fields = stat.rsplit_once(')')?.1.split_whitespace();
    let state = fields.next()?;
    (state != "Z").then(|| fields.next()?.parse().ok())?
}
