//! Removes cgroups that container runtimes leave behind.

use crate::process::Identity;
use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

/// Mount point of the cgroup file system. With cgroup v1, each hierarchy is a subdirectory.
const CGROUP_ROOT: &str = "/sys/fs/cgroup";

/// Removes a top-level cgroup and its children after their processes have exited.
/// A cgroup that the kernel refuses to remove is left in place, which is harmless if it is empty.
pub fn remove_cgroups(name: &str) {
    groups(name).iter().for_each(|group| remove_group(group));
}

/// Returns every process in a top-level cgroup and its descendants.
pub fn members_of_cgroup(name: &str) -> Vec<Identity> {
    let mut directories = groups(name);
    let mut found = BTreeSet::new();
    while let Some(directory) = directories.pop() {
        let members = std::fs::read_to_string(directory.join("cgroup.procs")).unwrap_or_default();
        found.extend(
            members
                .lines()
                .filter_map(|pid| Identity::from_pid(pid.parse().ok()?)),
        );
        let below = std::fs::read_dir(&directory).into_iter().flatten().flatten();
        let below = below.filter(|entry| entry.file_type().is_ok_and(|kind| kind.is_dir()));
        directories.extend(below.map(|entry| entry.path()));
    }
    found.into_iter().collect()
}

/// Returns the possible paths of a top-level cgroup, one per hierarchy.
fn groups(name: &str) -> Vec<PathBuf> {
    let hierarchies = std::fs::read_dir(CGROUP_ROOT).into_iter().flatten().flatten();
    let hierarchies = hierarchies.map(|entry| entry.path()).chain([CGROUP_ROOT.into()]);
    hierarchies.map(|hierarchy| hierarchy.join(name)).collect()
}

fn remove_group(group: &Path) {
    for entry in std::fs::read_dir(group).into_iter().flatten().flatten() {
        if entry.file_type().is_ok_and(|kind| kind.is_dir()) {
            remove_group(&entry.path());
        }
    }
    // Ignore errors: the cgroup may not exist, or may still have processes or children.
    let _kept = std::fs::remove_dir(group);
}
