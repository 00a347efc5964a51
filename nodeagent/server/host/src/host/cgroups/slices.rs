//! Manages cgroups as transient systemd slices, because a systemd reload undoes limits written to
//! cgroup files.
//!
//! This module runs `busctl` to make the same D-Bus calls as the kubelet's `opencontainers/cgroups/systemd`.

use super::{Limits, weight};
use nodeagent_core::CgroupDriver;
use std::io;
use std::process::{Command, Stdio};

const MANAGER: [&str; 3] = [
    "org.freedesktop.systemd1",
    "/org/freedesktop/systemd1",
    "org.freedesktop.systemd1.Manager",
];
/// Without these properties, systemd doesn't enable the controllers for a slice that has no limits.
const ACCOUNTING: [&str; 3] = ["CPUAccounting", "MemoryAccounting", "TasksAccounting"];
/// systemd stores a CPU quota in steps of one percent of a second.
const QUOTA_STEP_US: i64 = 10_000;

/// Creates the group's slice, or changes the one that exists.
pub(super) fn set(group: &str, limits: &Limits, is_v2: bool) -> io::Result<()> {
    let slice = CgroupDriver::slice(group);
    let properties = properties(limits, is_v2);
    let properties: Vec<&str> = properties.iter().map(String::as_str).collect();
    let start = ["StartTransientUnit", "ssa(sv)a(sa(sv))", &slice, "replace"];
    call(&[&start[..], &properties, &["0"]].concat()).or_else(|_exists| {
        let change = ["SetUnitProperties", "sba(sv)", &slice, "true"];
        call(&[&change[..], &properties].concat())
    })
}

/// Kills the processes in the group's slice and begins to stop it. Succeeds if there is no such slice.
pub(super) fn stop(group: &str) -> io::Result<()> {
    let slice = CgroupDriver::slice(group);
    // Kill the processes first, because `StopUnit` would send SIGTERM and wait 90 s.
    let _is_not_loaded = call(&["KillUnit", "ssi", &slice, "all", "9"]);
    call(&["StopUnit", "ss", &slice, "replace"])
}

/// Formats the limits as a `busctl` array: its length, then the name, type and value of each property.
fn properties(limits: &Limits, is_v2: bool) -> Vec<String> {
    let quota = limits.cpu_quota.map(|(quota_us, period_us)| {
        let per_second = quota_us.saturating_mul(1_000_000) / period_us.max(1);
        per_second.saturating_add(QUOTA_STEP_US - 1) / QUOTA_STEP_US * QUOTA_STEP_US
    });
    let numbers = [
        ("CPUWeight", limits.cpu_shares.filter(|_| is_v2).map(weight)),
        ("CPUShares", limits.cpu_shares.filter(|_| !is_v2)),
        ("CPUQuotaPerSecUSec", quota),
        ("MemoryMax", limits.memory_bytes),
        ("MemorySwapMax", (limits.no_swap && is_v2).then_some(0)),
        ("TasksMax", limits.pids),
    ];
    let numbers = numbers.into_iter();
    let numbers =
        numbers.filter_map(|(name, value)| Some([name.to_owned(), "t".to_owned(), value?.to_string()]));
    let switches = ACCOUNTING.map(|name| [name, "b", "true"].map(str::to_owned));
    let all: Vec<[String; 3]> = numbers.chain(switches).collect();
    std::iter::once(all.len().to_string())
        .chain(all.concat())
        .collect()
}

fn call(arguments: &[&str]) -> io::Result<()> {
    let output = Command::new("busctl")
        .arg("call")
        .args(MANAGER)
        .args(arguments)
        .stdin(Stdio::null())
        .output()
        .map_err(|error| io::Error::new(error.kind(), format!("failed to run busctl: {error}")))?;
    if output.status.success() {
        return Ok(());
    }
    let stderr = String::from_utf8_lossy(&output.stderr);
    Err(io::Error::other(format!("systemd: {}", stderr.trim())))
}

#[cfg(test)]
mod tests {
    use super::{Limits, properties};

    /// `addCpuQuota` in `opencontainers/cgroups/systemd` rounds up in the same way.
    #[test]
    fn limits_become_properties_of_the_slice() {
        let limits = Limits {
            cpu_shares: Some(1024),
            cpu_quota: Some((12_500, 100_000)),
            memory_bytes: Some(4096),
            ..Limits::default()
        };
        let expected = "6 CPUWeight t 39 CPUQuotaPerSecUSec t 130000 MemoryMax t 4096 \
                        CPUAccounting b true MemoryAccounting b true TasksAccounting b true";
        assert_eq!(properties(&limits, true).join(" "), expected);
        assert!(
            properties(&limits, false)
                .join(" ")
                .starts_with("6 CPUShares t 1024 ")
        );
    }
}
