//! Finds the processes of pods in containerd's state directory. That also works while a node's runtime hangs.

use crate::cluster::Host;
use anyhow::Context as _;
use rustix::io::Errno;
use rustix::process::Signal;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::{fs, io};
use trireme_host::process::{self, Identity};

const BUNDLES: &str = "io.containerd.runtime.v2.task/k8s.io";

/// The sandbox of a pod. Its shim is the parent of all its containers.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Sandbox {
    /// `NAMESPACE/NAME` of the pod.
    pub name: String,
    pub uid: String,
    pause: Identity,
    shim: Identity,
}

impl Sandbox {
    /// Returns the sandboxes that run on a node. Fails if that is unknown.
    pub fn list(node: &Host) -> anyhow::Result<Vec<Self>> {
        let Some(state) = &node.runtime else {
            return Ok(Vec::new());
        };
        Self::list_in(&state.join(BUNDLES))
            .with_context(|| format!("failed to list the pods of {}", node.name))
    }

    fn list_in(bundles: &Path) -> anyhow::Result<Vec<Self>> {
        let mut sandboxes = Vec::new();
        for bundle in unless_gone(fs::read_dir(bundles))?.into_iter().flatten() {
            let bundle = bundle?.path();
            let found = unless_gone(Self::from_bundle(&bundle));
            sandboxes.extend(
                found
                    .with_context(|| format!("failed to read {}", bundle.display()))?
                    .flatten(),
            );
        }
        Ok(sandboxes)
    }

    fn from_bundle(bundle: &Path) -> io::Result<Option<Self>> {
        #[derive(Deserialize)]
        struct Specification {
            annotations: BTreeMap<String, String>,
        }
        let pid = fs::read_to_string(bundle.join("init.pid"))?;
        let pause = Identity::from_pid(pid.trim().parse().map_err(io::Error::other)?);
        let Some((pause, shim)) = pause.zip(pause.and_then(Identity::parent)) else {
            return Ok(None);
        };
        // A killed node leaves its files, and their pids may belong to others by now.
        // A shim has the id of its sandbox as an argument, which also tells a sandbox from a container.
        let id = bundle.file_name().unwrap_or_default().as_encoded_bytes();
        let arguments = fs::read(format!("/proc/{}/cmdline", shim.pid))?;
        if !arguments.split(|byte| *byte == 0).any(|argument| argument == id) {
            return Ok(None);
        }
        let Specification { annotations } = serde_json::from_slice(&fs::read(bundle.join("config.json"))?)?;
        // containerd 1.6 has no annotation for the UID.
        let logs = annotations.get("io.kubernetes.cri.sandbox-log-directory");
        let pod = logs.and_then(|logs| logs.rsplit('/').next()).unwrap_or_default();
        let [namespace, name, uid] = Vec::from_iter(pod.split('_'))[..] else {
            // This sandbox belongs to no pod.
            return Ok(None);
        };
        Ok(Some(Self {
            name: format!("{namespace}/{name}"),
            uid: uid.to_owned(),
            pause,
            shim,
        }))
    }

    pub fn exists(&self) -> bool {
        self.pause.is_alive()
    }

    /// The processes of the pod's containers.
    pub fn processes(&self) -> Vec<Identity> {
        Self::processes_of(&[self]).concat()
    }

    /// The first process of each container, and those that the runtime has executed in one.
    pub(super) fn containers(&self) -> Vec<Identity> {
        let mut processes = self.processes();
        processes.retain(|process| process.parent() == Some(self.shim));
        processes
    }

    /// Like [`Self::processes`] for several pods, at one moment.
    pub fn processes_of(sandboxes: &[&Self]) -> Vec<Vec<Identity>> {
        let mut families =
            process::descendants(&Vec::from_iter(sandboxes.iter().map(|sandbox| sandbox.shim)));
        for (family, sandbox) in families.iter_mut().zip(sandboxes) {
            family.retain(|process| *process != sandbox.pause);
        }
        families
    }

    /// Signals the processes of the pod's containers.
    /// They are stopped first, so that none forks or sees another end.
    pub fn signal(&self, signal: Signal) {
        let mut stopped = BTreeSet::new();
        loop {
            let new = Vec::from_iter(
                self.processes()
                    .into_iter()
                    .filter(|process| stopped.insert(*process)),
            );
            if new.is_empty() || signal == Signal::CONT {
                break;
            }
            new.iter().for_each(|process| process.signal(Signal::STOP));
        }
        stopped.iter().for_each(|process| process.signal(signal));
    }

    /// The path of the pod's network namespace. It is `None` once the pod has ended, because its
    /// pid may be reused.
    pub(super) fn network(&self) -> Option<PathBuf> {
        self.exists().then(|| network_of(self.pause))
    }

    pub(super) fn has_own_network(&self) -> bool {
        let inode = |process| network_of(process).metadata().map(|namespace| namespace.ino());
        matches!((inode(self.pause), inode(self.shim)), (Ok(own), Ok(for_node)) if own != for_node)
    }
}

fn network_of(process: Identity) -> PathBuf {
    format!("/proc/{}/ns/net", process.pid).into()
}

/// Returns `None` if the file doesn't exist, or is in `/proc` and its process has ended.
fn unless_gone<T>(read: io::Result<T>) -> io::Result<Option<T>> {
    match read {
        Err(error) if matches!(Errno::from_io_error(&error), Some(Errno::NOENT | Errno::SRCH)) => Ok(None),
        read => read.map(Some),
    }
}

#[cfg(test)]
mod tests {
    use super::{Sandbox, fs};

    #[test]
    fn only_a_missing_file_means_that_there_is_no_pod() {
        let directory = tempfile::tempdir().unwrap();
        let bundles = directory.path().join("bundles");
        let pid = bundles.join("a/init.pid");
        assert_eq!(Sandbox::list_in(&bundles).unwrap(), []);
        fs::create_dir_all(&pid).unwrap();
        assert!(Sandbox::list_in(&bundles).is_err());
        fs::remove_dir(&pid).unwrap();
        assert_eq!(Sandbox::list_in(&bundles).unwrap(), []);
        fs::write(&pid, "damaged").unwrap();
        assert!(Sandbox::list_in(&bundles).is_err());
        assert!(Sandbox::list_in(&pid).is_err());
        fs::write(&pid, i32::MAX.to_string()).unwrap();
        assert_eq!(Sandbox::list_in(&bundles).unwrap(), []);
    }
}
