//! Dedicated disks for store members and for the volumes of pods.
//! They can be filled, slowed down, frozen and cut off without affecting the host.
//!
//! - A disk is an ext4 file system in a sparse file. It stays mounted until its machine is deleted.
//! - A filler file allocates the free blocks without writing to them, so it takes no space on the host.
//! - A cgroup limits the writes of a machine's own processes to its disk. Pods aren't affected.

use crate::cluster::Cluster;
use crate::machine::{own_root, refuse_links};
use crate::profile::{Machine, Profile};
use anyhow::{Context as _, ensure};
use disk::is_mount_point;
use rustix::fs::{FallocateFlags, fallocate, major, minor};
use rustix::io::Errno;
use std::fs::{self, File};
use std::io::ErrorKind;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::time::Duration;
use trireme_config::api;
use trireme_host::command::run;
use trireme_host::files;

/// Where the disk's subdirectory for store data is bind-mounted, relative to the machine's directory.
const DATA: &str = "root/var/lib/trireme-server";
/// The smallest block size of ext4.
const BLOCK_BYTES: u64 = 1024;

/// How long the kernel may take to release a loop device.
const RELEASE_TIMEOUT: Duration = Duration::from_secs(30);

/// A disk of one machine.
pub struct Disk<'a> {
    machine: &'a Machine,
    /// Where the whole disk is mounted. Its other files have this name with a suffix.
    top: PathBuf,
    /// Where the machine keeps the data.
    data: PathBuf,
    /// The machine's own root directory, in which it may have put links on the way to `data`.
    root: Option<PathBuf>,
    mebibytes: u32,
}

impl<'a> Disk<'a> {
    /// Returns the disk of the machine's store member, or `None` if it uses the host's disk.
    pub fn for_store(profile: &Profile, machine: &'a Machine) -> Option<Self> {
        let directory = profile.directory_of(machine);
        Some(Self {
            machine,
            top: directory.join("disk"),
            data: directory.join(DATA),
            root: own_root(profile, machine),
            mebibytes: profile.store_disk_mib.filter(|_| profile.has_member(machine))?,
        })
    }

    /// Returns all disks of the machine: that of its store member, and that of its volumes.
    pub fn all_of(profile: &Profile, machine: &'a Machine) -> Vec<Self> {
        let size = profile.volume_disk_mib.filter(|_| machine.has_runtime());
        let volume_disk = size.map(|mebibytes| Self {
            machine,
            top: profile.directory_of(machine).join("volume-disk"),
            data: profile.agent_data(machine).join("volumes"),
            root: own_root(profile, machine),
            mebibytes,
        });
        Self::for_store(profile, machine)
            .into_iter()
            .chain(volume_disk)
            .collect()
    }

    /// Whether the disk has no data, so that its faults hit nobody.
    pub fn is_unused(&self) -> bool {
        fs::read_dir(&self.data).is_ok_and(|mut entries| entries.next().is_none())
    }

    /// Creates and mounts the disk, skipping the steps that are already done.
    ///
    /// # Errors
    /// When the system has no loop devices or no `mkfs.ext4`.
    pub fn mount(&self) -> anyhow::Result<()> {
        let image = self.image();
        let top = self.top.clone();
        let data = self.data.clone();
        if let Some(root) = &self.root {
            refuse_links(root, &data)?;
        }
        files::private_directory(&top)?;
        files::private_directory(&data)?;
        if !image.try_exists()? && !image.is_symlink() {
            let blank = image.with_extension("new");
            files::create_secret(&blank)?.set_len(u64::from(self.mebibytes) << 20)?;
            // `-m 0` reserves no blocks for root. The store runs as root and could use them.
            run("mkfs.ext4", &["-q", "-m", "0", &blank.to_string_lossy()])
                .context("failed to create a disk; the package e2fsprogs has mkfs.ext4")?;
            disk::rename(&blank, &image)?;
        }
        if !is_mount_point(&top)? {
            run(
                "mount",
                &["-o", "loop", &image.to_string_lossy(), &top.to_string_lossy()],
            )?;
            files::remove(&self.frozen())?;
            // Remove the file that fills the disk, if any.
            // A reboot then ends a full-disk fault, like all other faults.
            self.clear()?;
        }
        if !is_mount_point(&data)? {
            // Bind-mount a subdirectory, so that the store doesn't see the filler file or `lost+found`.
            let inner = top.join("data");
            files::private_directory(&inner)?;
            run(
                "mount",
                &["--bind", &inner.to_string_lossy(), &data.to_string_lossy()],
            )?;
        }
        Ok(())
    }

    /// Allocates all free space on the disk.
    ///
    /// # Errors
    /// Fails if the disk isn't mounted, or on any I/O error other than running out of space.
    pub fn fill(&self) -> anyhow::Result<()> {
        self.ensure_mounted()?;
        ensure!(!self.is_frozen(), "failed to fill the disk, because it hangs");
        let filler = File::options().create(true).append(true).open(self.filler())?;
        let mut piece = u64::from(self.mebibytes) << 20;
        while piece >= BLOCK_BYTES {
            match fallocate(&filler, FallocateFlags::empty(), filler.metadata()?.len(), piece) {
                Ok(()) => {}
                Err(Errno::NOSPC) => piece /= 2,
                Err(error) => return Err(error).context("failed to fill the disk"),
            }
        }
        Ok(())
    }

    /// Makes all writes wait until [`Disk::thaw`]. Until then, a process that writes can't even be killed.
    ///
    /// # Errors
    /// When the disk isn't mounted.
    pub fn freeze(&self) -> anyhow::Result<()> {
        self.ensure_mounted()?;
        // The mark comes first, so that no frozen disk is ever without it.
        files::write(&self.frozen(), b"", files::PUBLIC)?;
        syscalls::ext4::freeze(&File::open(&self.top)?).context("failed to freeze the disk")
    }

    pub fn thaw(&self) -> anyhow::Result<()> {
        if self.is_frozen() {
            syscalls::ext4::thaw(&File::open(&self.top)?).context("failed to thaw the disk")?;
            files::remove(&self.frozen())?;
        }
        Ok(())
    }

    pub fn is_frozen(&self) -> bool {
        self.frozen().exists() && is_mount_point(&self.top).unwrap_or(false)
    }

    /// Discards what wasn't synced. The disk is unusable until [`Disk::recover`].
    ///
    /// # Errors
    /// When the disk isn't mounted.
    pub fn lose_power(&self) -> anyhow::Result<()> {
        self.ensure_mounted()?;
        syscalls::ext4::shut_down(&File::open(&self.top)?).context("failed to shut the disk down")
    }

    /// Mounts the disk again after [`Disk::lose_power`], which replays its journal.
    /// Its machine's mount namespace must be gone. It can be repeated after an interruption.
    pub async fn recover(&self) -> anyhow::Result<()> {
        for point in [&self.data, &self.top] {
            if point
                .symlink_metadata()
                .is_err_and(|error| error.kind() == ErrorKind::NotFound)
            {
                continue;
            }
            disk::mounts::unmount_below(point)?;
            // The namespaces of other machines have copies of the mount.
            // Only removing its directory detaches those.
            fs::remove_dir(point).with_context(|| format!("failed to remove {}", point.display()))?;
        }
        // While the old loop device exists, `mount` would reuse it with its dead file system.
        let released = api::wait_for(RELEASE_TIMEOUT, || async {
            let devices = run("losetup", &["--associated", &self.image().to_string_lossy()])?;
            Ok(if devices.is_empty() { Ok(()) } else { Err(devices) })
        });
        released
            .await
            .context("the disk is still in use; run `trireme stop` and `trireme start`")?;
        self.mount()
    }

    /// Limits the write operations per second.
    ///
    /// # Errors
    /// When the disk isn't mounted, or the kernel can't throttle it.
    pub fn slow(&self, cluster: &Cluster, iops: u32) -> anyhow::Result<()> {
        self.ensure_mounted()?;
        let throttle = Throttle::find().context(Throttle::MISSING)?;
        let group = throttle.create(&control_group(self.machine))?;
        throttle.limit(&group, &self.device()?, Some(iops))?;
        for process in cluster.own_processes(&self.machine.name) {
            let moved = set(&group.join("cgroup.procs"), &process.pid.to_string());
            if process.is_alive() {
                moved?;
            }
        }
        Ok(())
    }

    /// Removes the limit that [`Disk::slow`] set.
    pub fn speed_up(&self) -> anyhow::Result<()> {
        match self.throttled() {
            Some((throttle, group)) => throttle.limit(&group, &self.device()?, None),
            None => Ok(()),
        }
    }

    /// Frees the space that [`Disk::fill`] allocated.
    pub fn clear(&self) -> anyhow::Result<()> {
        if self.is_full() {
            fs::remove_file(self.filler()).context("failed to remove the file that fills the disk")?;
        }
        Ok(())
    }

    pub fn is_full(&self) -> bool {
        self.filler().exists()
    }

    pub fn is_slow(&self) -> bool {
        self.throttled().is_some()
    }

    /// Returns the I/O controller and the machine's cgroup, if the disk is currently throttled.
    fn throttled(&self) -> Option<(Throttle, PathBuf)> {
        let throttle = Throttle::find()?;
        let group = throttle.root().join(control_group(self.machine));
        let limits = fs::read_to_string(group.join(throttle.file())).ok()?;
        (!limits.trim().is_empty() && is_mount_point(&self.top).unwrap_or(false)).then_some((throttle, group))
    }

    /// Checks that the disk is mounted. Otherwise a fault would hit the host's disk.
    fn ensure_mounted(&self) -> anyhow::Result<()> {
        ensure!(
            is_mount_point(&self.top)?,
            "the disk of {} isn't mounted",
            self.machine.name
        );
        Ok(())
    }

    /// Returns the disk's device number as `MAJOR:MINOR`.
    fn device(&self) -> anyhow::Result<String> {
        let device = fs::metadata(&self.top)?.dev();
        Ok(format!("{}:{}", major(device), minor(device)))
    }

    fn image(&self) -> PathBuf {
        self.top.with_extension("img")
    }

    fn frozen(&self) -> PathBuf {
        self.top.with_extension("frozen")
    }

    fn filler(&self) -> PathBuf {
        self.top.join("filler")
    }
}

/// Returns the name of the cgroup that throttles a machine's disk.
/// It can't collide with a machine's cgroup, because machine names contain no `_`.
pub fn control_group(machine: &Machine) -> String {
    format!("trireme-{}_disk", machine.name)
}

/// The kernel's block I/O controller: `blkio` in cgroup v1, `io` in cgroup v2.
#[derive(Clone, Copy)]
pub enum Throttle {
    V1,
    V2,
}

impl Throttle {
    pub const MISSING: &str = "this machine has no control group that limits block devices (`io` or `blkio`)";

    pub fn find() -> Option<Self> {
        let controllers = fs::read_to_string(Self::V2.root().join("cgroup.controllers")).unwrap_or_default();
        if controllers
            .split_whitespace()
            .any(|controller| controller == "io")
        {
            return Some(Self::V2);
        }
        Self::V1.root().join(Self::V1.file()).exists().then_some(Self::V1)
    }

    fn create(self, name: &str) -> anyhow::Result<PathBuf> {
        if let Self::V2 = self {
            set(&self.root().join("cgroup.subtree_control"), "+io")?;
        }
        let group = self.root().join(name);
        fs::create_dir_all(&group).with_context(|| format!("failed to create {}", group.display()))?;
        Ok(group)
    }

    fn limit(self, group: &Path, device: &str, iops: Option<u32>) -> anyhow::Result<()> {
        let rule = match (self, iops) {
            (Self::V1, iops) => format!("{device} {}", iops.unwrap_or(0)),
            (Self::V2, Some(iops)) => format!("{device} wiops={iops}"),
            (Self::V2, None) => format!("{device} wiops=max"),
        };
        set(&group.join(self.file()), &rule)
    }

    fn root(self) -> &'static Path {
        Path::new(match self {
            Self::V1 => "/sys/fs/cgroup/blkio",
            Self::V2 => "/sys/fs/cgroup",
        })
    }

    fn file(self) -> &'static str {
        match self {
            Self::V1 => "blkio.throttle.write_iops_device",
            Self::V2 => "io.max",
        }
    }
}

fn set(file: &Path, value: &str) -> anyhow::Result<()> {
    fs::write(file, value).with_context(|| format!("failed to write `{value}` to {}", file.display()))
}

#[cfg(test)]
mod tests {
    use super::Disk;
    use crate::cli::disk_size;
    use crate::profile::{Machine, Role};

    #[test]
    fn sizes_have_a_unit_and_bounds() {
        assert_eq!([disk_size("256Mi"), disk_size("2Gi")], [Ok(256), Ok(2048)]);
        for bad in ["", "2", "2G", "255Mi", "1025Gi", "4194305Gi", "-1Gi"] {
            assert!(disk_size(bad).is_err(), "{bad}");
        }
    }

    #[test]
    fn a_directory_on_the_hosts_disk_is_never_filled() {
        let directory = tempfile::tempdir().unwrap();
        let machine = Machine {
            name: "blue-store-1".to_owned(),
            number: 1,
            role: Role::Store,
        };
        let disk = Disk {
            root: None,
            machine: &machine,
            top: directory.path().join("disk"),
            data: directory.path().join("data"),
            // With size 0, nothing is allocated even if the mount check is broken.
            mebibytes: 0,
        };
        std::fs::create_dir(&disk.top).unwrap();
        assert!(disk.fill().unwrap_err().to_string().contains("isn't mounted"));
        assert!(!disk.is_full());
    }
}
