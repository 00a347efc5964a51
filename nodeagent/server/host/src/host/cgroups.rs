//! Manages the cgroups of pods, on cgroup v1 (including hybrid mode) and v2, with either cgroup driver.
//!
//! The agent sets the limits of each pod's cgroup. The runtime creates the containers' cgroups below it.
//! Where the agent may have no cgroups, nothing is created and nothing is measured.

mod delegation;
mod slices;
mod statistics;

pub use statistics::CgroupStatistics;
pub use statistics::{DeviceIo, Traffic};

use super::GroupUsage;
use crate::metrics::{METRICS, observe_since};
use nodeagent_core::{
    CgroupDriver, ClassShares, LinuxResources, NodeResources, PodCgroups, QosClass, cpu_shares,
};
use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::io;
use std::path::{Path, PathBuf};
use tokio::time::Instant;

const ROOT: &str = "/sys/fs/cgroup";

/// Manages cgroups with the cgroupfs or systemd driver.
/// Callers name cgroups as [`PodCgroups`] does, and this type translates the names for the driver.
#[derive(Clone, Copy)]
pub struct Cgroups(pub CgroupDriver);

/// The settings of a cgroup. `None` leaves a setting unchanged.
#[derive(Default)]
struct Limits {
    cpu_shares: Option<i64>,
    /// The CPU quota and its period, in microseconds.
    cpu_quota: Option<(i64, i64)>,
    memory_bytes: Option<i64>,
    pids: Option<i64>,
    no_swap: bool,
}

impl Cgroups {
    /// Whether pods get cgroups. In a user namespace without a delegated cgroup they don't, and
    /// have no limits.
    pub fn are_available() -> bool {
        delegation::are_available()
    }

    /// Whether this process's root is an ordinary user of the machine.
    pub fn is_rootless() -> bool {
        delegation::is_in_user_namespace()
    }

    pub fn create(
        self,
        cgroups: &PodCgroups,
        resources: &LinuxResources,
        pids: Option<i64>,
    ) -> io::Result<()> {
        if !Self::are_available() {
            return Ok(());
        }
        let limits = Limits {
            pids,
            cpu_shares: Some(resources.cpu_shares),
            cpu_quota: positive(resources.cpu_quota_us).map(|quota| (quota, resources.cpu_period_us)),
            memory_bytes: positive(resources.memory_limit_bytes),
            ..Limits::default()
        };
        self.set(&cgroups.pod, &limits)?;
        limit_huge_pages(
            Path::new(ROOT),
            &self.relative(&cgroups.pod),
            &resources.huge_pages,
        )
    }

    /// Creates the cgroups of the Burstable and BestEffort QoS classes, and sets their CPU shares.
    pub fn set_cpu_shares(self, cgroup_root: &str, shares: ClassShares) -> io::Result<()> {
        self.set(
            &class_group(cgroup_root, QosClass::Burstable),
            &weighing(shares.burstable),
        )?;
        self.set(
            &class_group(cgroup_root, QosClass::BestEffort),
            &weighing(shares.best_effort),
        )
    }

    /// Limits the combined resources of all pods to `room`, and disables swap for pods (upstream's `NoSwap`).
    pub fn limit_pods(self, cgroup_root: &str, room: NodeResources) -> io::Result<()> {
        // Set the CPU weight on `cgroup_root` too, because that cgroup competes with the machine's services.
        let weight = weighing(cpu_shares(room.cpu_milli));
        self.set(cgroup_root, &weight)?;
        let limits = Limits {
            memory_bytes: positive(room.memory_bytes),
            pids: positive(room.pids),
            no_swap: true,
            ..weight
        };
        self.set(&class_group(cgroup_root, QosClass::Guaranteed), &limits)
    }

    /// Removes a cgroup and its descendants from every hierarchy.
    /// The runtime doesn't remove the cgroups of pods.
    pub fn remove(self, group: &str) -> io::Result<()> {
        let dirs = hierarchies(Path::new(ROOT)).into_iter();
        let dirs = dirs.map(|hierarchy| hierarchy.join(self.relative(group)));
        let dirs: Vec<PathBuf> = dirs.filter(|dir| dir.exists()).collect();
        if dirs.is_empty() || !Self::are_available() {
            return Ok(());
        }
        let began = Instant::now();
        if self.0 == CgroupDriver::Systemd {
            slices::stop(group)?;
        }
        let results: Vec<_> = dirs.iter().map(|dir| remove_tree(dir)).collect();
        observe_since(&METRICS.cgroup_operations, &["destroy"], began);
        results.into_iter().collect()
    }

    /// The UIDs of the pods that have a cgroup.
    pub fn pods(self, cgroup_root: &str) -> BTreeSet<String> {
        if !Self::are_available() {
            return BTreeSet::new();
        }
        let groups = QosClass::ALL.map(|class| self.dir("memory", &class_group(cgroup_root, class)));
        let entries = groups.iter().filter_map(|group| fs::read_dir(group).ok());
        let names = entries.flatten().flatten().map(|entry| entry.file_name());
        names.filter_map(|name| self.0.pod_of(name.to_str()?)).collect()
    }

    /// Returns a cgroup's usage. As in cAdvisor, the working set is the memory usage minus
    /// inactive file pages.
    pub fn usage(self, group: &str) -> GroupUsage {
        let read = |controller: &str, file: &str| {
            let text =
                Self::are_available().then(|| fs::read_to_string(self.dir(controller, group).join(file)));
            text.and_then(Result::ok).unwrap_or_default()
        };
        let number = |text: &str| text.trim().parse::<i64>().unwrap_or(0);
        let (current, inactive) = if has_v2() {
            ("memory.current", "inactive_file ")
        } else {
            ("memory.usage_in_bytes", "total_inactive_file ")
        };
        let statistics = read("memory", "memory.stat");
        let inactive = statistics.lines().find_map(|line| line.strip_prefix(inactive));
        GroupUsage {
            working_set_bytes: (number(&read("memory", current)) - inactive.map_or(0, number)).max(0),
            processes: number(&read("pids", "pids.current")),
        }
    }

    /// Reads the cgroups below `group` that belong to the containers or sandboxes with these IDs.
    pub fn statistics(self, group: &str, ids: Vec<String>) -> BTreeMap<String, CgroupStatistics> {
        let machine = statistics::Machine {
            root: Path::new("/"),
            is_v2: has_v2(),
        };
        machine.below(&self.0.path(group), ids)
    }

    fn set(self, group: &str, limits: &Limits) -> io::Result<()> {
        if !Self::are_available() {
            return Ok(());
        }
        let exists = self.dir("memory", group).exists();
        let began = Instant::now();
        let result = match (self.0, has_v2()) {
            (CgroupDriver::Systemd, is_v2) => slices::set(group, limits, is_v2),
            (CgroupDriver::Cgroupfs, true) => set_v2(&make_v2(Path::new(ROOT), group)?, limits),
            (CgroupDriver::Cgroupfs, false) => self.set_v1(group, limits),
        };
        let operation = if exists { "update" } else { "create" };
        observe_since(&METRICS.cgroup_operations, &[operation], began);
        result
    }

    fn set_v1(self, group: &str, limits: &Limits) -> io::Result<()> {
        let (quota, period) = limits.cpu_quota.unzip();
        let files = [
            ("cpu", "cpu.shares", limits.cpu_shares),
            ("cpu", "cpu.cfs_period_us", period),
            ("cpu", "cpu.cfs_quota_us", quota),
            ("memory", "memory.limit_in_bytes", limits.memory_bytes),
            ("memory", "memory.swappiness", limits.no_swap.then_some(0)),
            ("pids", "pids.max", limits.pids),
        ];
        for (controller, file, value) in files {
            if has_v1(Path::new(ROOT), controller) {
                let dir = self.dir(controller, group);
                fs::create_dir_all(&dir)?;
                write(&dir, file, value)?;
            }
        }
        Ok(())
    }

    fn dir(self, controller: &str, group: &str) -> PathBuf {
        let hierarchy = if has_v2() { "" } else { controller };
        Path::new(ROOT).join(hierarchy).join(self.relative(group))
    }

    fn relative(self, group: &str) -> String {
        self.0.path(group).trim_start_matches('/').to_owned()
    }
}

fn class_group(cgroup_root: &str, class: QosClass) -> String {
    PodCgroups::new(cgroup_root, class, "").qos_parent
}

fn weighing(shares: i64) -> Limits {
    Limits {
        cpu_shares: Some(shares),
        ..Limits::default()
    }
}

fn positive(amount: i64) -> Option<i64> {
    (amount > 0).then_some(amount)
}

/// Converts cgroup v1 CPU shares to a v2 `cpu.weight` (runc's `ConvertCPUSharesToCgroupV2Value`).
fn weight(shares: i64) -> i64 {
    1 + ((shares - 2).max(0) * 9999) / 262_142
}

fn set_v2(dir: &Path, limits: &Limits) -> io::Result<()> {
    write(dir, "memory.max", limits.memory_bytes)?;
    write(dir, "cpu.weight", limits.cpu_shares.map(weight))?;
    if let Some((quota, period)) = limits.cpu_quota {
        fs::write(dir.join("cpu.max"), format!("{quota} {period}"))?;
    }
    // A kernel without swap has no such file.
    if limits.no_swap && dir.join("memory.swap.max").exists() {
        write(dir, "memory.swap.max", Some(0))?;
    }
    write(dir, "pids.max", limits.pids)
}

/// Whether a controller of cgroup v1 is mounted. systemd leaves an empty directory for one that
/// it can't mount.
fn has_v1(root: &Path, controller: &str) -> bool {
    root.join(controller).join("tasks").exists()
}

/// Writes the files with either driver, because systemd doesn't manage `hugetlb`.
/// A kernel may lack that controller.
fn limit_huge_pages(root: &Path, group: &str, limits: &[(String, i64)]) -> io::Result<()> {
    if limits.is_empty() {
        return Ok(());
    }
    let (dir, suffix) = if is_v2(root) {
        (make_v2(root, group)?, "max")
    } else if has_v1(root, "hugetlb") {
        (root.join("hugetlb").join(group), "limit_in_bytes")
    } else {
        return Ok(());
    };
    fs::create_dir_all(&dir)?;
    for (size, bytes) in limits {
        // With a limit on reservations, `mmap` fails.
        // Without it, the program gets SIGBUS when it touches a page.
        for file in [
            format!("hugetlb.{size}.{suffix}"),
            format!("hugetlb.{size}.rsvd.{suffix}"),
        ] {
            write(&dir, &file, dir.join(&file).exists().then_some(*bytes))?;
        }
    }
    Ok(())
}

/// Creates a v2 cgroup, and enables all available controllers for it.
fn make_v2(root: &Path, group: &str) -> io::Result<PathBuf> {
    delegation::vacate(root)?;
    let mut path = root.to_owned();
    for part in group.trim_start_matches('/').split('/') {
        // Enable each controller separately, because the kernel rejects the whole write if it lacks one.
        for controller in ["cpu", "cpuset", "memory", "io", "pids", "hugetlb"] {
            let _ = fs::write(path.join("cgroup.subtree_control"), format!("+{controller}"));
        }
        path.push(part);
        match fs::create_dir(&path) {
            Err(error) if error.kind() != io::ErrorKind::AlreadyExists => return Err(error),
            _ => {}
        }
    }
    Ok(path)
}

/// Removes a cgroup tree. Only directories are removed, because control files can't be unlinked.
fn remove_tree(path: &Path) -> io::Result<()> {
    let entries = match fs::read_dir(path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(()),
        entries => entries?,
    };
    for entry in entries {
        let entry = entry?;
        if entry.file_type()?.is_dir() {
            remove_tree(&entry.path())?;
        }
    }
    match fs::remove_dir(path) {
        // systemd may have removed the cgroup already, because it cleans up after a stopped slice.
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        result => result,
    }
}

fn hierarchies(root: &Path) -> Vec<PathBuf> {
    if is_v2(root) {
        return vec![root.to_owned()];
    }
    let entries = fs::read_dir(root).into_iter().flatten().flatten();
    entries.map(|e| e.path()).filter(|p| p.is_dir()).collect()
}

pub(super) fn has_v2() -> bool {
    is_v2(Path::new(ROOT))
}

fn is_v2(root: &Path) -> bool {
    root.join("cgroup.controllers").exists()
}

fn write(directory: &Path, file: &str, value: Option<i64>) -> io::Result<()> {
    value.map_or(Ok(()), |value| fs::write(directory.join(file), value.to_string()))
}

#[cfg(test)]
mod tests {
    use std::fs;

    #[test]
    fn an_empty_mount_point_is_no_controller() {
        let root = tempfile::tempdir().unwrap();
        let dir = root.path().join("hugetlb");
        fs::create_dir(&dir).unwrap();
        super::limit_huge_pages(root.path(), "pod", &[("2MB".to_owned(), 0)]).unwrap();
        assert_eq!(fs::read_dir(dir).unwrap().count(), 0);
    }

    #[test]
    fn huge_pages_are_limited_in_the_files_that_the_kernel_has() {
        for (marker, dir, files) in [
            (
                "cgroup.controllers",
                "pod",
                ["hugetlb.2MB.max", "hugetlb.1GB.rsvd.max"],
            ),
            (
                "hugetlb/tasks",
                "hugetlb/pod",
                ["hugetlb.2MB.limit_in_bytes", "hugetlb.1GB.limit_in_bytes"],
            ),
        ] {
            let root = tempfile::tempdir().unwrap();
            let dir = root.path().join(dir);
            fs::create_dir_all(&dir).unwrap();
            let files = files.map(|file| dir.join(file));
            for file in files.iter().chain([&root.path().join(marker)]) {
                fs::write(file, "max").unwrap();
            }
            let limits = [("2MB".to_owned(), 4 << 20), ("1GB".to_owned(), 0)];
            super::limit_huge_pages(root.path(), "pod", &limits).unwrap();
            assert_eq!(
                files.map(|file| fs::read_to_string(file).unwrap()),
                ["4194304", "0"]
            );
            assert_eq!(fs::read_dir(dir).unwrap().count(), 2);
        }
    }
}
