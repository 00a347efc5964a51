//! Clusters of the driver `simulated`: one background process with a control plane and simulated nodes.
//!
//! They need no privilege. Each user has their own, in `$XDG_STATE_HOME/trireme/simulated`.
//! Such a cluster hides one of another driver with the same name.
//!
//! The process listens on free ports of 127.0.0.1, and the API server keeps its port while that is free. A
//! larger `-n` restarts the process. Each restart, also for a snapshot, counts as one of every container.
//! Nodes may report more CPUs and memory than this machine has.

mod lifecycle;
mod settings;

pub use lifecycle::{delete, serve, stop, up};

use crate::profile::{self, Guard};
use crate::snapshot_store::SnapshotStore;
use anyhow::ensure;
use settings::Settings;
use std::net::{Ipv4Addr, SocketAddr};
use std::path::{Path, PathBuf};
use trireme_config::kubeconfig;
use trireme_config::pki::Pki;
use trireme_host::files;
use trireme_host::process::{Identity, Processes};

/// The name of the only process, for `status` and `logs`.
pub const PROCESS: &str = crate::profile::CONTROL_PLANE;
const STORE: &str = "store";
const PKI: &str = "pki";
const LOGS: &str = "logs";
const RUN: &str = "run";

pub struct Cluster {
    pub name: String,
    directory: PathBuf,
    settings: Settings,
}

impl Cluster {
    /// Returns `None` if the user has no such cluster.
    pub fn find(name: &str) -> anyhow::Result<Option<Self>> {
        exists(name).then(|| Self::open(name)).transpose()
    }

    pub fn open(name: &str) -> anyhow::Result<Self> {
        let directory = directory(name)?;
        Ok(Self {
            name: name.to_owned(),
            settings: Settings::read(&directory.join(settings::FILE))?,
            directory,
        })
    }

    /// Returns the user's clusters, sorted by name.
    pub fn all() -> anyhow::Result<Vec<Self>> {
        let paths = root().map_or(Ok(Vec::new()), |root| files::entries(&root))?;
        let names = paths.iter().filter_map(|path| path.file_name()?.to_str());
        names.filter(|name| exists(name)).map(Self::open).collect()
    }

    pub fn api_address(&self) -> SocketAddr {
        (Ipv4Addr::LOCALHOST, self.settings.port).into()
    }

    pub fn nodes(&self) -> Vec<String> {
        (1..=self.settings.nodes)
            .map(|number| format!("{}-{number}", self.name))
            .collect()
    }

    pub fn processes(&self) -> Processes {
        // The records outlive a reboot, after which another process may have the same id and start time.
        let boot = std::fs::read_to_string("/proc/sys/kernel/random/boot_id").unwrap_or_default();
        Processes::new(
            &self.directory.join(RUN).join(boot.trim()),
            &self.directory.join(LOGS),
        )
    }

    pub fn process(&self) -> Option<Identity> {
        self.processes().find(PROCESS)
    }

    /// Returns the administrator's access to the API.
    ///
    /// # Errors
    /// When the cluster is stopped, because another program may have its port then.
    pub fn entry(&self) -> anyhow::Result<kubeconfig::Access> {
        ensure!(
            self.process().is_some(),
            "cluster `{0}` is stopped; `trireme start -p {0}` starts it",
            self.name
        );
        kubeconfig::Access::as_admin(self.api_address().to_string(), &self.pki())
    }

    /// Makes the cluster the current context of the user's kubeconfig.
    pub fn write_kubeconfig(&self) -> anyhow::Result<()> {
        crate::context::write(&self.name, &self.api_address().to_string(), &self.pki())
    }

    pub(crate) fn pki(&self) -> Pki {
        Pki::new(&self.directory.join(PKI))
    }
}

/// Whether the user has a simulated cluster with this name.
pub fn exists(name: &str) -> bool {
    directory(name).is_ok_and(|directory| directory.join(settings::FILE).exists())
}

/// Fails if the cluster is simulated. Commands that need machines or containers call this.
pub fn refuse(name: &str) -> anyhow::Result<()> {
    ensure!(
        !exists(name),
        "cluster `{name}` is simulated: it has no machines, containers, images or network, and this command needs them. \
         `trireme up -p NAME` without --driver creates a cluster that has them"
    );
    Ok(())
}

/// Like [`profile::lock`].
pub fn lock(name: &str) -> anyhow::Result<Guard> {
    let root = root()?;
    let directory = directory(name)?;
    files::private_directory(&root)?;
    let guard = profile::lock_in(&root, name)?;
    snapshot_store(&directory).finish_restore()?;
    Ok(guard)
}

fn snapshot_store(directory: &Path) -> SnapshotStore {
    SnapshotStore {
        cluster: directory.to_owned(),
        description: settings::FILE,
        entries: &[STORE, PKI],
    }
}

fn directory(name: &str) -> anyhow::Result<PathBuf> {
    profile::check_name(name)?;
    Ok(root()?.join(name))
}

fn root() -> anyhow::Result<PathBuf> {
    Ok(trireme_launcher::user_state()?.join("simulated"))
}
