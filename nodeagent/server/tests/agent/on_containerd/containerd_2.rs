//! Provides containerd 2, which Debian 12 doesn't have.

use std::fs::{self, File};
use std::path::Path;
use std::process::Command;

/// Returns a `PATH` that begins with containerd 2. The first call downloads it.
pub fn path() -> String {
    let dir = Path::new(env!("CARGO_TARGET_TMPDIR")).join("containerd-2");
    fs::create_dir_all(&dir).expect("a directory");
    let lock = File::open(&dir).expect("a directory");
    lock.lock().expect("a lock");
    if !dir.join("bin").exists() {
        let script = include_str!("containerd_2.sh");
        let status = Command::new("sh").args(["-c", script]).current_dir(&dir).status();
        assert!(status.expect("sh").success(), "failed to download containerd 2");
    }
    format!("{}/bin:{}", dir.display(), std::env::var("PATH").expect("a PATH"))
}
