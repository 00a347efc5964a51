//! Gives a test its own network and mount namespaces, which end with it.

use std::path::Path;
use std::process::Command;
use tempfile::TempDir;

/// Set in the process that is inside of the namespaces.
/// It names a file that the process creates when its test has passed.
const INSIDE: &str = "TRIREME_TEST_INSIDE";
const SET_UP: &str = "\
    ip link set lo up\n\
    mkdir -p /var/lib/trireme /run/trireme /run/netns\n\
    mount --bind \"$1\" /var/lib/trireme; shift\n\
    mount -t tmpfs none /run/trireme\n\
    mount -t tmpfs none /run/netns\n\
    exec \"$@\"";

/// Runs the calling test again, in namespaces without clusters. There it runs `body`.
pub fn empty(body: impl FnOnce()) {
    with_clusters(|| tempfile::tempdir().expect("a folder"), body);
}

/// Like [`empty`], but with the directory that `clusters` returns as `/var/lib/trireme`.
pub fn with_clusters(clusters: impl FnOnce() -> TempDir, body: impl FnOnce()) {
    if let Some(proof) = std::env::var_os(INSIDE) {
        body();
        return std::fs::write(proof, "").expect("written");
    }
    let thread = std::thread::current();
    let test = thread.name().expect("a test's thread has its name");
    run_inside(test, clusters().path());
}

pub fn run_inside(test: &str, clusters: &Path) {
    let proof = clusters.join("passed");
    let passed = Command::new("unshare")
        .args([
            "--net",
            "--mount",
            "--propagation",
            "private",
            "sh",
            "-ec",
            SET_UP,
            "sh",
        ])
        .arg(clusters)
        .arg(std::env::current_exe().expect("this program"))
        .args(["--exact", test, "--nocapture"])
        .env(INSIDE, &proof)
        .status();
    assert!(passed.expect("unshare").success(), "see above");
    assert!(proof.exists(), "no test ran: {test}");
}
