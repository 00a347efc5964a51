//! Runs a sample of the scenarios of `cargo xtask nodediff`.

use crate::world::succeed;
use std::process::Command;
use test_harness::paths;

#[test]
fn the_agent_does_what_a_kubelet_was_recorded_doing() {
    let directory = tempfile::tempdir().expect("a directory");
    // Only the system's Python sees the system's libraries.
    let mut python = Command::new("/usr/bin/python3");
    python
        .current_dir(paths::repository("chaos-tests/compat"))
        .args(["-B", "-m", "nodediff", "check", "--binary"])
        .arg(paths::trireme())
        .arg(directory.path());
    println!("{}", succeed(python));
}
