//! `--allowed-unsafe-sysctls`: the kernel settings that pods may change besides the safe ones.
//!
//! Follows `NewAllowlist` in `pkg/kubelet/sysctl` and `component-helpers/node/util/sysctl` (1.36).

use super::{Problem, SettingError, each};
use nodeagent_pod_core::admission::sysctl_name;

const MAX_LENGTH: usize = 253;
const NAMESPACED_PREFIXES: [&str; 2] = ["net.", "fs.mqueue."];
const NAMESPACED_NAMES: [&str; 10] = [
    "kernel.sem",
    "kernel.shm",
    "kernel.shmall",
    "kernel.shmmax",
    "kernel.shmmni",
    "kernel.shm_rmid_forced",
    "kernel.msg",
    "kernel.msgmax",
    "kernel.msgmnb",
    "kernel.msgmni",
];

/// Reads names like `net.core.somaxconn` and patterns like `kernel.msg*`, and returns them with
/// dots as separators.
///
/// # Errors
/// When an entry is malformed, or covers a setting of the whole machine.
pub fn unsafe_sysctls<T: AsRef<str>>(entries: &[T]) -> Result<Vec<String>, SettingError> {
    let mut patterns = Vec::new();
    each(entries, |entry| {
        let pattern = sysctl_name(entry);
        let name = pattern.strip_suffix('*').unwrap_or(&pattern);
        let is_plain = |c: char| matches!(c, 'a'..='z' | '0'..='9' | '-' | '_' | '.' | '/');
        let has_gap = pattern.split(['.', '/']).any(str::is_empty);
        if pattern.len() > MAX_LENGTH || has_gap || !name.chars().all(is_plain) {
            return Err(Problem::Form("a sysctl's name, which may end with `*`"));
        }
        let has_prefix = NAMESPACED_PREFIXES.iter().any(|prefix| name.starts_with(prefix));
        if !has_prefix && !NAMESPACED_NAMES.contains(&name) {
            return Err(Problem::Rule(
                "only kernel.shm*, kernel.msg*, kernel.sem, fs.mqueue.* and net.* are known to be namespaced",
            ));
        }
        patterns.push(pattern);
        Ok(())
    })?;
    Ok(patterns)
}
