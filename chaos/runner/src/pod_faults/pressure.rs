//! The faults `cpu` and `memory`: processes of the host that join the cgroups of a pod's containers.
//!
//! They end with their container and with this process, so that nothing is left to heal.

use super::Sandbox;
use anyhow::Context as _;
use chaos_engine::PodEffect;
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::time::Duration;
use tokio::io::AsyncWriteExt as _;
use tokio::process::{Child, Command};
use tokio::task::JoinSet;
use tokio::time::sleep;
use trireme_host::process::Identity;

const ROOT: &str = "/sys/fs/cgroup";
/// A container is filled to this percentage of its memory limit.
const FILL_PERCENT: u64 = 95;
/// cgroup v1 shows no limit as a number above this one.
const NO_LIMIT: u64 = 1 << 60;
/// A runtime can't remove a cgroup while one of these processes is in it.
const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// Lasts until it is dropped.
pub struct Pressure {
    _holders: JoinSet<()>,
}

impl Pressure {
    /// Returns the pressure, or why it can have no effect.
    pub async fn begin(sandbox: &Sandbox, effect: PodEffect) -> anyhow::Result<Result<Self, &'static str>> {
        let is_memory = effect == PodEffect::Memory;
        let mut holders = JoinSet::new();
        let mut reason = "has no running container with a cgroup of its own";
        for (cgroup, processes) in containers(sandbox, if is_memory { "memory" } else { "cpu" }) {
            let is_running = move || processes.iter().any(|process| process.is_alive());
            let scripts = if !is_memory {
                vec![
                    "while kill -0 $PPID; do :; done".to_owned();
                    std::thread::available_parallelism()?.get()
                ]
            } else if let Some(bytes) = room(&cgroup) {
                filling(bytes)
            } else {
                reason = "has no container with a memory limit and room below it";
                continue;
            };
            let mut children = Vec::new();
            for script in scripts {
                match start(&script, &cgroup).await {
                    Err(_) if !is_running() => break,
                    started => children.push(started?),
                }
            }
            holders.spawn(async move {
                while is_running() {
                    sleep(POLL_INTERVAL).await;
                }
                drop(children);
            });
        }
        Ok(if holders.is_empty() {
            Err(reason)
        } else {
            Ok(Self { _holders: holders })
        })
    }
}

/// Returns the cgroup of each container that has its own, with the processes that the runtime has started in it.
fn containers(sandbox: &Sandbox, controller: &str) -> BTreeMap<PathBuf, Vec<Identity>> {
    let mut containers = BTreeMap::<_, Vec<_>>::new();
    for process in sandbox.containers() {
        let shim_cgroup = process.parent().and_then(|shim| cgroup(shim, controller));
        if let Some(own) = cgroup(process, controller).filter(|own| Some(own) != shim_cgroup.as_ref()) {
            containers.entry(own).or_default().push(process);
        }
    }
    containers
}

/// Each `dd` holds its block while it waits for a reader. One read returns less than 2 GiB.
fn filling(bytes: u64) -> Vec<String> {
    let parts = bytes.div_ceil(1 << 30);
    let script = |_| format!("exec dd if=/dev/zero bs={} count=1", bytes / parts);
    (0..parts).map(script).collect()
}

/// Starts a script once its shell is in the cgroup.
async fn start(script: &str, cgroup: &Path) -> anyhow::Result<Child> {
    let mut shell = Command::new("sh");
    shell
        .args(["-c", &format!("read -r line || exit; {script}")])
        .kill_on_drop(true);
    let shell = shell
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .stderr(Stdio::null());
    let mut child = shell.spawn().context("failed to start sh")?;
    let pid = child.id().context("sh has ended")?;
    std::fs::write(cgroup.join("cgroup.procs"), pid.to_string())
        .with_context(|| format!("failed to join the cgroup {}", cgroup.display()))?;
    child
        .stdin
        .take()
        .context("sh has no input")?
        .write_all(b"\n")
        .await?;
    Ok(child)
}

fn cgroup(process: Identity, controller: &str) -> Option<PathBuf> {
    let listed = std::fs::read_to_string(format!("/proc/{}/cgroup", process.pid)).ok()?;
    directory(&listed, controller).filter(|directory| directory.join("cgroup.procs").exists())
}

/// Finds a controller's directory in the content of `/proc/PID/cgroup`. A hierarchy of cgroup v1 comes first.
fn directory(listed: &str, controller: &str) -> Option<PathBuf> {
    let entries = || {
        listed
            .lines()
            .filter_map(|line| line.split_once(':')?.1.split_once(':'))
    };
    let v1_entry = entries().find(|(controllers, _)| controllers.split(',').any(|name| name == controller));
    let (hierarchy, path) = v1_entry.or_else(|| entries().find(|(controllers, _)| controllers.is_empty()))?;
    Some(Path::new(ROOT).join(hierarchy).join(path.trim_start_matches('/')))
}

/// Returns how many bytes fill a cgroup. Its page cache counts as free, because the kernel reclaims it.
fn room(cgroup: &Path) -> Option<u64> {
    let read = |file: &str| std::fs::read_to_string(cgroup.join(file)).ok();
    let amount = |files: [&str; 2]| files.into_iter().find_map(read)?.trim().parse::<u64>().ok();
    let limit = amount(["memory.max", "memory.limit_in_bytes"]).filter(|limit| *limit < NO_LIMIT)?;
    let used = amount(["memory.current", "memory.usage_in_bytes"])?;
    let statistics = read("memory.stat")?;
    let entries = statistics.lines().filter_map(|line| line.split_once(' '));
    let cache = entries.filter(|(key, _)| matches!(*key, "active_file" | "inactive_file"));
    let cache: u64 = cache.filter_map(|(_, bytes)| bytes.parse::<u64>().ok()).sum();
    // The filling process needs memory of its own, and a block that fits into a pipe wouldn't be held.
    let room = (limit / 100 * FILL_PERCENT).checked_sub(used.saturating_sub(cache) + (1 << 20))?;
    (room >= 1 << 20).then_some(room)
}

#[cfg(test)]
mod tests {
    use super::{directory, room};

    #[test]
    fn a_cgroup_is_found_in_both_versions() {
        let found = |listed| directory(listed, "cpu").unwrap().display().to_string();
        assert_eq!(found("0::/a/b\n"), "/sys/fs/cgroup/a/b");
        assert_eq!(
            found("3:cpuset:/x\n2:cpu,cpuacct:/a:b\n0::/y\n"),
            "/sys/fs/cgroup/cpu,cpuacct/a:b"
        );
    }

    #[test]
    fn only_a_container_with_a_limit_is_filled() {
        let cgroup = tempfile::tempdir().unwrap();
        let write = |file: &str, text: &str| std::fs::write(cgroup.path().join(file), text).unwrap();
        write("memory.current", "30000000\n");
        write("memory.stat", "anon 1\ninactive_file 20000000\n");
        for (limit, bytes) in [
            ("max\n", None),
            ("9223372036854771712\n", None),
            ("100000000\n", Some(83_951_424)),
        ] {
            write("memory.max", limit);
            assert_eq!(room(cgroup.path()), bytes);
        }
    }
}
