//! Cgroups for an agent that doesn't own the machine: one in a container, or in a user namespace.

use super::{ROOT, is_v2};
use rustix::fs::{Access, access};
use rustix::io::Errno;
use std::path::Path;
use std::sync::LazyLock;
use std::{fs, io};

const CONTROLLERS: [&str; 3] = ["cpu", "memory", "pids"];
/// The cgroup for the processes that were in a container's root cgroup.
const LEAF: &str = "init";
/// How often the root is emptied. A process may fork before it is moved.
const ROUNDS: usize = 16;

/// Whether pods get cgroups. In a user namespace, that takes a delegated cgroup with all controllers.
pub fn are_available() -> bool {
    static AVAILABLE: LazyLock<bool> =
        LazyLock::new(|| !is_in_user_namespace() || is_delegated(Path::new(ROOT)));
    *AVAILABLE
}

/// Whether this process's root is another user than the machine's (user_namespaces(7)).
pub fn is_in_user_namespace() -> bool {
    fs::read_to_string("/proc/self/uid_map")
        .is_ok_and(|map| !map.split_whitespace().eq(["0", "0", "4294967295"]))
}

/// Only version 2 can be delegated safely, and runtimes ignore version 1 in a user namespace.
fn is_delegated(root: &Path) -> bool {
    let offered = fs::read_to_string(root.join("cgroup.controllers")).unwrap_or_default();
    let is_offered = |name: &&str| offered.split_whitespace().any(|one| one == *name);
    CONTROLLERS.iter().all(is_offered)
        && access(root.join("cgroup.subtree_control"), Access::WRITE_OK).is_ok()
}

/// Moves the processes of a container's root cgroup into a leaf. On version 2, only the machine's root may
/// have both processes and controllers for its children. That one has no `cgroup.type`, and is left alone.
pub(super) fn vacate(root: &Path) -> io::Result<()> {
    if !is_v2(root) || !root.join("cgroup.type").exists() {
        return Ok(());
    }
    for _ in 0..ROUNDS {
        let members = fs::read_to_string(root.join("cgroup.procs"))?;
        // Processes of other pid namespaces are listed as 0.
        let members: Vec<_> = members.lines().filter(|pid| *pid != "0").collect();
        if members.is_empty() {
            break;
        }
        fs::create_dir_all(root.join(LEAF))?;
        for pid in members {
            match fs::write(root.join(LEAF).join("cgroup.procs"), pid) {
                Err(error) if Errno::from_io_error(&error) == Some(Errno::SRCH) => {}
                moved => moved?,
            }
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::{is_delegated, vacate};
    use std::fs;

    #[test]
    fn a_delegation_needs_all_controllers() {
        let root = tempfile::tempdir().expect("a directory");
        fs::write(root.path().join("cgroup.subtree_control"), "").expect("a file");
        for (offered, expected) in [("cpuset memory pids", false), ("cpu io memory pids\n", true)] {
            fs::write(root.path().join("cgroup.controllers"), offered).expect("a file");
            assert_eq!(is_delegated(root.path()), expected, "{offered}");
        }
    }

    #[test]
    fn processes_leave_the_root_of_a_container_but_not_that_of_the_machine() {
        let root = tempfile::tempdir().expect("a directory");
        let moved = || {
            vacate(root.path()).expect("vacated");
            fs::read_to_string(root.path().join("init/cgroup.procs")).ok()
        };
        fs::write(root.path().join("cgroup.controllers"), "cpu").expect("a file");
        fs::write(root.path().join("cgroup.procs"), "7\n0\n").expect("a file");
        assert_eq!(moved(), None);
        fs::write(root.path().join("cgroup.type"), "domain").expect("a file");
        assert_eq!(moved().as_deref(), Some("7"));
    }
}
