//! The machine behind a trait: files, mounts, cgroups, routes, namespaces.
//!
//! Two implementations: [`LinuxHost`] does it, [`FakeHost`] remembers it, for simulations and tests.

mod atomic_files;
mod cgroups;
mod directories;
mod disks;
mod empty_dir;
#[cfg(feature = "simulation")]
mod fake;
mod linux;
mod mounts;
pub(crate) mod network;
mod nfs;
mod ownership;
mod pod_dialer;
mod sub_path;
mod tree;

#[cfg(feature = "simulation")]
pub use fake::FakeHost;
pub use linux::LinuxHost;
pub use network::{RouteTable, RoutesSet, remove_network};

pub(crate) use cgroups::Cgroups;
pub(crate) use directories::protect_directories;

use async_trait::async_trait;
use ipnet::IpNet;
use nodeagent_core::{ClassShares, FileEntry, Headroom, LinuxResources, NfsShare, NodeResources, PodCgroups};
use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::net::IpAddr;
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
    /// Go's name: `amd64`, `arm64`.
    pub architecture: String,
    pub has_cgroup_v2: bool,
    /// The kernel and the runtime can confine containers by AppArmor profiles.
    pub has_app_armor: bool,
    /// Paths that only some machines have and that are hidden from containers.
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
    /// The file systems of the agent's data and of the runtime's.
    pub node_disk: DiskLoad,
    pub image_disk: DiskLoad,
    /// CPU time of all processors since the machine was started.
    pub cpu_nanoseconds: u64,
    pub pids: Headroom,
}

/// The state of a file system.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct DiskLoad {
    pub device: u64,
    /// In bytes.
    pub space: Headroom,
    /// Including what is reserved for root; the rest is used.
    pub free_bytes: i64,
    pub inodes: Headroom,
}

/// What some files take of a file system.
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

/// What the processes in a cgroup use.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct GroupUsage {
    pub working_set_bytes: i64,
    pub processes: i64,
}

/// How an `emptyDir` is made.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct EmptyDirOptions {
    pub memory: bool,
    pub size_limit_bytes: Option<i64>,
    pub group: Option<i64>,
}

/// Whom the files of a volume are given to.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Ownership {
    pub group: i64,
    /// Leaves the files alone where the volume's own folder is as it should be.
    pub only_if_root_differs: bool,
}

/// A part of a file.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct FilePart {
    /// Another one for each file, whatever its name becomes.
    pub file: u64,
    /// The size of the whole file.
    pub file_bytes: usize,
    pub data: Vec<u8>,
}

/// The name of a file after this number of rotations.
pub(crate) fn rotated(path: &Path, times: usize) -> PathBuf {
    if times == 0 {
        return path.to_owned();
    }
    let mut name = path.as_os_str().to_owned();
    name.push(format!(".{times}"));
    PathBuf::from(name)
}

/// The network in which a pod's process runs.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum PodNetwork {
    Node,
    /// The network namespace of this process.
    OfProcess(u32),
}

#[async_trait]
pub trait NodeHost: Send + Sync + 'static {
    async fn facts(&self) -> HostFacts;
    async fn load(&self) -> HostLoad;
    /// Whether one of the machine's interfaces has the address.
    async fn has_address(&self, address: IpAddr) -> bool;
    /// Whether the whole machine is shutting down, and not only this program.
    async fn is_shutting_down(&self) -> bool {
        false
    }
    /// Once at start: shared mounts under the pods directory, kernel modules.
    async fn prepare(&self) -> io::Result<()>;

    /// The pods of this node get an address from each of `ranges`, which are of different families.
    async fn configure_pod_network(&self, ranges: &[IpNet], mtu: u32) -> io::Result<()>;
    fn route_table(&self) -> &dyn RouteTable;

    /// Creates parents; replaces the file.
    async fn write_file(&self, path: &Path, data: &[u8], mode: u32) -> io::Result<()>;
    /// As [`NodeHost::write_file`], for the agent alone to read. A crash leaves the old file or the new one.
    async fn replace_file(&self, path: &Path, data: &[u8]) -> io::Result<()>;
    async fn read_file(&self, path: &Path) -> io::Result<Vec<u8>>;
    /// Reads at most `max` bytes from `offset` on. Empty if the file is shorter.
    async fn read_part(&self, path: &Path, offset: usize, max: usize) -> io::Result<FilePart>;
    /// Reads at most the last `max` bytes.
    async fn read_end(&self, path: &Path, max: usize) -> io::Result<Vec<u8>> {
        let size = self.read_part(path, 0, 0).await?.file_bytes;
        Ok(self.read_part(path, size.saturating_sub(max), max).await?.data)
    }
    /// Moves a file larger than `max_bytes` aside, keeping `keep` files in all; see [`rotated`]. True when it was moved.
    async fn rotate_file(&self, path: &Path, max_bytes: u64, keep: usize) -> io::Result<bool>;
    /// Makes `link` lead to `target`, with the directories above both.
    async fn link(&self, target: &Path, link: &Path) -> io::Result<()>;
    async fn create_directory(&self, path: &Path) -> io::Result<()>;
    /// Makes the directory hold exactly `files`, seen by readers all at once. `version` names the new set.
    async fn swap_files(
        &self,
        directory: &Path,
        files: &BTreeMap<String, FileEntry>,
        group: Option<i64>,
        version: &str,
    ) -> io::Result<()>;
    /// Mounts a folder of another machine, unless it is mounted.
    async fn mount_nfs(&self, share: &NfsShare, path: &Path) -> io::Result<()>;
    /// Puts a file system in memory at `path`, unless files were written there without one. True when there is one.
    async fn mount_memory(&self, path: &Path) -> io::Result<bool>;
    /// Fine when it is there: then nothing about it changes.
    async fn empty_directory(&self, path: &Path, options: EmptyDirOptions) -> io::Result<()>;
    /// Whether a volume that was set up still exists. Volumes in memory don't survive a reboot.
    async fn volume_exists(&self, path: &Path, in_memory: bool) -> bool;
    /// A folder that any user may write to. Fine when it is there.
    async fn create_volume_dir(&self, path: &Path) -> io::Result<()>;
    /// Lets a group read and write everything below `path`, and what will be made there.
    async fn apply_fs_group(&self, path: &Path, ownership: Ownership) -> io::Result<()>;
    /// What all files below take, or nothing if there is no such directory.
    async fn directory_usage(&self, path: &Path) -> DiskUsage;
    /// The names in a directory. Empty if there is no such directory.
    async fn list_directory(&self, path: &Path) -> io::Result<Vec<String>>;
    /// The sockets in a directory, each with a number that changes when the socket is created again.
    async fn sockets(&self, directory: &Path) -> io::Result<BTreeMap<String, u64>>;
    /// Makes a directory for sockets, and removes those that are there. False on a machine without sockets.
    async fn clear_sockets(&self, directory: &Path) -> io::Result<bool>;
    /// Checks, or makes, what a hostPath volume of this type needs.
    async fn check_host_path(&self, path: &Path, kind: &str) -> io::Result<()>;
    /// A path that stays at `sub_path` inside `volume`, whatever links there are.
    async fn bind_sub_path(&self, volume: &Path, sub_path: &str, target: &Path) -> io::Result<PathBuf>;
    /// A file of at most `max` bytes inside `volume`, whatever links there are.
    async fn read_in_volume(&self, volume: &Path, path: &str, max: usize) -> io::Result<Vec<u8>>;
    /// Unmounts and removes everything below, and the directory itself. Fine when it is gone.
    async fn remove_tree(&self, path: &Path) -> io::Result<()>;

    async fn create_pod_cgroup(&self, cgroups: &PodCgroups, resources: &LinuxResources) -> io::Result<()>;
    /// Divides processor time among the classes of pods.
    async fn set_cpu_shares(&self, cgroup_root: &str, shares: ClassShares) -> io::Result<()>;

    /// Limits all pods together. An amount of 0 is no limit.
    async fn limit_pods(&self, cgroup_root: &str, room: NodeResources) -> io::Result<()>;
    /// The UIDs of the pods that have a cgroup.
    async fn pod_cgroups(&self, cgroup_root: &str) -> BTreeSet<String>;
    /// Nothing if there is no such cgroup.
    async fn group_usage(&self, group: &str) -> GroupUsage;
    async fn remove_pod_cgroup(&self, cgroups: &PodCgroups) -> io::Result<()>;

    /// Connects to a port on the pod's own loopback.
    async fn dial_pod(&self, network: &PodNetwork, port: u16) -> io::Result<BoxedIo>;
    /// Connects to an address from the node, for probes.
    async fn dial(&self, address: &str) -> io::Result<BoxedIo>;
}
