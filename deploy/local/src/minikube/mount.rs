//! `trireme node mount SOURCE:TARGET`: shows a directory of this machine at another path on all nodes,
//! while it runs.
//!
//! - The bind mounts exist only in the nodes' mount namespaces, and don't propagate to this machine. So
//!   `trireme delete` never sees the directory's files, and the mounts end with the nodes.
//! - A node's agent removes files in its own directories. The target can't be in one of those.

use super::Mount;
use crate::cluster::Cluster;
use crate::machine::{self, Stat, View};
use crate::profile::Profile;
use anyhow::{Context as _, bail, ensure};
use nodeagent_server::private_directory;
use rustix::fs::{FlockOperation, flock};
use rustix::mount::{MountPropagationFlags, mount_change};
use sha2::{Digest as _, Sha256};
use std::collections::BTreeMap;
use std::fs::File;
use std::os::unix::ffi::OsStrExt as _;
use std::path::{Component, Path, PathBuf};
use std::process::Stdio;
use std::time::Duration;
use tokio::signal::unix::{SignalKind, signal};
use trireme_host::output::explain;

/// How often the command looks for new nodes, and for the end of the cluster.
const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// Directories in which nothing may be mounted, besides those of [`machine::DIRECTORIES`].
const RESERVED: [&str; 5] = ["/dev", "/proc", "/run", "/sys", "/var/lib/trireme"];
/// Directories that a node can't work without.
const NEEDED: [&str; 6] = ["/bin", "/etc", "/lib", "/sbin", "/tmp", "/usr/local/bin"];

/// # Errors
/// When the source isn't a directory, or the target can't be used.
pub async fn mount(options: &Mount) -> anyhow::Result<()> {
    let (source, target) = split(&options.directories)?;
    let source = source
        .canonicalize()
        .with_context(|| format!("failed to open {}", source.display()))?;
    let directory = View::Host.stat(&source)?.filter(|found| found.is_directory());
    let directory = directory.with_context(|| {
        format!(
            "{} isn't a directory; `trireme node cp` copies a file",
            source.display()
        )
    })?;
    crate::cluster::require_root(&options.selected.profile)?;
    let cluster = Cluster::open_started(&options.selected.profile)?;
    let profile = &cluster.profile;
    ensure!(
        !source.starts_with(resolved(&profile.directory()))
            && !source.starts_with(resolved(&profile.run_directory())),
        "{} belongs to the cluster, and is deleted with it",
        source.display()
    );
    let target = resolved(target);
    check_target(&target, cluster.program())?;
    let _only_one = lock(profile, &target)?;

    let mut interrupt = signal(SignalKind::interrupt())?;
    let mut terminate = signal(SignalKind::terminate())?;
    let mut hangup = signal(SignalKind::hangup())?;
    let mut mounts = Mounts::prepare(source, directory, target)?;
    mounts.spread(&cluster)?;
    println!(
        "{} is {} on all nodes; Ctrl-C ends this",
        mounts.source.display(),
        mounts.target.display()
    );
    loop {
        tokio::select! {
            _ = interrupt.recv() => break,
            _ = terminate.recv() => break,
            _ = hangup.recv() => break,
            () = tokio::time::sleep(POLL_INTERVAL) => {}
        }
        match Cluster::open(&profile.name) {
            Ok(cluster) if cluster.ensure_started().is_ok() => {
                if let Err(error) = mounts.spread(&cluster) {
                    eprintln!("{}", explain(&error));
                }
            }
            _ => {
                println!("cluster `{}` has stopped", profile.name);
                break;
            }
        }
    }
    Ok(())
}

fn split(text: &str) -> anyhow::Result<(&Path, &Path)> {
    let parts = text.rsplit_once(':').filter(|(source, _)| !source.is_empty());
    let (source, target) = parts.context("expected SOURCE:TARGET, such as ./data:/data")?;
    let target = Path::new(target);
    ensure!(
        target.is_absolute() && !target.components().any(|part| part == Component::ParentDir),
        "the target must be an absolute path without `..`"
    );
    Ok((Path::new(source), target))
}

/// Follows the links in the part of `path` that exists.
fn resolved(path: &Path) -> PathBuf {
    let through = |existing: &Path| {
        let mut resolved = existing.canonicalize().ok()?;
        resolved.extend(path.strip_prefix(existing).ok()?);
        Some(resolved)
    };
    path.ancestors()
        .find_map(through)
        .unwrap_or_else(|| path.to_owned())
}

fn check_target(target: &Path, program: &Path) -> anyhow::Result<()> {
    let reserved = RESERVED.iter().chain(machine::DIRECTORIES);
    for path in reserved.map(|path| resolved(Path::new(path))) {
        if target.starts_with(&path) || path.starts_with(target) {
            bail!(
                "nodes need {} for themselves; choose another target",
                path.display()
            );
        }
    }
    for path in NEEDED.iter().map(Path::new).chain([program]).map(resolved) {
        ensure!(
            !path.starts_with(target),
            "that would hide {} from the nodes; choose another target",
            path.display()
        );
    }
    Ok(())
}

/// Keeps a second command from using the same target in this cluster.
fn lock(profile: &Profile, target: &Path) -> anyhow::Result<File> {
    let name = hex::encode(Sha256::digest(target.as_os_str().as_bytes()));
    let file = File::create(profile.run_directory().join(format!("mount-{name}.lock")))?;
    if flock(&file, FlockOperation::NonBlockingLockExclusive).is_err() {
        bail!("another `trireme node mount` uses {}", target.display());
    }
    Ok(file)
}

/// The mounts of one directory. Dropping this undoes them.
struct Mounts {
    source: PathBuf,
    /// The source, by which a node's mount of it is recognised.
    directory: Stat,
    target: PathBuf,
    /// The directories that were created on this machine as the mount point, innermost first.
    created: Vec<PathBuf>,
    /// The mount point, with a shared lock. Removing it would end another cluster's mount on it.
    point: File,
    nodes: BTreeMap<String, View>,
}

impl Mounts {
    fn prepare(source: PathBuf, directory: Stat, target: PathBuf) -> anyhow::Result<Self> {
        let created = target
            .ancestors()
            .take_while(|path| !path.exists())
            .map(Path::to_owned)
            .collect();
        std::fs::create_dir_all(&target)
            .with_context(|| format!("failed to create the directory {}", target.display()))?;
        let point = File::open(&target)?;
        flock(&point, FlockOperation::LockShared)?;
        Ok(Self {
            source,
            directory,
            target,
            created,
            point,
            nodes: BTreeMap::new(),
        })
    }

    /// Mounts the directory on the running nodes that haven't been tried yet.
    fn spread(&mut self, cluster: &Cluster) -> anyhow::Result<()> {
        self.nodes.retain(|_, view| view.exists());
        for node in cluster.profile.with_runtime() {
            if self.nodes.contains_key(&node.name) || cluster.processes.find(&node.name).is_none() {
                continue;
            }
            let view = View::new(&cluster.profile, node)?;
            self.nodes.insert(node.name.clone(), view.clone());
            self.bind(&view)
                .with_context(|| format!("failed to mount on node {}", node.name))?;
        }
        Ok(())
    }

    fn bind(&self, node: &View) -> anyhow::Result<()> {
        // A command that was killed has left its mount. This one takes it over. A node's read-only view of the
        // source itself is covered.
        if self.source != self.target && self.is_mounted(node)? {
            return Ok(());
        }
        let View::Node(namespace) = node else {
            bail!("only nodes take mounts");
        };
        // A node shows some of this machine's directories through mounts, which a further one may cover.
        let shows_host = node.stat(&self.target)? == View::Host.stat(&self.target)?;
        let source = private_directory::tree(&self.source)?;
        private_directory::within(namespace, || {
            ensure!(
                shows_host || !disk::mounts::below(&self.target)?.contains(&self.target),
                "something else is mounted at {}; `trireme stop` ends all mounts",
                self.target.display()
            );
            private_directory::attach(&source, &self.target)?;
            // What pods mount in it must not reach this machine.
            let following = MountPropagationFlags::DOWNSTREAM | MountPropagationFlags::REC;
            Ok(mount_change(&self.target, following)?)
        })
    }

    fn is_mounted(&self, node: &View) -> anyhow::Result<bool> {
        Ok(node.stat(&self.target)? == Some(self.directory))
    }

    fn unbind(&self, node: &View) -> anyhow::Result<()> {
        // Nothing was mounted if this machine has mounted the source at the target too.
        let comes_from_host = self.source != self.target && self.is_mounted(&View::Host)?;
        if node.exists() && self.is_mounted(node)? && !comes_from_host {
            node.script(
                "umount --lazy \"$0\"",
                &[self.target.as_os_str()],
                Stdio::null(),
                Stdio::null(),
            )?;
        }
        Ok(())
    }
}

impl Drop for Mounts {
    fn drop(&mut self) {
        for (name, node) in &self.nodes {
            if let Err(error) = self.unbind(node) {
                eprintln!("failed to unmount on node {name}: {}", explain(&error));
            }
        }
        if flock(&self.point, FlockOperation::NonBlockingLockExclusive).is_ok() {
            // A directory in which somebody has put a file stays.
            let _stays = self.created.iter().try_for_each(std::fs::remove_dir);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::{check_target, resolved, split};
    use std::path::Path;

    #[test]
    fn the_target_follows_the_last_colon() {
        assert_eq!(
            split("a:b:/data").expect("good"),
            (Path::new("a:b"), Path::new("/data"))
        );
        for bad in ["/data", ":/data", "a:", "a:data", "a:/data/../etc"] {
            assert!(split(bad).is_err(), "{bad}");
        }
    }

    #[test]
    fn what_a_node_needs_or_removes_is_no_target() {
        let check = |target| check_target(&resolved(Path::new(target)), Path::new("/srv/bin/trireme"));
        for bad in [
            "/",
            "/var",
            "/usr",
            "/etc",
            "/srv",
            "/run/a",
            "/var/lib/kubelet/pods/a",
            "/var/lib/trireme/a/b",
        ] {
            assert!(check(bad).is_err(), "{bad}");
        }
        for good in ["/data", "/tmp/a", "/etc/ssl/certs", "/srv/www"] {
            check(good).expect(good);
        }
    }
}
