//! The [`NodeHost`] for a real Linux machine.
//!
//! Calls that wait for a disk belong on blocking threads.
//! Otherwise the agent couldn't report that the disk hangs.

use super::network::{KernelRoutes, PodNetworkFiles, RouteTable};
use super::{
    CgroupStatistics, Cgroups, DiskLoad, DiskUsage, EmptyDirOptions, FilePart, GroupUsage, HostFacts,
    HostLoad, NodeHost, Ownership, PodNetwork, atomic_files, cgroups, disks, empty_dir, mounts, network, nfs,
    ownership, pod_dialer, rotated_logs, sub_path,
};
use super::{LocalVolume, Medium, PathStatus, block_devices, directories};
use crate::config::{NodeAgentConfig, NodeSize};
use crate::locks::NamedLocks;
use crate::se_linux;
use crate::shutdown_notice::ShutdownNotice;
use crate::tasks::blocking;
use async_trait::async_trait;
use ipnet::IpNet;
use nodeagent_core::{
    ClassShares, FileEntry, Headroom, LinuxResources, MountPoints, NfsShare, NodeResources, PodCgroups,
    QosClass, Shutdown,
};
use rustix::fs::{Mode, OFlags};
use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::io::{self, Read as _, Seek as _, SeekFrom};
use std::net::{IpAddr, SocketAddr};
use std::os::unix::fs::{FileTypeExt as _, MetadataExt as _, PermissionsExt as _};
use std::path::{Path, PathBuf};
use support::{BoxedIo, Env};

/// The directories that a kubelet creates at startup (`setupDataDirs` in `pkg/kubelet/kubelet.go`).
const KUBELET_DIRS: [&str; 4] = ["pods", "plugins", "plugins_registry", "pod-resources"];
/// The kubelet's `KubeletPluginsDirSELinuxLabel`.
const PLUGINS_LABEL: &str = "system_u:object_r:container_file_t:s0";

/// The real machine, as seen from the network namespace of this process.
pub struct LinuxHost {
    pods_dir: PathBuf,
    kubelet_dir: PathBuf,
    data_dir: PathBuf,
    run_dir: PathBuf,
    records_dir: PathBuf,
    routes: KernelRoutes,
    runtime_dir: PathBuf,
    cgroups: Cgroups,
    cgroup_root: String,
    size: NodeSize,
    network: PodNetworkFiles,
    has_network_plugin: bool,
    pod_max_pids: Option<i64>,
    env: Env,
    /// One lock for each file that is replaced. It is held until the replacement ends, even if
    /// the caller is cancelled.
    replacing: NamedLocks,
}

impl LinuxHost {
    pub fn new(config: &NodeAgentConfig, env: &Env) -> Self {
        Self {
            pods_dir: config.pods_dir(),
            kubelet_dir: config.kubelet_dir.clone(),
            data_dir: config.data_dir.clone(),
            records_dir: config.records_dir(),
            run_dir: config.run_dir.clone(),
            routes: KernelRoutes::new(
                config
                    .encrypts_pods
                    .then(|| config.data_dir.join("wireguard-peers.json")),
            ),
            runtime_dir: config.runtime_dir(),
            cgroups: Cgroups(config.cgroup_driver),
            cgroup_root: config.cgroup_root.clone(),
            size: config.size,
            network: PodNetworkFiles::new(config),
            has_network_plugin: config.network_plugin.is_some(),
            pod_max_pids: config.pod_max_pids,
            env: env.clone(),
            replacing: NamedLocks::default(),
        }
    }

    /// Returns the machine's CPU, memory and PID capacity. Storage is reported as 0.
    pub fn capacity() -> NodeResources {
        NodeResources {
            cpu_milli: i64::from(cpus()) * 1000,
            memory_bytes: meminfo("MemTotal"),
            storage_bytes: 0,
            pids: max_processes(),
        }
    }

    fn memory_bytes(&self) -> i64 {
        meminfo("MemTotal").min(self.size.memory_bytes.unwrap_or(i64::MAX))
    }

    /// A node with a part of the machine's memory has what its pods leave of that part, unless
    /// the machine has less.
    fn available_memory(&self) -> i64 {
        let available = meminfo("MemAvailable");
        if self.size.memory_bytes.is_none() {
            return available;
        }
        let used = self.cgroups.usage(&self.cgroup_root).working_set_bytes;
        available.min(self.memory_bytes() - used).max(0)
    }
}

#[async_trait]
impl NodeHost for LinuxHost {
    async fn facts(&self) -> HostFacts {
        let read = |path: &str| fs::read_to_string(path).unwrap_or_default().trim().to_owned();
        let release = read("/etc/os-release");
        let os_image = release
            .lines()
            .find_map(|line| line.strip_prefix("PRETTY_NAME="))
            .unwrap_or("Linux")
            .trim_matches('"')
            .to_owned();
        HostFacts {
            cpus: cpus().min(self.size.cpus.unwrap_or(u32::MAX)),
            memory_bytes: self.memory_bytes(),
            disk_bytes: disks::load(&self.data_dir).space.capacity,
            max_processes: max_processes(),
            machine_id: read("/etc/machine-id"),
            boot_id: read("/proc/sys/kernel/random/boot_id"),
            kernel_version: read("/proc/sys/kernel/osrelease"),
            os_image,
            architecture: match std::env::consts::ARCH {
                "x86_64" => "amd64",
                "aarch64" => "arm64",
                other => other,
            }
            .to_owned(),
            has_cgroup_v2: cgroups::has_v2(),
            has_app_armor: has_app_armor(),
            has_se_linux: se_linux::is_enabled(),
            masked_paths: thermal_counters(Path::new("/sys/devices/system/cpu")),
        }
    }

    async fn load(&self) -> HostLoad {
        // `loadavg`: "0.1 0.2 0.3 1/234 5678", where 234 is the number of threads.
        let load = fs::read_to_string("/proc/loadavg").unwrap_or_default();
        let threads: i64 = load
            .split_whitespace()
            .nth(3)
            .and_then(|field| field.split('/').nth(1)?.parse().ok())
            .unwrap_or(0);
        let capacity = max_processes();
        let dirs = [self.data_dir.clone(), self.runtime_dir.clone()];
        let loads = blocking(move || Ok(dirs.map(|dir| disks::load(&dir))));
        let [node_disk, image_disk] = loads.await.unwrap_or_default();
        HostLoad {
            memory_available_bytes: self.available_memory(),
            node_disk,
            image_disk,
            cpu_nanoseconds: cpu_nanoseconds(),
            pids: Headroom {
                available: capacity - threads,
                capacity,
            },
        }
    }

    async fn has_address(&self, address: IpAddr) -> bool {
        support::ip::is_local(address)
    }

    async fn shutdown(&self) -> Option<Shutdown> {
        if let Some(shutdown) = ShutdownNotice::read(&self.run_dir) {
            return Some(shutdown);
        }
        let state = tokio::process::Command::new("systemctl")
            .arg("is-system-running")
            .kill_on_drop(true)
            .output()
            .await;
        let is_stopping = state.is_ok_and(|response| response.stdout.trim_ascii() == b"stopping");
        is_stopping.then_some(Shutdown::Machine)
    }

    fn are_records_in_memory(&self) -> bool {
        const TMPFS_MAGIC: rustix::fs::FsWord = 0x0102_1994;
        rustix::fs::statfs(&self.records_dir).is_ok_and(|found| found.f_type == TMPFS_MAGIC)
    }

    async fn prepare(&self) -> io::Result<()> {
        mounts::share(&self.pods_dir)?;
        // CSI drivers mount volumes below the kubelet directory, and expect its subdirectories to exist.
        mounts::share(&self.kubelet_dir)?;
        for dir in KUBELET_DIRS {
            directories::create(&self.kubelet_dir.join(dir))?;
        }
        // Like a kubelet, let drivers that aren't privileged create their sockets.
        if se_linux::is_enabled() {
            for dir in ["plugins", "plugins_registry"] {
                se_linux::label_directory(&self.kubelet_dir.join(dir), PLUGINS_LABEL);
            }
        }
        // In a container, `/run` is often on a disk.
        let prepared = directories::create(&self.records_dir).and_then(|()| {
            if self.are_records_in_memory() {
                Ok(())
            } else {
                mounts::tmpfs(&self.records_dir, None, "mode=700")
            }
        });
        if let Err(error) = prepared {
            tracing::warn!(%error, "failed to mount a tmpfs for the records of running pods");
        }
        // A plugin such as Flannel attaches pods to a bridge.
        if self.has_network_plugin {
            network::sysctls::load_bridge_module().await;
        }
        Ok(())
    }

    async fn configure_pod_network(&self, ranges: &[IpNet], mtu: u32) -> io::Result<()> {
        self.network.configure(ranges, mtu).await
    }

    fn route_table(&self) -> &dyn RouteTable {
        &self.routes
    }

    async fn write_file(&self, path: &Path, data: &[u8], mode: u32) -> io::Result<()> {
        let path = path.to_owned();
        let data = data.to_owned();
        blocking(move || {
            directories::create_parent(&path)?;
            // Write in place, because a container may have mounted this file.
            fs::write(&path, data)?;
            fs::set_permissions(path, fs::Permissions::from_mode(mode))
        })
        .await
    }

    async fn replace_file(&self, path: &Path, data: &[u8]) -> io::Result<()> {
        let path = path.to_owned();
        let data = data.to_owned();
        let guard = self.replacing.lock(&path.to_string_lossy()).await;
        blocking(move || {
            let _guard = guard;
            directories::create_parent(&path)?;
            disk::write(&path, &data, 0o600)
        })
        .await
    }

    async fn set_mode(&self, path: &Path, mode: u32) -> io::Result<()> {
        let path = path.to_owned();
        blocking(move || {
            // Even the same mode would be written to the disk.
            if path.metadata()?.mode() & 0o7777 == mode {
                return Ok(());
            }
            fs::set_permissions(path, fs::Permissions::from_mode(mode))
        })
        .await
    }

    async fn try_write(&self, directory: &Path) -> io::Result<()> {
        let directory = directory.to_owned();
        blocking(move || {
            // A file without a name leaves nothing behind. Some file systems, such as NFS, lack this, and there
            // only the trial sandbox finds a failing disk.
            let file = rustix::fs::open(
                directory,
                OFlags::TMPFILE | OFlags::WRONLY | OFlags::CLOEXEC,
                Mode::empty(),
            )?;
            rustix::io::write(&file, b"trial")?;
            Ok(rustix::fs::fdatasync(file)?)
        })
        .await
    }

    async fn read_file(&self, path: &Path) -> io::Result<Vec<u8>> {
        let path = path.to_owned();
        blocking(move || disk::read(&path)?.ok_or_else(|| rustix::io::Errno::NOENT.into())).await
    }

    async fn read_part(&self, path: &Path, offset: usize, max: usize) -> io::Result<FilePart> {
        let path = path.to_owned();
        blocking(move || {
            let mut file = fs::File::open(path)?;
            let metadata = file.metadata()?;
            file.seek(SeekFrom::Start(offset as u64))?;
            let mut data = Vec::new();
            file.take(max as u64).read_to_end(&mut data)?;
            Ok(FilePart {
                file: metadata.ino(),
                file_bytes: usize::try_from(metadata.len()).unwrap_or(usize::MAX),
                data,
            })
        })
        .await
    }

    async fn rotate_log(&self, log: &Path, max_bytes: u64, keep: usize) -> io::Result<Option<PathBuf>> {
        if tokio::fs::metadata(log).await?.len() < max_bytes {
            return Ok(None);
        }
        let older = self.rotated_logs(log).await?;
        let log = log.to_owned();
        let time = self
            .env
            .clock
            .now()
            .strftime(rotated_logs::TIME_FORMAT)
            .to_string();
        blocking(move || rotated_logs::rotate(&log, &older, &time, keep).map(Some)).await
    }

    async fn restore_log(&self, rotated: &Path, log: &Path) -> io::Result<()> {
        let rotated = rotated.to_owned();
        let log = log.to_owned();
        blocking(move || rotated_logs::rename_new(&rotated, &log)).await
    }

    async fn link(&self, target: &Path, link: &Path) -> io::Result<()> {
        let target = target.to_owned();
        let link = link.to_owned();
        blocking(move || {
            for parent in [target.parent(), link.parent()].into_iter().flatten() {
                fs::create_dir_all(parent)?;
            }
            match std::os::unix::fs::symlink(target, link) {
                Err(error) if error.kind() == io::ErrorKind::AlreadyExists => Ok(()),
                result => result,
            }
        })
        .await
    }

    async fn create_directory(&self, path: &Path) -> io::Result<()> {
        let path = path.to_owned();
        blocking(move || fs::create_dir_all(path)).await
    }

    async fn create_group_directory(&self, path: &Path) -> io::Result<()> {
        let path = path.to_owned();
        blocking(move || directories::create(&path)).await
    }

    async fn swap_files(
        &self,
        directory: &Path,
        files: &BTreeMap<String, FileEntry>,
        mount_points: &MountPoints,
        group: Option<i64>,
        version: &str,
    ) -> io::Result<()> {
        let directory = directory.to_owned();
        let files = files.clone();
        let version = version.to_owned();
        let mount_points = mount_points.clone();
        blocking(move || atomic_files::swap(&directory, &files, &mount_points, group, &version)).await
    }

    async fn empty_directory(&self, path: &Path, options: EmptyDirOptions) -> io::Result<()> {
        // Leave an existing directory alone: the pod may have changed its mode, as databases do.
        if self.volume_exists(path, options.medium != Medium::Disk).await {
            return Ok(());
        }
        let path = path.to_owned();
        blocking(move || empty_dir::make(&path, options)).await
    }

    async fn mount_nfs(&self, share: &NfsShare, path: &Path) -> io::Result<()> {
        if self.is_mount_point(path).await? {
            return Ok(());
        }
        directories::create(path)?;
        nfs::mount(share, path).await
    }

    async fn bind(&self, source: &Path, target: &Path, options: &[String]) -> io::Result<()> {
        let source = source.to_owned();
        let target = target.to_owned();
        let options = options.to_vec();
        blocking(move || mounts::bind(&source, &target, &options)).await
    }

    async fn has_inner_mounts(&self, path: &Path) -> io::Result<bool> {
        let path = path.to_owned();
        blocking(move || {
            let path = path.canonicalize()?;
            Ok(disk::mounts::below(&path)?.iter().any(|point| *point != path))
        })
        .await
    }

    async fn mount_device(&self, volume: &LocalVolume, path: &Path) -> io::Result<()> {
        let volume = volume.clone();
        let path = path.to_owned();
        blocking(move || block_devices::mount(&volume, &path)).await
    }

    async fn grow_file_system(&self, volume: &LocalVolume, path: &Path) -> io::Result<()> {
        let volume = volume.clone();
        let path = path.to_owned();
        blocking(move || block_devices::grow(&volume, &path)).await
    }

    async fn unmount_device(&self, path: &Path) -> io::Result<()> {
        let path = path.to_owned();
        blocking(move || mounts::unmount_idle(&path)).await
    }

    async fn map_device(&self, device: &Path, link: &Path, map: &Path) -> io::Result<()> {
        let device = device.to_owned();
        let link = link.to_owned();
        let map = map.to_owned();
        blocking(move || mounts::map_device(&device, &link, &map)).await
    }

    async fn status(&self, path: &Path) -> io::Result<Option<PathStatus>> {
        let path = path.to_owned();
        blocking(move || disks::status(&path)).await
    }

    async fn mount_memory(&self, path: &Path, size_bytes: Option<i64>) -> io::Result<bool> {
        let path = path.to_owned();
        blocking(move || {
            if !disk::is_mount_point(&path)? {
                // Running containers wouldn't see a new mount, so keep using the plain directory.
                if atomic_files::is_in_use(&path) {
                    return Ok(false);
                }
                fs::create_dir_all(&path)?;
                mounts::tmpfs(&path, size_bytes, "mode=1777")?;
            }
            Ok(true)
        })
        .await
    }

    async fn volume_exists(&self, path: &Path, in_memory: bool) -> bool {
        // Check on a blocking thread, because the volume may be on an NFS server that doesn't respond.
        let path = path.to_owned();
        let found = blocking(move || Ok(path.exists() && (!in_memory || disk::is_mount_point(&path)?)));
        found.await.unwrap_or(false)
    }

    async fn create_volume_dir(&self, path: &Path) -> io::Result<()> {
        let path = path.to_owned();
        blocking(move || {
            if let Some(parent) = path.parent() {
                fs::create_dir_all(parent)?;
            }
            match fs::create_dir(&path) {
                Err(error) if error.kind() == io::ErrorKind::AlreadyExists => Ok(()),
                Err(error) => Err(error),
                // Set the mode explicitly, because the umask applies at creation.
                Ok(()) => fs::set_permissions(&path, fs::Permissions::from_mode(0o777)),
            }
        })
        .await
    }

    async fn apply_fs_group(&self, path: &Path, ownership: Ownership) -> io::Result<()> {
        let path = path.to_owned();
        blocking(move || ownership::apply(&path, ownership)).await
    }

    async fn can_relabel(&self, path: &Path) -> io::Result<bool> {
        let path = path.to_owned();
        blocking(move || se_linux::can_relabel(&path)).await
    }

    async fn directory_usage(&self, path: &Path) -> DiskUsage {
        let path = path.to_owned();
        blocking(move || Ok(disks::usage(&path)))
            .await
            .unwrap_or_default()
    }

    async fn file_system(&self, directory: &Path) -> Option<DiskLoad> {
        let path = directory.to_owned();
        blocking(move || disks::for_volume(&path)).await.ok()?
    }

    async fn list_directory(&self, path: &Path) -> io::Result<Vec<String>> {
        let path = path.to_owned();
        blocking(move || {
            let entries = match fs::read_dir(path) {
                Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(Vec::new()),
                entries => entries?,
            };
            let name =
                |entry: io::Result<fs::DirEntry>| Ok(entry?.file_name().to_string_lossy().into_owned());
            entries.map(name).collect()
        })
        .await
    }

    async fn sizes(&self, paths: &[PathBuf]) -> Vec<Result<u64, io::ErrorKind>> {
        let size = |path: &PathBuf| {
            path.metadata()
                .map(|found| found.len())
                .map_err(|error| error.kind())
        };
        let owned = paths.to_vec();
        let sizes = blocking(move || Ok(owned.iter().map(size).collect())).await;
        sizes.unwrap_or_else(|_| vec![Err(io::ErrorKind::Other); paths.len()])
    }

    async fn tcp_listeners(&self) -> io::Result<Vec<SocketAddr>> {
        netlink::call(network::tools::TIMEOUT, netlink::Kernel::tcp_listeners).await
    }

    async fn sockets(&self, directory: &Path) -> io::Result<BTreeMap<String, u64>> {
        let mut found = BTreeMap::new();
        for name in self.list_directory(directory).await? {
            let made = fs::symlink_metadata(directory.join(&name));
            // Skip entries that have disappeared since the listing.
            if let Ok(made) = made.as_ref()
                && made.file_type().is_socket()
            {
                found.insert(name, made.ino() ^ made.ctime_nsec().unsigned_abs());
            }
        }
        Ok(found)
    }

    async fn clear_sockets(&self, directory: &Path, only: Option<&str>) -> io::Result<bool> {
        fs::create_dir_all(directory)?;
        for name in self.sockets(directory).await?.into_keys() {
            if only.is_none_or(|only| only == name) {
                fs::remove_file(directory.join(name))?;
            }
        }
        Ok(true)
    }

    async fn check_host_path(&self, path: &Path, kind: &str) -> io::Result<()> {
        match kind {
            "DirectoryOrCreate" if !path.try_exists()? => {
                fs::create_dir_all(path)?;
                fs::set_permissions(path, fs::Permissions::from_mode(0o755))?;
            }
            "FileOrCreate" if path.parent().is_some_and(|parent| !parent.exists()) => {
                let text = format!("open {}: no such file or directory", path.display());
                return Err(io::Error::new(io::ErrorKind::NotFound, text));
            }
            "FileOrCreate" if !path.try_exists()? => {
                // Never truncate: somebody may have created the file since the check.
                fs::File::options().append(true).create(true).open(path)?;
                fs::set_permissions(path, fs::Permissions::from_mode(0o644))?;
            }
            _ => {}
        }
        let is =
            |test: fn(&fs::FileType) -> bool| fs::metadata(path).is_ok_and(|found| test(&found.file_type()));
        let (fits, name) = match kind {
            "" => return Ok(()),
            "Directory" | "DirectoryOrCreate" => (is(fs::FileType::is_dir), "directory"),
            "File" | "FileOrCreate" => (is(fs::FileType::is_file), "file"),
            "Socket" => (is(fs::FileType::is_socket), "socket file"),
            "CharDevice" => (is(fs::FileType::is_char_device), "character device"),
            "BlockDevice" => (is(fs::FileType::is_block_device), "block device"),
            other => (false, other),
        };
        if fits {
            return Ok(());
        }
        let text = format!("hostPath type check failed: {} is not a {name}", path.display());
        Err(io::Error::new(io::ErrorKind::InvalidInput, text))
    }

    async fn bind_sub_path(&self, volume: &Path, sub_path: &str, target: &Path) -> io::Result<PathBuf> {
        let volume = volume.to_owned();
        let path = sub_path.to_owned();
        let target = target.to_owned();
        blocking(move || sub_path::bind(&volume, &path, &target)).await
    }

    async fn read_in_volume(&self, volume: &Path, path: &str, max: usize) -> io::Result<Vec<u8>> {
        let volume = volume.to_owned();
        let path = path.to_owned();
        blocking(move || sub_path::read(&volume, &path, max)).await
    }

    async fn is_mount_point(&self, path: &Path) -> io::Result<bool> {
        let path = path.to_owned();
        blocking(move || disk::is_mount_point(&path)).await
    }

    async fn unmount(&self, path: &Path) -> io::Result<()> {
        let path = path.to_owned();
        blocking(move || mounts::unmount(&path)).await
    }

    async fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        let from = from.to_owned();
        let to = to.to_owned();
        blocking(move || disk::rename(&from, &to)).await
    }

    async fn remove_if_empty(&self, path: &Path) -> io::Result<bool> {
        let path = path.to_owned();
        blocking(move || mounts::remove_if_empty(&path)).await
    }

    async fn remove_tree(&self, path: &Path) -> io::Result<()> {
        let path = path.to_owned();
        blocking(move || mounts::remove_tree(&path)).await
    }

    async fn create_pod_cgroup(&self, cgroups: &PodCgroups, resources: &LinuxResources) -> io::Result<()> {
        let all = self.cgroups;
        let cgroups = cgroups.clone();
        let resources = resources.clone().within(self.size.cpus);
        let pids = self.pod_max_pids;
        blocking(move || all.create(&cgroups, &resources, pids)).await
    }

    async fn set_cpu_shares(&self, cgroup_root: &str, shares: ClassShares) -> io::Result<()> {
        let all = self.cgroups;
        let root = cgroup_root.to_owned();
        blocking(move || all.set_cpu_shares(&root, shares)).await
    }

    async fn limit_pods(&self, cgroup_root: &str, room: NodeResources) -> io::Result<()> {
        let all = self.cgroups;
        let root = cgroup_root.to_owned();
        let cpu_limit = self.size.cpus;
        blocking(move || {
            if let Some(cpus) = cpu_limit {
                let mut all_pods = PodCgroups::new(&root, QosClass::Guaranteed, "");
                all_pods.pod.clone_from(&all_pods.qos_parent);
                all.create(&all_pods, &LinuxResources::from_cpus(cpus), None)?;
            }
            all.limit_pods(&root, room)
        })
        .await
    }

    async fn pod_cgroups(&self, cgroup_root: &str) -> BTreeSet<String> {
        self.cgroups.pods(cgroup_root)
    }

    async fn group_usage(&self, group: &str) -> GroupUsage {
        self.cgroups.usage(group)
    }

    async fn cgroup_statistics(&self, group: &str, ids: Vec<String>) -> BTreeMap<String, CgroupStatistics> {
        let all = self.cgroups;
        let group = group.to_owned();
        blocking(move || Ok(all.statistics(&group, ids)))
            .await
            .unwrap_or_default()
    }

    async fn remove_pod_cgroup(&self, cgroups: &PodCgroups) -> io::Result<()> {
        let all = self.cgroups;
        let group = cgroups.pod.clone();
        blocking(move || all.remove(&group)).await
    }

    async fn dial_pod(&self, network: &PodNetwork, port: u16) -> io::Result<BoxedIo> {
        pod_dialer::dial(network, port).await
    }

    async fn dial(&self, address: &str) -> io::Result<BoxedIo> {
        self.env.net.connect(address).await
    }
}

/// Whether AppArmor is usable. Like containerd, this also requires `apparmor_parser`.
fn has_app_armor() -> bool {
    let enabled = fs::read_to_string("/sys/module/apparmor/parameters/enabled");
    enabled.is_ok_and(|enabled| enabled.starts_with('Y'))
        && std::env::var_os("container").is_none()
        && ["/sys/kernel/security/apparmor", "/sbin/apparmor_parser"]
            .iter()
            .all(|path| Path::new(path).exists())
}

fn meminfo(field: &str) -> i64 {
    let text = fs::read_to_string("/proc/meminfo").unwrap_or_default();
    let line = text
        .lines()
        .find_map(|l| l.strip_prefix(field)?.strip_prefix(':'));
    let kib: i64 = line
        .and_then(|l| l.split_whitespace().next()?.parse().ok())
        .unwrap_or(0);
    kib << 10
}

/// Returns the machine's busy CPU time. The first line of `/proc/stat` has ticks of 10 ms for user, nice,
/// system, idle, iowait, irq, softirq and steal.
fn cpu_nanoseconds() -> u64 {
    const TICK: u64 = 10_000_000;
    let text = fs::read_to_string("/proc/stat").unwrap_or_default();
    let line = text.lines().next().unwrap_or_default();
    let ticks = line.split_whitespace().skip(1).enumerate();
    // Guest time is already included in user time.
    let busy = ticks.filter(|(field, _)| matches!(field, 0..=2 | 5..=7));
    busy.filter_map(|(_, ticks)| ticks.parse::<u64>().ok())
        .sum::<u64>()
        * TICK
}

/// Returns the paths of the CPUs' thermal event counters. They are masked in containers, because they are a
/// side channel that reveals the activity of other processes.
fn thermal_counters(cpus: &Path) -> Vec<String> {
    let entries = fs::read_dir(cpus).into_iter().flatten().flatten();
    let paths = entries.map(|cpu| cpu.path().join("thermal_throttle"));
    paths
        .filter(|path| path.exists())
        .map(|path| path.to_string_lossy().into_owned())
        .collect()
}

fn cpus() -> u32 {
    let count = std::thread::available_parallelism().ok();
    count.and_then(|n| u32::try_from(n.get()).ok()).unwrap_or(1)
}

/// Returns the maximum number of threads: the lower of `pid_max` and `threads-max`.
fn max_processes() -> i64 {
    let files = ["/proc/sys/kernel/pid_max", "/proc/sys/kernel/threads-max"].into_iter();
    let limits = files.filter_map(|path| fs::read_to_string(path).ok()?.trim().parse().ok());
    limits.min().unwrap_or(0)
}

#[cfg(test)]
mod tests {
    #[test]
    fn thermal_counters_are_found_for_the_cpus_that_have_them() {
        let cpus = tempfile::tempdir().expect("a directory");
        let counters = cpus.path().join("cpu1/thermal_throttle");
        std::fs::create_dir_all(&counters).expect("a directory");
        std::fs::create_dir(cpus.path().join("cpu0")).expect("a directory");
        assert_eq!(super::thermal_counters(cpus.path()), [counters.to_string_lossy()]);
    }
}
