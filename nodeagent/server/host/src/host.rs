//! Abstracts the machine: files, mounts, cgroups, routes and namespaces.
//!
//! [`LinuxHost`] is the real implementation. [`FakeHost`] keeps everything in memory, for
//! simulated nodes and tests.

#[cfg(test)]
mod advisories;
mod atomic_files;
mod block_devices;
mod cgroups;
mod checkpoints;
mod directories;
mod disks;
mod empty_dir;
mod fake;
mod linux;
mod mounts;
pub mod network;
mod nfs;
mod ownership;
mod pod_dialer;
mod rotated_logs;
mod sub_path;

pub use crate::programs::command;
pub use cgroups::CgroupStatistics;
#[cfg(feature = "simulation")]
pub use fake::FakeDisk;
pub use fake::FakeHost;
pub use linux::LinuxHost;
pub use network::{RouteTable, RoutesSet, remove_network};
pub use pod_dialer::{can_connect, connect_udp};
pub use rotated_logs::is_plain_log;

pub use cgroups::{Cgroups, DeviceIo, Traffic};
pub use directories::protect_directories;

use async_trait::async_trait;
use ipnet::IpNet;
use nodeagent_core::{
    ClassShares, FileEntry, Headroom, LinuxResources, MountPoints, NfsShare, NodeResources, PodCgroups,
    Shutdown,
};
use nodeagent_core::{LocalVolume, Medium};
use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::path::{Path, PathBuf};
use support::BoxedIo;

/// The machine's properties for the node object.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct HostFacts {
    pub cpus: u32,
    pub memory_bytes: i64,
    pub disk_bytes: i64,
    pub max_processes: i64,
    pub machine_id: String,
    pub boot_id: String,
    pub kernel_version: String,
    pub os_image: String,
    /// The CPU architecture under Go's name, such as `amd64` or `arm64`.
    pub architecture: String,
    pub has_cgroup_v2: bool,
    /// Whether the kernel and the runtime can confine containers with AppArmor profiles.
    pub has_app_armor: bool,
    /// Whether SELinux is enforcing or permissive.
    pub has_se_linux: bool,
    /// Machine-specific paths to mask in containers, in addition to the default masked paths.
    pub masked_paths: Vec<String>,
}

impl HostFacts {
    pub fn capacity(&self) -> NodeResources {
        NodeResources {
            cpu_milli: i64::from(self.cpus) * 1000,
            memory_bytes: self.memory_bytes,
            storage_bytes: self.disk_bytes,
            pids: self.max_processes,
        }
    }
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct HostLoad {
    pub memory_available_bytes: i64,
    /// The file system that holds the agent's data (`nodefs`).
    pub node_disk: DiskLoad,
    pub image_disk: DiskLoad,
    /// CPU time of all processors since the machine was started.
    pub cpu_nanoseconds: u64,
    pub pids: Headroom,
}

/// The usage of a file system.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct DiskLoad {
    pub device: u64,
    /// The available and total space, in bytes.
    pub space: Headroom,
    /// The free space, including the blocks that are reserved for root.
    pub free_bytes: i64,
    pub inodes: Headroom,
}

impl DiskLoad {
    /// Returns what all files of the file system use.
    pub fn used(&self) -> DiskUsage {
        DiskUsage {
            bytes: self.space.capacity.saturating_sub(self.free_bytes),
            inodes: self.inodes.capacity.saturating_sub(self.inodes.available),
        }
    }
}

/// The disk space and inodes that a set of files uses.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct DiskUsage {
    pub bytes: i64,
    pub inodes: i64,
}

impl std::iter::Sum for DiskUsage {
    fn sum<I: Iterator<Item = Self>>(all: I) -> Self {
        all.fold(Self::default(), |sum, next| Self {
            bytes: sum.bytes.saturating_add(next.bytes),
            inodes: sum.inodes.saturating_add(next.inodes),
        })
    }
}

/// The resource usage of a cgroup.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct GroupUsage {
    pub working_set_bytes: i64,
    pub processes: i64,
}

/// The options for creating an `emptyDir` volume.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct EmptyDirOptions {
    pub medium: Medium,
    pub group: Option<i64>,
}

/// What a path leads to.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct PathStatus {
    /// The device of the file system that it is on.
    pub device: u64,
    pub group: u32,
    pub is_block_device: bool,
    pub is_writable_by_all: bool,
}

/// How `fsGroup` is applied to a volume.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Ownership {
    pub group: i64,
    /// Skips the volume if its root directory already has the right group and mode (`OnRootMismatch`).
    pub only_if_root_differs: bool,
}

/// A part of a file.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct FilePart {
    /// The file's inode number, which identifies it across renames.
    pub file: u64,
    /// The size of the whole file.
    pub file_bytes: usize,
    pub data: Vec<u8>,
}

/// The network in which a pod's process runs.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum PodNetwork {
    Node,
    /// The network namespace of the process with this PID.
    OfProcess(u32),
}

#[async_trait]
pub trait NodeHost: Send + Sync + 'static {
    async fn facts(&self) -> HostFacts;
    async fn load(&self) -> HostLoad;
    /// Whether one of the machine's interfaces has the address.
    async fn has_address(&self, address: IpAddr) -> bool;
    /// Returns `Some` if the whole machine is shutting down, and not only this program.
    async fn shutdown(&self) -> Option<Shutdown> {
        None
    }
    /// Whether the records of running pods never reach a disk.
    fn are_records_in_memory(&self) -> bool;
    /// Prepares the machine once at startup: sets up shared mounts and loads kernel modules.
    async fn prepare(&self) -> io::Result<()>;

    /// Configures the CNI network, so that each pod gets an address from each of `ranges`, one per family.
    async fn configure_pod_network(&self, ranges: &[IpNet], mtu: u32) -> io::Result<()>;
    fn route_table(&self) -> &dyn RouteTable;

    /// Writes a file that containers mount in place, and creates its parent directories.
    /// This isn't for state.
    async fn write_file(&self, path: &Path, data: &[u8], mode: u32) -> io::Result<()>;
    /// Replaces a file atomically and durably. Only the agent can read it.
    async fn replace_file(&self, path: &Path, data: &[u8]) -> io::Result<()>;
    async fn set_mode(&self, _path: &Path, _mode: u32) -> io::Result<()> {
        Ok(())
    }
    /// Writes and syncs a nameless file in `directory`.
    async fn try_write(&self, directory: &Path) -> io::Result<()>;
    async fn read_file(&self, path: &Path) -> io::Result<Vec<u8>>;
    /// Reads at most `max` bytes from `offset` on. Empty if the file is shorter.
    async fn read_part(&self, path: &Path, offset: usize, max: usize) -> io::Result<FilePart>;
    /// Reads at most the last `max` bytes.
    async fn read_end(&self, path: &Path, max: usize) -> io::Result<Vec<u8>> {
        let size = self.read_part(path, 0, 0).await?.file_bytes;
        Ok(self.read_part(path, size.saturating_sub(max), max).await?.data)
    }
    /// Returns the older files of a container's log, oldest first.
    async fn rotated_logs(&self, log: &Path) -> io::Result<Vec<PathBuf>> {
        let names = self.list_directory(log.parent().unwrap_or(log)).await?;
        Ok(rotated_logs::among(log, &names))
    }
    /// Rotates a log that has reached `max_bytes`, and keeps `keep` files in total.
    /// Returns the file's new path.
    async fn rotate_log(&self, _log: &Path, _max_bytes: u64, _keep: usize) -> io::Result<Option<PathBuf>> {
        Ok(None)
    }
    /// Gives a rotated file the log's name again, unless there is a new log.
    async fn restore_log(&self, _rotated: &Path, _log: &Path) -> io::Result<()> {
        Ok(())
    }
    /// Creates a symbolic link to `target`, and the parent directories of both paths.
    async fn link(&self, target: &Path, link: &Path) -> io::Result<()>;
    async fn create_directory(&self, path: &Path) -> io::Result<()>;
    /// Creates a directory and its parents with the mode 0750, like most of the kubelet's.
    async fn create_group_directory(&self, path: &Path) -> io::Result<()>;
    /// Atomically replaces the directory's contents with `files`. `version` identifies the new set of files.
    /// A mount point is an empty directory that stays through all versions.
    async fn swap_files(
        &self,
        directory: &Path,
        files: &BTreeMap<String, FileEntry>,
        mount_points: &MountPoints,
        group: Option<i64>,
        version: &str,
    ) -> io::Result<()>;
    /// Mounts an NFS share, unless `path` is already a mount point.
    async fn mount_nfs(&self, share: &NfsShare, path: &Path) -> io::Result<()>;
    /// Bind-mounts a directory, unless `target` is already a mount point.
    /// Options of file systems have no effect.
    async fn bind(&self, source: &Path, target: &Path, options: &[String]) -> io::Result<()>;
    /// Whether something is mounted inside a directory. A link at `path` is followed.
    async fn has_inner_mounts(&self, path: &Path) -> io::Result<bool>;
    /// Mounts a block device, unless `path` is already a mount point. A blank device is formatted first.
    async fn mount_device(&self, volume: &LocalVolume, path: &Path) -> io::Result<()>;
    /// Grows the file system that is mounted at `path` to the size of its block device.
    async fn grow_file_system(&self, volume: &LocalVolume, path: &Path) -> io::Result<()>;
    /// Unmounts a block device, and what is mounted inside it. Fails while it has open files.
    async fn unmount_device(&self, path: &Path) -> io::Result<()> {
        self.unmount(path).await
    }
    /// Makes `link` point to a block device, and then bind-mounts the device at the file `map`.
    async fn map_device(&self, device: &Path, link: &Path, map: &Path) -> io::Result<()>;
    /// Follows links. Returns `None` only if there is nothing.
    async fn status(&self, path: &Path) -> io::Result<Option<PathStatus>>;
    /// Mounts a tmpfs at `path`. A plain directory that already holds a volume's files is left as it is.
    /// Returns whether `path` is a tmpfs.
    async fn mount_memory(&self, path: &Path, size_bytes: Option<i64>) -> io::Result<bool>;
    /// Creates an `emptyDir` volume. An existing one is left unchanged.
    async fn empty_directory(&self, path: &Path, options: EmptyDirOptions) -> io::Result<()>;
    /// Whether a volume that was set up still exists. Volumes in memory don't survive a reboot.
    async fn volume_exists(&self, path: &Path, in_memory: bool) -> bool;
    /// Creates a world-writable directory for a volume. An existing one is left unchanged.
    async fn create_volume_dir(&self, path: &Path) -> io::Result<()>;
    /// Gives a group read and write access to everything below `path`, including future files.
    async fn apply_fs_group(&self, path: &Path, ownership: Ownership) -> io::Result<()>;
    /// Whether `path` is on a writable mount whose files have SELinux labels of their own.
    async fn can_relabel(&self, _path: &Path) -> io::Result<bool> {
        Ok(true)
    }
    /// Returns the disk usage of everything below `path`, or zero if it doesn't exist.
    async fn directory_usage(&self, path: &Path) -> DiskUsage;
    /// Returns the usage of the file system that holds `directory`, or `None` if there is no such directory.
    /// This doesn't return while the file system's server is unreachable. A block device has only a capacity.
    async fn file_system(&self, _directory: &Path) -> Option<DiskLoad> {
        None
    }
    /// The names in a directory. Empty if there is no such directory.
    async fn list_directory(&self, path: &Path) -> io::Result<Vec<String>>;
    /// The size of each file or directory, or why it is unknown. A periodic check of all pods uses it to skip
    /// most of them, because a call for each would cost more than its work.
    async fn sizes(&self, paths: &[PathBuf]) -> Vec<Result<u64, io::ErrorKind>> {
        vec![Err(io::ErrorKind::Unsupported); paths.len()]
    }
    /// The machine's listening TCP sockets. It fails on a kernel without the module `tcp_diag`.
    async fn tcp_listeners(&self) -> io::Result<Vec<SocketAddr>> {
        Err(io::ErrorKind::Unsupported.into())
    }
    /// The sockets in a directory, each with a number that changes when the socket is created again.
    async fn sockets(&self, directory: &Path) -> io::Result<BTreeMap<String, u64>>;
    /// Creates a directory for sockets, and removes the sockets in it, or `only` that one.
    /// Returns false on a fake host without sockets.
    async fn clear_sockets(&self, directory: &Path, only: Option<&str>) -> io::Result<bool>;
    /// Checks that `path` has the hostPath type `kind`, and creates it for the `OrCreate` types.
    async fn check_host_path(&self, path: &Path, kind: &str) -> io::Result<()>;
    /// Bind-mounts `sub_path` of `volume` at `target`. Symbolic links can't escape the volume.
    async fn bind_sub_path(&self, volume: &Path, sub_path: &str, target: &Path) -> io::Result<PathBuf>;
    /// Reads a file of at most `max` bytes in `volume`. Symbolic links can't escape the volume.
    async fn read_in_volume(&self, volume: &Path, path: &str, max: usize) -> io::Result<Vec<u8>>;
    async fn is_mount_point(&self, path: &Path) -> io::Result<bool>;
    /// Unmounts everything at and below `path`.
    async fn unmount(&self, path: &Path) -> io::Result<()>;
    /// Renames a directory or a link durably. It replaces an empty directory, and fails with `ResourceBusy` for a
    /// mount point. Mounts inside the directory move with it.
    async fn rename(&self, from: &Path, to: &Path) -> io::Result<()>;
    /// Removes a directory or file, unless it has contents. Returns whether it is gone.
    async fn remove_if_empty(&self, path: &Path) -> io::Result<bool>;
    /// Unmounts and removes a tree of the agent's own, in which no persistent volume has its mount point.
    /// Succeeds if it doesn't exist.
    async fn remove_tree(&self, path: &Path) -> io::Result<()>;

    async fn create_pod_cgroup(&self, cgroups: &PodCgroups, resources: &LinuxResources) -> io::Result<()>;
    /// Sets the CPU shares of the QoS classes' cgroups.
    async fn set_cpu_shares(&self, cgroup_root: &str, shares: ClassShares) -> io::Result<()>;

    /// Limits the combined resources of all pods to `room`. An amount of 0 means no limit.
    async fn limit_pods(&self, cgroup_root: &str, room: NodeResources) -> io::Result<()>;
    /// The UIDs of the pods that have a cgroup.
    async fn pod_cgroups(&self, cgroup_root: &str) -> BTreeSet<String>;
    /// Returns the usage of a cgroup, or zero if it doesn't exist.
    async fn group_usage(&self, group: &str) -> GroupUsage;
    /// Reads the cgroups that the runtime has made below a pod's cgroup `group` for the containers or
    /// sandboxes with these IDs. Those that don't exist are left out.
    async fn cgroup_statistics(&self, _group: &str, _ids: Vec<String>) -> BTreeMap<String, CgroupStatistics> {
        BTreeMap::new()
    }
    async fn remove_pod_cgroup(&self, cgroups: &PodCgroups) -> io::Result<()>;

    /// Connects to a port on the pod's own loopback.
    async fn dial_pod(&self, network: &PodNetwork, port: u16) -> io::Result<BoxedIo>;
    /// Connects to an address from the node, for probes.
    async fn dial(&self, address: &str) -> io::Result<BoxedIo>;
}
