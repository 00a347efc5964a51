//! Gives a node a root directory of its own, which shows the host's files where the node has none.
//!
//! | path | what the node sees |
//! |---|---|
//! | the users' directories, the kernel's and the clusters' | the host's, writable |
//! | the system's programs and settings | the host's, read-only |
//! | `/var`, `/run` and whatever the host lacks | its own |
//! | other directories, such as `/opt` and `/mnt` | its own, with the host's entries in them, read-only |
//!
//! An overlay wouldn't do. It goes on showing a file that the host has replaced, and it needs root.
//!
//! The root is put together from outside, where a link that the node has made would lead to the host's files. So
//! no link in it is followed. Resolving links within the root wouldn't do, because the host's directories are
//! mounted there, and become read-only only at the end. Where the node can do without the host's entry, its link
//! stays. Otherwise the start fails, and names the link.

use anyhow::Context as _;
use rustix::fs::{StatVfsMountFlags, statvfs};
use rustix::mount::{
    MountFlags, MountPropagationFlags, UnmountFlags, mount, mount_bind_recursive, mount_change,
    mount_remount, unmount,
};
use sha2::{Digest as _, Sha256};
use std::fs::{self, File, Permissions};
use std::io;
use std::os::unix::fs::{PermissionsExt as _, symlink};
use std::path::{Path, PathBuf};

/// Where the node keeps the `hostPath` volumes that it creates in the users' directories.
pub const OWN_PATHS: &str = "/var/lib/trireme-paths";
/// Has a second copy of each link that [`Root::link`] has made, by which it tells them from the node's own.
const OUR_LINKS: &str = "/var/lib/trireme-links";
const SHARED: [&str; 8] = [
    "/dev",
    "/proc",
    "/sys",
    "/home",
    "/root",
    "/tmp",
    "/run/trireme",
    "/var/lib/trireme",
];
/// The prefixes of the top-level directories with the system's programs and settings.
const SYSTEM: [&str; 7] = ["bin", "boot", "etc", "lib", "nix", "sbin", "usr"];
/// The other entries of `/run` belong to the host's services, which a node must not take for its own.
const SHOWN_RUN_ENTRIES: [&str; 6] = ["udev", "user", "media", "current-system", "wrappers", "WSL"];
/// On SUSE, `/etc/ssl` has links to this directory.
const SUSE_CERTIFICATES: &str = "/var/lib/ca-certificates";
/// A directory with more entries is shown as a whole, because each entry would take a mount.
const MAX_ENTRIES: usize = 200;

/// Makes `root` the root directory of the calling thread's mount namespace, whose mounts must not be shared.
pub fn enter(root: &Path) -> anyhow::Result<()> {
    let root = &fs::canonicalize(root)?;
    let mut root = Root::prepare(root).context("failed to prepare the root directory")?;
    for entry in fs::read_dir("/")? {
        let path = entry?.path();
        root.add_top_level(&path)
            .with_context(|| format!("failed to show {}", path.display()))?;
    }
    let in_run = SHOWN_RUN_ENTRIES.map(|name| Path::new("/run").join(name));
    // The program and the user's directories may be anywhere.
    let program = std::env::current_exe()?;
    let maybe_in_var = [program, SUSE_CERTIFICATES.into()];
    for path in in_run
        .iter()
        .chain(maybe_in_var.iter().filter(|path| path.starts_with("/var")))
    {
        root.show_read_only(path)
            .with_context(|| format!("failed to show {}", path.display()))?;
    }
    let user_directories = ["HOME", "TMPDIR"]
        .into_iter()
        .filter_map(std::env::var_os)
        .map(PathBuf::from);
    let mut shared: Vec<_> = SHARED
        .map(PathBuf::from)
        .into_iter()
        .chain(user_directories)
        .flat_map(fs::canonicalize)
        .collect();
    shared.retain(|path| path != Path::new("/"));
    shared.sort();
    shared.dedup_by(|later, earlier| later.starts_with(earlier));
    root.protect()?;
    for path in shared {
        root.bind(&path)
            .with_context(|| format!("failed to share {}", path.display()))?;
    }
    for path in SHARED
        .map(Path::new)
        .into_iter()
        .filter(|path| path.is_symlink() && path.exists())
    {
        root.link(&fs::canonicalize(path)?, path)?;
    }
    root.pivot().context("failed to change the root directory")
}

/// Fails if `path` is inside of `root`, and it or one of its parents there is a link.
pub fn refuse_links(root: &Path, path: &Path) -> io::Result<()> {
    let inner = path
        .ancestors()
        .take_while(|above| *above != root && above.starts_with(root));
    // Only the outermost link is sure to be the node's own.
    match inner.filter(|above| above.is_symlink()).last() {
        Some(link) => Err(io::Error::other(format!(
            "{} is a link, which could lead to this machine's files; replace it with a directory",
            link.display()
        ))),
        None => Ok(()),
    }
}

struct Root<'a> {
    directory: &'a Path,
    read_only: Vec<PathBuf>,
}

impl<'a> Root<'a> {
    fn prepare(directory: &'a Path) -> io::Result<Self> {
        let root = Self {
            directory,
            read_only: Vec::new(),
        };
        root.create_directories()?;
        // It lies inside of a directory that it shows, which must not get a copy of all these mounts.
        mount_bind_recursive(directory, directory)?;
        mount_change(directory, MountPropagationFlags::UNBINDABLE)?;
        mount(
            "tmpfs",
            directory.join("run"),
            "tmpfs",
            MountFlags::empty(),
            c"mode=755",
        )?;
        fs::create_dir(directory.join("run/lock"))?;
        root.link(Path::new("/run"), Path::new("/var/run"))?;
        root.link(Path::new("/run/lock"), Path::new("/var/lock"))?;
        Ok(root)
    }

    fn create_directories(&self) -> io::Result<()> {
        for path in ["run", "var"] {
            refuse_links(self.directory, &self.directory.join(path))?;
        }
        for (path, mode) in [
            ("", 0o755),
            ("run", 0o755),
            ("var/log", 0o755),
            ("var/tmp", 0o1777),
        ] {
            let own = self.directory.join(path);
            if !own.is_symlink() {
                fs::create_dir_all(&own)?;
                fs::set_permissions(&own, Permissions::from_mode(mode))?;
            }
        }
        Ok(())
    }

    fn inside(&self, path: &Path) -> PathBuf {
        self.directory.join(path.strip_prefix("/").unwrap_or(path))
    }

    fn add_top_level(&mut self, path: &Path) -> io::Result<()> {
        let name = path.file_name().unwrap_or_default().to_string_lossy();
        if path.is_symlink() {
            return self.link(&path.read_link()?, path);
        }
        if matches!(&*name, "run" | "var") || SHARED.iter().any(|shared| path == Path::new(shared)) {
            return Ok(());
        }
        if SYSTEM.iter().any(|prefix| name.starts_with(prefix)) {
            self.read_only.push(self.bind(path)?);
            return Ok(());
        }
        if self.inside(path).is_symlink() {
            return Ok(());
        }
        // What the user can't list, or what isn't a directory, is shown as it is.
        let entries =
            fs::read_dir(path).map(|entries| entries.flatten().take(MAX_ENTRIES + 1).collect::<Vec<_>>());
        match entries {
            Ok(entries) if entries.len() <= MAX_ENTRIES => {
                fs::create_dir_all(self.inside(path))?;
                entries
                    .iter()
                    .try_for_each(|entry| self.show_read_only(&entry.path()))
            }
            _ => self.show_read_only(path),
        }
    }

    /// Shows an entry of the host, unless the node has data of its own there. An empty one is a former mount point.
    fn show_read_only(&mut self, path: &Path) -> io::Result<()> {
        let Ok(entry) = path.symlink_metadata() else {
            return Ok(());
        };
        let own = self.inside(path);
        if refuse_links(self.directory, own.parent().unwrap_or(self.directory)).is_err() {
            return Ok(());
        }
        let is_free = match own.symlink_metadata() {
            Err(_) => true,
            Ok(found) if found.file_type() != entry.file_type() && (found.is_dir() || entry.is_dir()) => {
                false
            }
            Ok(found) if found.is_dir() => fs::read_dir(&own)?.next().is_none(),
            Ok(found) if found.is_symlink() || entry.is_symlink() => found.is_symlink() && entry.is_symlink(),
            Ok(found) => found.len() == 0,
        };
        if is_free && entry.is_symlink() {
            self.link(&path.read_link()?, path)?;
        } else if is_free {
            self.read_only.push(self.bind(path)?);
        }
        Ok(())
    }

    /// Mounts the host's `path` at the same path of the node. Returns the mount point.
    fn bind(&self, path: &Path) -> io::Result<PathBuf> {
        let point = self.inside(path);
        refuse_links(self.directory, &point)?;
        if path.is_dir() {
            fs::create_dir_all(&point)?;
        } else if !point.exists() {
            fs::create_dir_all(point.parent().unwrap_or(self.directory))?;
            File::create(&point)?;
        }
        mount_bind_recursive(path, &point)?;
        Ok(point)
    }

    /// Makes the node's `path` a link to `target`, unless the node has a file or a link of its own there.
    fn link(&self, target: &Path, path: &Path) -> io::Result<()> {
        let own = self.inside(path);
        let parent = own.parent().unwrap_or(self.directory);
        refuse_links(self.directory, parent)?;
        fs::create_dir_all(parent)?;
        let records = self.inside(Path::new(OUR_LINKS));
        refuse_links(self.directory, &records)?;
        // The records are in one directory, because a path to one must not lead through another.
        let record = records.join(hex::encode(Sha256::digest(path.as_os_str().as_encoded_bytes())));
        if own.is_symlink() {
            let found = own.read_link()?;
            if found != target && !record.read_link().is_ok_and(|recorded| recorded == found) {
                return Ok(());
            }
            fs::remove_file(&own)?;
        } else if own.try_exists()? {
            return Ok(());
        }
        fs::create_dir_all(&records)?;
        disk::remove_file(&record)?;
        symlink(target, &record)?;
        symlink(target, &own)
    }

    fn protect(&self) -> anyhow::Result<()> {
        for point in disk::mounts::below(self.directory)? {
            if !self
                .read_only
                .iter()
                .any(|protected| point.starts_with(protected))
            {
                continue;
            }
            // Nobody can write to a mount that can't even be examined, such as another user's FUSE.
            let Ok(found) = statvfs(&point) else { continue };
            // In a user namespace, a mount must keep these flags.
            let kept = [
                (StatVfsMountFlags::NOSUID, MountFlags::NOSUID),
                (StatVfsMountFlags::NODEV, MountFlags::NODEV),
                (StatVfsMountFlags::NOEXEC, MountFlags::NOEXEC),
            ];
            let kept = kept
                .into_iter()
                .filter(|(stated, _)| found.f_flag.contains(*stated));
            let flags = kept.fold(MountFlags::BIND | MountFlags::RDONLY, |all, (_, flag)| all | flag);
            match mount_remount(&point, flags, "") {
                // Another mount hides this one.
                Ok(()) | Err(rustix::io::Errno::INVAL) => {}
                Err(error) => {
                    Err(error).with_context(|| format!("failed to make {} read-only", point.display()))?
                }
            }
        }
        Ok(())
    }

    /// The former root comes to lie on top of the new one, and is taken off (pivot_root(2)).
    fn pivot(self) -> io::Result<()> {
        mount_change(self.directory, MountPropagationFlags::PRIVATE)?;
        rustix::process::chdir(self.directory)?;
        rustix::process::pivot_root(".", ".")?;
        unmount(".", UnmountFlags::DETACH)?;
        Ok(rustix::process::chdir("/")?)
    }
}

#[cfg(test)]
mod tests {
    use super::Root;
    use std::fs::{self, Permissions};
    use std::os::unix::fs::{PermissionsExt as _, symlink};
    use std::path::Path;

    /// Runs `attempt` on a root in which `link` leads to a directory outside, which must stay as it is.
    fn with_link(link: &Path, attempt: impl FnOnce(&mut Root<'_>)) {
        let [directory, outside] = [(); 2].map(|()| tempfile::tempdir().unwrap());
        fs::set_permissions(&outside, Permissions::from_mode(0o700)).unwrap();
        let mut root = Root {
            directory: directory.path(),
            read_only: Vec::new(),
        };
        let own = root.inside(link);
        fs::create_dir_all(own.parent().unwrap()).unwrap();
        symlink(&outside, &own).unwrap();
        attempt(&mut root);
        assert_eq!(fs::read_dir(&outside).unwrap().count(), 0);
        assert_eq!(
            outside.path().metadata().unwrap().permissions().mode() & 0o7777,
            0o700
        );
        assert!(own.is_symlink());
    }

    #[track_caller]
    fn assert_refused<T: std::fmt::Debug>(result: std::io::Result<T>, link: &Path) {
        let error = result.unwrap_err().to_string();
        assert!(
            error.contains(&format!("{} is a link", link.display())),
            "{error}"
        );
    }

    #[test]
    fn the_basic_directories_are_not_created_through_links() {
        for link in ["/var", "/run"].map(Path::new) {
            with_link(link, |root| assert_refused(root.create_directories(), link));
        }
        with_link(Path::new("/var/tmp"), |root| root.create_directories().unwrap());
    }

    #[test]
    fn nothing_is_linked_or_mounted_through_a_link() {
        let host = tempfile::tempdir().unwrap();
        let host = host.path();
        let file = host.join("file");
        fs::write(&file, "").unwrap();
        with_link(host, |root| {
            assert_refused(root.link(Path::new("/run"), &host.join("link")), host);
            assert_refused(root.bind(&file), host);
            assert_refused(root.bind(host), host);
        });
    }

    #[test]
    fn our_link_follows_the_hosts_and_the_nodes_own_stays() {
        let directory = tempfile::tempdir().unwrap();
        let root = Root {
            directory: directory.path(),
            read_only: Vec::new(),
        };
        let path = Path::new("/opt/current");
        let own = root.inside(path);
        for target in ["v1", "v2"].map(Path::new) {
            root.link(target, path).unwrap();
            assert_eq!(own.read_link().unwrap(), target);
        }
        fs::remove_file(&own).unwrap();
        symlink("mine", &own).unwrap();
        root.link(Path::new("v3"), path).unwrap();
        assert_eq!(own.read_link().unwrap(), Path::new("mine"));
    }

    #[test]
    fn a_nodes_link_hides_the_entries_of_the_host() {
        let host = tempfile::tempdir().unwrap();
        let host = host.path();
        symlink("target", host.join("link")).unwrap();
        with_link(host, |root| {
            root.add_top_level(host).unwrap();
            root.show_read_only(&host.join("link")).unwrap();
        });
    }
}
