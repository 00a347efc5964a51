//! Reads what a summary says about the machine, the agent's process and the cgroup of all pods.

use jiff::Timestamp;
use nodeagent_core::{PodCgroups, QosClass};
use nodeagent_server_host::host::Traffic;
use nodeagent_server_runtime::context::Context;
use std::collections::BTreeMap;

/// The unit of times in `/proc`, which is the same on all supported platforms (`USER_HZ`).
const TICK_NANOSECONDS: u64 = 10_000_000;

pub(super) struct System {
    pub booted_at: Option<Timestamp>,
    pub interfaces: BTreeMap<String, (Traffic, Traffic)>,
    pub containers: Vec<SystemContainer>,
}

pub(super) struct SystemContainer {
    pub name: &'static str,
    pub started_at: Option<Timestamp>,
    pub cpu_nanoseconds: u64,
    pub working_set_bytes: i64,
}

impl System {
    pub async fn read(context: &Context) -> Self {
        let host = &context.host;
        let booted_at = number(&read(context, "/proc/stat").await, "btime ");
        let booted_at = booted_at.and_then(|second| Timestamp::from_second(second).ok());
        let mut containers = Vec::new();
        if let Some(cpu_nanoseconds) = cpu_nanoseconds(&read(context, "/proc/self/stat").await) {
            let resident = number(&read(context, "/proc/self/status").await, "VmRSS:");
            let started_at = context
                .env
                .clock
                .now()
                .checked_sub(context.own_node.started.elapsed());
            containers.push(SystemContainer {
                name: "kubelet",
                started_at: started_at
                    .and_then(|at| Timestamp::from_second(at.as_second()))
                    .ok(),
                cpu_nanoseconds,
                working_set_bytes: resident.unwrap_or(0).saturating_mul(1024),
            });
        }
        let all_pods = PodCgroups::new(&context.config.cgroup_root, QosClass::Guaranteed, "").qos_parent;
        let (parent, name) = all_pods.rsplit_once('/').unwrap_or_default();
        let cgroups = host.cgroup_statistics(parent, vec![name.to_owned()]).await;
        if let Some(cpu_nanoseconds) = cgroups.get(name).and_then(|cgroup| cgroup.cpu_nanoseconds) {
            containers.push(SystemContainer {
                name: "pods",
                started_at: booted_at,
                cpu_nanoseconds,
                working_set_bytes: host.group_usage(&all_pods).await.working_set_bytes,
            });
        }
        Self {
            booted_at,
            interfaces: Traffic::by_interface(&read(context, "/proc/net/dev").await),
            containers,
        }
    }
}

async fn read(context: &Context, path: &str) -> String {
    let data = context.host.read_file(path.as_ref()).await.unwrap_or_default();
    String::from_utf8_lossy(&data).into_owned()
}

fn number(text: &str, key: &str) -> Option<i64> {
    let rest = text.lines().find_map(|line| line.strip_prefix(key))?;
    rest.split_whitespace().next()?.parse().ok()
}

/// Adds `utime` and `stime` of `/proc/PID/stat`. The program's name before them may contain anything.
fn cpu_nanoseconds(stat: &str) -> Option<u64> {
    let mut fields = stat.rsplit_once(')')?.1.split_whitespace().skip(11);
    let mut ticks = || fields.next()?.parse::<u64>().ok();
    Some(ticks()?.saturating_add(ticks()?).saturating_mul(TICK_NANOSECONDS))
}
