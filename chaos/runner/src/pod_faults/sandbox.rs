//! Finds the processes of pods in containerd's state directory. That also works while a node's runtime hangs.

use crate::cluster::Host;
use rustix::process::Signal;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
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
    /// Returns the sandboxes that run on a node.
    pub fn list(node: &Host) -> Vec<Self> {
        let bundles = node
            .runtime
            .as_ref()
            .and_then(|state| std::fs::read_dir(state.join(BUNDLES)).ok());
        bundles
            .into_iter()
            .flatten()
            .filter_map(|bundle| Self::from_bundle(&bundle.ok()?.path()))
            .collect()
    }

    fn from_bundle(bundle: &Path) -> Option<Self> {
        #[derive(Deserialize)]
        struct Specification {
            annotations: BTreeMap<String, String>,
        }
        let pause = Identity::of(
            std::fs::read_to_string(bundle.join("init.pid"))
                .ok()?
                .trim()
                .parse()
                .ok()?,
        )?;
        // A killed node leaves its files, and their pids may belong to others by now.
        // A shim has the id of its sandbox as an argument, which also tells a sandbox from a container.
        let shim = pause.parent()?;
        let id = bundle.file_name()?.as_encoded_bytes();
        let arguments = std::fs::read(format!("/proc/{}/cmdline", shim.pid)).ok()?;
        arguments
            .split(|byte| *byte == 0)
            .find(|argument| *argument == id)?;
        let Specification { annotations } =
            serde_json::from_slice(&std::fs::read(bundle.join("config.json")).ok()?).ok()?;
        // containerd 1.6 has no annotation for the UID.
        let logs = annotations.get("io.kubernetes.cri.sandbox-log-directory")?;
        let [namespace, name, uid] = Vec::from_iter(logs.rsplit('/').next()?.split('_'))[..] else {
            return None;
        };
        Some(Self {
            name: format!("{namespace}/{name}"),
            uid: uid.to_owned(),
            pause,
            shim,
        })
    }

    pub fn exists(&self) -> bool {
        self.pause.is_alive()
    }

    /// The processes of the pod's containers.
    pub fn processes(&self) -> Vec<Identity> {
        Self::processes_of(&[self]).concat()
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
        matches!((inode(self.pause), inode(self.shim)), (Ok(own), Ok(of_node)) if own != of_node)
    }
}

fn network_of(process: Identity) -> PathBuf {
    format!("/proc/{}/ns/net", process.pid).into()
}
