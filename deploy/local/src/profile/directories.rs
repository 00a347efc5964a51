//! Where a local cluster and its machines keep their files.

use super::{Machine, Profile};
use std::path::{Path, PathBuf};
use trireme_host::files;

pub(super) const STATE_ROOT: &str = "/var/lib/trireme";
pub(super) const RUN_ROOT: &str = "/run/trireme";

impl Profile {
    /// The directory for persistent state.
    pub fn directory(&self) -> PathBuf {
        directory(&self.name)
    }

    /// The directory for state that a reboot may remove: sockets and process records.
    pub fn run_directory(&self) -> PathBuf {
        Path::new(RUN_ROOT).join(&self.name)
    }

    /// The directory with the administrator's keys and the CA certificate.
    pub fn pki(&self) -> PathBuf {
        let beside_switch = self.directory().join("pki");
        let mut on_servers = self.servers.iter().map(|server| self.config_directory(server));
        on_servers
            .find(|directory| directory.join("admin.key").exists())
            .unwrap_or(beside_switch)
    }

    /// The directory that a machine sees as `/etc/trireme`.
    pub fn config_directory(&self, machine: &Machine) -> PathBuf {
        self.directory_of(machine).join("root/etc/trireme")
    }

    pub fn logs(&self) -> PathBuf {
        self.directory().join("logs")
    }

    pub fn store(&self) -> PathBuf {
        self.directory().join("store")
    }

    /// The directory for a machine's persistent state: images, pods and certificates.
    pub fn directory_of(&self, node: &Machine) -> PathBuf {
        self.directory().join("nodes").join(&node.name)
    }

    /// The directory for a machine's sockets and runtime state.
    pub fn run_directory_of(&self, node: &Machine) -> PathBuf {
        self.run_directory().join("nodes").join(&node.name)
    }

    /// Where a machine's agent keeps its data.
    pub fn agent_data(&self, machine: &Machine) -> PathBuf {
        let directory = self.directory_of(machine);
        match self.topology {
            None => directory,
            Some(_) => directory.join("root/var/lib/trireme-agent"),
        }
    }

    /// Returns the directories in which other clusters without a topology keep their persistent volumes. Their
    /// PVs name these paths. No profile is read, so a damaged one counts too.
    pub fn volumes_of_others(&self) -> anyhow::Result<Vec<PathBuf>> {
        let mut found = Vec::new();
        for cluster in files::entries(Path::new(STATE_ROOT))? {
            let nodes = cluster.join("nodes");
            if cluster != self.directory() && nodes.is_dir() {
                let volumes = files::entries(&nodes)?
                    .into_iter()
                    .map(|node| node.join("volumes"));
                found.extend(volumes.filter(|directory| directory.is_dir()));
            }
        }
        Ok(found)
    }
}

/// Whether the current user lacks permission to read the profile's files.
pub fn is_hidden(name: &str) -> bool {
    let found = directory(name).join("profile.json").try_exists();
    found.is_err_and(|error| error.kind() == std::io::ErrorKind::PermissionDenied)
}

pub(super) fn directory(name: &str) -> PathBuf {
    Path::new(STATE_ROOT).join(name)
}
