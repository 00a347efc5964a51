//! What earlier releases have left of pods:
//!
//! - logs in the agent's data directory, where the first release kept them: [`link_logs`];
//! - running containers that 0.2.0 or earlier has started, which can't be converted: [`pod_with_old_container`].
//!
//! Those releases kept all files of a pod in the agent's data directory. That needs no conversion: a pod goes on
//! using the `emptyDir` volumes that it has there, and both of its directories are cleared when it ends.

use nodeagent_server_runtime::context::Context;
use rustix::io::Errno;
use std::ffi::OsStr;
use std::path::{Path, PathBuf};
use std::{fs, io};

/// The end of the name that those releases gave the file for a container's termination message.
const TERMINATION_FILE: &str = ".termination";

fn logs_in_data(context: &Context) -> PathBuf {
    context.config.data_dir.join("logs/pods")
}

/// Links the logs in the agent's data directory into the node's log directory.
pub async fn link_logs(context: &Context) {
    let stored = logs_in_data(context);
    let dir = context.config.logs_dir.join("pods");
    if stored == dir {
        return;
    }
    for name in context.host.list_directory(&stored).await.unwrap_or_default() {
        if let Err(error) = context.host.link(&stored.join(&name), &dir.join(&name)).await {
            tracing::warn!(%error, name, "failed to link a pod's logs into the log directory");
        }
    }
}

/// Removes the logs that [`link_logs`] has linked for one pod.
pub(crate) async fn remove_logs(context: &Context, name: &OsStr) -> io::Result<()> {
    context.host.remove_tree(&logs_in_data(context).join(name)).await
}

/// Returns the UID of a pod with a running container that 0.2.0 or earlier has started. This blocks.
///
/// The file for its termination message tells such a container, with any runtime. The file outlasts a reboot, so
/// only its mount in some process counts.
pub fn pod_with_old_container(pods_dir: &Path) -> io::Result<Option<String>> {
    find_old_container(pods_dir, Path::new("/proc"))
}

fn find_old_container(pods_dir: &Path, processes: &Path) -> io::Result<Option<String>> {
    let mut suspects = Vec::new();
    for uid in names(pods_dir)? {
        if has_termination_file(&pods_dir.join(&uid).join("containers"))? {
            suspects.push(uid);
        }
    }
    if suspects.is_empty() {
        return Ok(None);
    }
    for process in names(processes)? {
        if process.parse::<u32>().is_err() {
            continue;
        }
        let mounts = mounts_of(&processes.join(process))?;
        // The fourth field is the path within the file system that the mount comes from.
        let sources = mounts.lines().filter_map(|line| line.split(' ').nth(3));
        for source in sources.filter(|source| source.ends_with(TERMINATION_FILE)) {
            let is_owner = |uid: &&String| source.contains(&format!("/{uid}/containers/"));
            if let Some(uid) = suspects.iter().find(is_owner) {
                return Ok(Some(uid.clone()));
            }
        }
    }
    Ok(None)
}

/// Returns the `mountinfo` of a process, which is empty if the process has ended.
fn mounts_of(process: &Path) -> io::Result<String> {
    let path = process.join("mountinfo");
    match fs::read(&path) {
        Ok(mounts) => Ok(String::from_utf8_lossy(&mounts).into_owned()),
        // A zombie has left its mount namespace, for which the kernel answers EINVAL.
        Err(error)
            if matches!(
                error.raw_os_error().map(Errno::from_raw_os_error),
                Some(Errno::NOENT | Errno::SRCH | Errno::INVAL)
            ) =>
        {
            Ok(String::new())
        }
        Err(error) => Err(io::Error::new(
            error.kind(),
            format!("failed to read {}: {error}", path.display()),
        )),
    }
}

fn has_termination_file(containers: &Path) -> io::Result<bool> {
    for container in names(containers)? {
        let files = names(&containers.join(container))?;
        if files.iter().any(|name| name.ends_with(TERMINATION_FILE)) {
            return Ok(true);
        }
    }
    Ok(false)
}

/// Lists a directory. One that is missing, or a stranger's file in its place, has no entries.
fn names(dir: &Path) -> io::Result<Vec<String>> {
    match fs::read_dir(dir) {
        Err(error)
            if matches!(
                error.kind(),
                io::ErrorKind::NotFound | io::ErrorKind::NotADirectory
            ) =>
        {
            Ok(Vec::new())
        }
        entries => entries?
            .map(|entry| Ok(entry?.file_name().to_string_lossy().into_owned()))
            .collect(),
    }
}

#[cfg(test)]
mod tests {
    use super::{find_old_container, fs};

    #[test]
    fn an_old_container_counts_only_while_it_runs() {
        let root = tempfile::tempdir().unwrap();
        let write = |path: &str, text: &str| {
            let path = root.path().join(path);
            fs::create_dir_all(path.parent().unwrap()).unwrap();
            fs::write(path, text).unwrap();
        };
        let mount = |source: &str| {
            format!("90 80 8:1 /data/pods/{source} /dev/termination-log rw - ext4 /dev/sda1 rw\n")
        };
        let found = || find_old_container(&root.path().join("pods"), &root.path().join("proc")).unwrap();
        assert_eq!(found(), None);

        write("pods/notes", "");
        write("pods/a/containers/c/0.termination", "");
        write("proc/uptime", "");
        // The pod's container has restarted after a reboot, and another node of this machine has an old one.
        write("proc/7/mountinfo", &mount("a/containers/c/00000001"));
        write("proc/8/mountinfo", &mount("b/containers/c/0.termination"));
        assert_eq!(found(), None);

        // This process has ended. The mounts of the next one can't be read, so it may be the container.
        write("proc/5/stat", "");
        assert_eq!(found(), None);
        write("proc/6/mountinfo/unreadable", "");
        assert!(find_old_container(&root.path().join("pods"), &root.path().join("proc")).is_err());
        disk::remove_tree(&root.path().join("proc/6")).unwrap();

        write("proc/9/mountinfo", &mount("a/containers/c/0.termination"));
        assert_eq!(found().as_deref(), Some("a"));
    }
}
