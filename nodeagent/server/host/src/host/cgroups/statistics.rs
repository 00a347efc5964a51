//! Reads what the kernel counts for a container and the CRI doesn't report, from the same files as cAdvisor.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};

/// Interfaces with these prefixes carry traffic that is local or that another interface counts too.
const IGNORED_INTERFACES: [&str; 4] = ["lo", "veth", "docker", "nerdctl"];

/// The counters of one cgroup. A value is `None` if the kernel doesn't provide it.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct CgroupStatistics {
    /// The cgroup's path in its hierarchy.
    pub path: String,
    pub cpu_nanoseconds: Option<u64>,
    /// Set only for a cgroup with a CPU limit.
    pub throttling: Option<Throttling>,
    pub cache_bytes: Option<u64>,
    pub swap_bytes: Option<u64>,
    pub oom_kills: Option<u64>,
    pub threads: Option<u64>,
    /// The I/O by the path of the block device.
    pub devices: BTreeMap<String, DeviceIo>,
    /// The received and the transmitted traffic of each interface in the network namespace of the
    /// cgroup's first process.
    pub interfaces: BTreeMap<String, (Traffic, Traffic)>,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Throttling {
    pub periods: u64,
    pub throttled_periods: u64,
    pub throttled_nanoseconds: u64,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct DeviceIo {
    pub reads: u64,
    pub writes: u64,
    pub read_bytes: u64,
    pub written_bytes: u64,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Traffic {
    pub bytes: u64,
    pub packets: u64,
    pub errors: u64,
    pub dropped: u64,
}

impl Traffic {
    /// Returns the received and the transmitted traffic of each interface in the contents of `/proc/net/dev`.
    pub fn by_interface(table: &str) -> BTreeMap<String, (Self, Self)> {
        interfaces(table)
    }
}

/// A machine whose `sys` and `proc` are below `root`.
pub(super) struct Machine<'a> {
    pub root: &'a Path,
    pub is_v2: bool,
}

impl Machine<'_> {
    /// Reads the children of the cgroup `parent` that belong to these containers or sandboxes.
    pub fn below(&self, parent: &str, ids: Vec<String>) -> BTreeMap<String, CgroupStatistics> {
        let entries = fs::read_dir(self.dir("memory", parent))
            .into_iter()
            .flatten()
            .flatten();
        let names: Vec<String> = entries
            .filter_map(|entry| entry.file_name().into_string().ok())
            .collect();
        let read = |id: String| {
            // Runtimes add a prefix to the ID, and systemd a suffix.
            // CRI-O's monitor has a cgroup with the same ID.
            let name = names
                .iter()
                .find(|name| name.contains(&id) && !name.contains("conmon"))?;
            Some((id, self.read(format!("{parent}/{name}"))))
        };
        ids.into_iter().filter_map(read).collect()
    }

    fn dir(&self, controller: &str, path: &str) -> PathBuf {
        let hierarchy = if self.is_v2 { "" } else { controller };
        self.root
            .join("sys/fs/cgroup")
            .join(hierarchy)
            .join(path.trim_start_matches('/'))
    }

    fn read(&self, path: String) -> CgroupStatistics {
        let file = |controller: &str, name: &str| {
            fs::read_to_string(self.dir(controller, &path).join(name)).unwrap_or_default()
        };
        let cpu = file("cpu", "cpu.stat");
        let memory = file("memory", "memory.stat");
        let throttling = |quota_file: &str, throttled_nanoseconds: Option<u64>| {
            // Without a limit, the quota is `max` or -1.
            first_number(&file("cpu", quota_file))?;
            Some(Throttling {
                periods: field(&cpu, "nr_periods")?,
                throttled_periods: field(&cpu, "nr_throttled")?,
                throttled_nanoseconds: throttled_nanoseconds?,
            })
        };
        let for_version = if self.is_v2 {
            CgroupStatistics {
                throttling: throttling(
                    "cpu.max",
                    field(&cpu, "throttled_usec").map(|us| us.saturating_mul(1000)),
                ),
                cpu_nanoseconds: field(&cpu, "usage_usec").map(|us| us.saturating_mul(1000)),
                cache_bytes: field(&memory, "file"),
                swap_bytes: first_number(&file("memory", "memory.swap.current")),
                oom_kills: field(&file("memory", "memory.events"), "oom_kill"),
                devices: self.name_devices(devices_v2(&file("io", "io.stat"))),
                ..CgroupStatistics::default()
            }
        } else {
            // Newer kernels fill the files of the throttling policy only for devices that have a
            // throttling rule.
            let policies = ["bfq", "throttle"].map(|policy| {
                let operations = file("blkio", &format!("blkio.{policy}.io_serviced_recursive"));
                (
                    operations,
                    file("blkio", &format!("blkio.{policy}.io_service_bytes_recursive")),
                )
            });
            let devices = policies
                .iter()
                .flat_map(|(operations, bytes)| devices_v1(operations, bytes));
            CgroupStatistics {
                throttling: throttling("cpu.cfs_quota_us", field(&cpu, "throttled_time")),
                cpu_nanoseconds: first_number(&file("cpuacct", "cpuacct.usage")),
                cache_bytes: field(&memory, "total_cache"),
                swap_bytes: field(&memory, "total_swap"),
                oom_kills: field(&file("memory", "memory.oom_control"), "oom_kill"),
                devices: self.name_devices(devices.collect()),
                ..CgroupStatistics::default()
            }
        };
        let network = first_number(&file("memory", "cgroup.procs"))
            .and_then(|pid| fs::read_to_string(self.root.join(format!("proc/{pid}/net/dev"))).ok());
        CgroupStatistics {
            threads: first_number(&file("pids", "pids.current")),
            interfaces: interfaces(&network.unwrap_or_default()),
            path,
            ..for_version
        }
    }

    /// Replaces device numbers such as `8:0` by paths such as `/dev/sda`. Devices that are gone are left out.
    fn name_devices(&self, devices: BTreeMap<&str, DeviceIo>) -> BTreeMap<String, DeviceIo> {
        let named = devices.into_iter().filter_map(|(number, io)| {
            let target = fs::read_link(self.root.join("sys/dev/block").join(number)).ok()?;
            Some((format!("/dev/{}", target.file_name()?.to_str()?), io))
        });
        named.collect()
    }
}

fn first_number(text: &str) -> Option<u64> {
    text.split_whitespace().next()?.parse().ok()
}

/// Finds a value in lines of the form `KEY VALUE`.
fn field(text: &str, key: &str) -> Option<u64> {
    text.lines()
        .find_map(|line| line.strip_prefix(key)?.strip_prefix(' ')?.parse().ok())
}

/// Parses lines such as `8:0 rbytes=1 wbytes=2 rios=3 wios=4`.
fn devices_v2(text: &str) -> BTreeMap<&str, DeviceIo> {
    let devices = text.lines().filter_map(|line| {
        let value = |key: &str| {
            line.split(' ')
                .find_map(|pair| pair.strip_prefix(key)?.parse().ok())
        };
        let io = DeviceIo {
            reads: value("rios=")?,
            writes: value("wios=")?,
            read_bytes: value("rbytes=")?,
            written_bytes: value("wbytes=")?,
        };
        Some((line.split(' ').next()?, io))
    });
    devices.collect()
}

/// Parses two files with lines such as `8:0 Read 1`.
fn devices_v1<'a>(operations: &'a str, bytes: &str) -> BTreeMap<&'a str, DeviceIo> {
    let devices = operations.lines().filter_map(|line| {
        let (device, _) = line.split_once(" Read ")?;
        let read = format!("{device} Read");
        let write = format!("{device} Write");
        let io = DeviceIo {
            reads: field(operations, &read)?,
            writes: field(operations, &write)?,
            read_bytes: field(bytes, &read)?,
            written_bytes: field(bytes, &write)?,
        };
        Some((device, io))
    });
    devices.collect()
}

/// Parses `/proc/PID/net/dev`, which has eight columns for each direction.
fn interfaces(text: &str) -> BTreeMap<String, (Traffic, Traffic)> {
    let interfaces = text.lines().filter_map(|line| {
        let (name, columns) = line.trim_start().split_once(':')?;
        let columns: Vec<u64> = columns
            .split_whitespace()
            .map_while(|column| column.parse().ok())
            .collect();
        let traffic = |first: usize| {
            let &[bytes, packets, errors, dropped] = columns.get(first..)?.first_chunk()?;
            Some(Traffic {
                bytes,
                packets,
                errors,
                dropped,
            })
        };
        let is_ignored = IGNORED_INTERFACES.iter().any(|prefix| name.starts_with(prefix));
        (!is_ignored).then_some((name.to_owned(), (traffic(0)?, traffic(8)?)))
    });
    interfaces.collect()
}

#[cfg(test)]
mod tests {
    use super::{CgroupStatistics, DeviceIo, Machine, Throttling, Traffic};
    use std::fs;

    const NETWORK: &str = "Inter-|   Receive   |  Transmit\n face |bytes packets|bytes packets\n\
        \x20   lo: 9 9 0 0 0 0 0 0 9 9 0 0 0 0 0 0\n  eth0: 100 10 1 2 0 0 0 0 200 20 3 4 0 0 0 0\n";

    fn read(is_v2: bool, files: &[(&str, &str)]) -> CgroupStatistics {
        let root = tempfile::tempdir().expect("a directory");
        let machine = Machine {
            root: root.path(),
            is_v2,
        };
        let write = |path: std::path::PathBuf, text: &str| {
            fs::create_dir_all(path.parent().expect("a parent")).expect("a directory");
            fs::write(path, text).expect("a file");
        };
        for (name, text) in files {
            let controller = name.split('.').next().expect("a controller");
            write(machine.dir(controller, "/pod/crio-c1.scope").join(name), text);
        }
        write(
            machine.dir("memory", "/pod/crio-c1.scope").join("cgroup.procs"),
            "42\n43\n",
        );
        write(
            machine
                .dir("memory", "/pod/crio-conmon-c1.scope")
                .join("cgroup.procs"),
            "7\n",
        );
        write(root.path().join("proc/42/net/dev"), NETWORK);
        let devices = root.path().join("sys/dev/block");
        fs::create_dir_all(&devices).expect("a directory");
        std::os::unix::fs::symlink("../../devices/block/sda", devices.join("8:0")).expect("a link");
        let mut found = machine.below("/pod", vec!["c1".to_owned(), "gone".to_owned()]);
        assert_eq!(found.len(), 1);
        found.remove("c1").expect("the container")
    }

    #[test]
    fn both_versions_of_cgroups_give_the_same_statistics() {
        let v1 = [
            ("cpu.cfs_quota_us", "5000\n"),
            ("cpu.stat", "nr_periods 10\nnr_throttled 4\nthrottled_time 7000\n"),
            ("cpuacct.usage", "1000\n"),
            (
                "memory.stat",
                "cache 1\ntotal_cache 4096\ntotal_swapcached 3\ntotal_swap 8192\n",
            ),
            (
                "memory.oom_control",
                "oom_kill_disable 0\nunder_oom 0\noom_kill 2\n",
            ),
            (
                "blkio.throttle.io_serviced_recursive",
                "8:0 Read 3\n8:0 Write 4\n8:0 Total 7\nTotal 7\n",
            ),
            (
                "blkio.throttle.io_service_bytes_recursive",
                "8:0 Read 30\n8:0 Write 40\n",
            ),
            ("pids.current", "5\n"),
        ];
        let v2 = [
            ("cpu.max", "5000 100000\n"),
            (
                "cpu.stat",
                "usage_usec 1\nnr_periods 10\nnr_throttled 4\nthrottled_usec 7\n",
            ),
            ("memory.stat", "anon 1\nfile_mapped 2\nfile 4096\n"),
            ("memory.swap.current", "8192\n"),
            ("memory.events", "oom 9\noom_kill 2\n"),
            (
                "io.stat",
                "8:0 rbytes=30 wbytes=40 rios=3 wios=4 dbytes=0 dios=0\n7:0\n",
            ),
            ("pids.current", "5\n"),
        ];
        let traffic = |bytes, packets, errors, dropped| Traffic {
            bytes,
            packets,
            errors,
            dropped,
        };
        let io = DeviceIo {
            reads: 3,
            writes: 4,
            read_bytes: 30,
            written_bytes: 40,
        };
        let expected = CgroupStatistics {
            cpu_nanoseconds: Some(1000),
            path: "/pod/crio-c1.scope".to_owned(),
            throttling: Some(Throttling {
                periods: 10,
                throttled_periods: 4,
                throttled_nanoseconds: 7000,
            }),
            cache_bytes: Some(4096),
            swap_bytes: Some(8192),
            oom_kills: Some(2),
            threads: Some(5),
            devices: [("/dev/sda".to_owned(), io)].into(),
            interfaces: [(
                "eth0".to_owned(),
                (traffic(100, 10, 1, 2), traffic(200, 20, 3, 4)),
            )]
            .into(),
        };
        assert_eq!(read(false, &v1), expected);
        assert_eq!(read(true, &v2), expected);
    }

    #[test]
    fn a_container_without_a_cpu_limit_has_no_throttling() {
        let counters = (
            "cpu.stat",
            "nr_periods 0\nnr_throttled 0\nthrottled_time 0\nthrottled_usec 0\n",
        );
        assert_eq!(
            read(false, &[("cpu.cfs_quota_us", "-1\n"), counters]).throttling,
            None
        );
        assert_eq!(
            read(true, &[("cpu.max", "max 100000\n"), counters]).throttling,
            None
        );
    }
}
