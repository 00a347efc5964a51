//! Runs commands and creates directories on the host.

use std::path::{Path, PathBuf};
use std::process::Command;

/// Runs a command and returns its output.
///
/// # Panics
/// If the command fails. The panic message contains its output.
pub fn run(program: &str, args: &[&str]) -> String {
    let output = Command::new(program)
        .args(args)
        .output()
        .unwrap_or_else(|error| panic!("{program}: {error}"));
    assert!(
        output.status.success(),
        "{program} {args:?}: {}",
        String::from_utf8_lossy(&output.stderr)
    );
    String::from_utf8_lossy(&output.stdout).into_owned()
}

pub fn run_words(line: &str) {
    let words: Vec<&str> = line.split(' ').collect();
    run(words[0], &words[1..]);
}

/// Runs a cleanup command. Errors are ignored, because the object may already be gone.
pub fn quietly(program: &str, args: &[&str]) {
    let _output = Command::new(program).args(args).output();
}

/// Removes the cgroups whose paths match `pattern`, innermost first, because only empty ones can be removed.
pub fn remove_cgroups(pattern: &str) {
    quietly(
        "find",
        &["/sys/fs/cgroup", "-type", "d", "-path", pattern, "-delete"],
    );
}

/// Links a large file, or copies it if `to` is on another mount.
pub fn link_or_copy(from: &Path, to: &Path) {
    let from = from.canonicalize().expect("a file");
    if std::fs::hard_link(&from, to).is_err() {
        std::fs::copy(from, to).expect("a copy");
    }
}

/// Creates a directory and returns its path.
pub fn directory(path: &Path) -> PathBuf {
    std::fs::create_dir_all(path).expect("a folder");
    path.to_owned()
}
