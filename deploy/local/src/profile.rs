//! The stored description of a local cluster: name, directories, addresses, machines.
//!
//! Invariants:
//! - State that must survive a reboot is under `/var/lib/trireme/<profile>`. State that must not is under
//!   `/run/trireme/<profile>`.
//! - Each profile has its own slot, a number that selects its subnet.
//!   Slots are assigned under a machine-wide lock.
//! - Only one command at a time changes a profile, and holds the [`Guard`] while it does.
//! - `profile.json` has a format version. A file with a newer version is rejected, and never rewritten.

mod directories;
mod layout;
mod locks;
mod machines;
mod network;
pub mod regions;
mod simulators;
mod size;
mod state;

pub use directories::is_hidden;
pub use layout::CONTROL_PLANE;
pub(crate) use locks::lock_in;
pub use locks::{Guard, lock, lock_existing, lock_if_present};
pub use machines::{MAX_NODES, Machine, Role};
pub use network::lan_namespace;
pub use size::Size;
pub(crate) use state::snapshots;

use crate::profile::regions::Regions;
use anyhow::{Context as _, bail, ensure};
use clap::ValueEnum;
use directories::STATE_ROOT;
use kuberules::names::is_dns1123_label;
use locks::lock_file;
use serde::{Deserialize, Serialize};
use std::path::Path;
use trireme_config::flags::Cni;
use trireme_host::files;
use trireme_machines::cli::DEFAULT_PROFILE;
use trireme_machines::topology::StoreKind;

/// The current format. Each of the formats from 1 on has only added fields, so they are all read alike.
const FORMAT: u32 = 6;
/// The format of 0.4.0, which a profile keeps unless its nodes have their own files. That release can then
/// still run the clusters that it has created, and refuses those whose nodes it would start without their files.
const FORMAT_WITH_SHARED_FILES: u32 = 5;
/// The maximum number of local clusters. Each takes one slot, which is a /24 subnet of 10.200.0.0/16.
const SLOTS: u8 = 255;

/// The configuration of a local cluster, as stored in `profile.json`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Profile {
    version: u32,
    pub name: String,
    /// Third byte of the subnet 10.200.SLOT.0/24.
    pub slot: u8,
    /// The topology of the control plane. `None` means a single process in the switch's network namespace.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub topology: Option<Topology>,
    /// Machines of the control plane.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub servers: Vec<Machine>,
    /// Machines that only run a store member.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub stores: Vec<Machine>,
    /// Machines that only run pods.
    pub nodes: Vec<Machine>,
    /// The registry mirrors, each as `REGISTRY=URL`.
    #[serde(default)]
    pub registry_mirrors: Vec<String>,
    /// The further runtime handlers, each as `NAME[=PROGRAM]`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub runtime_handlers: Vec<String>,
    /// Pods and Services have IPv6 addresses as well.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub dual_stack: bool,
    /// The CNI plugin that provides the pod network.
    #[serde(default, skip_serializing_if = "Cni::is_default")]
    pub cni: Cni,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub regions: Option<Regions>,
    /// The size of each store member's dedicated disk. With `None`, the members use the host's disk.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub store_disk_mib: Option<u32>,
    /// The size of each node's disk for persistent volumes. With `None`, they are on the host's disk.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub volume_disk_mib: Option<u32>,
    /// Machines that each run the simulated nodes of one zone.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub simulators: Vec<Machine>,
    /// The number of simulated nodes in all zones.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub simulated_nodes: Option<u16>,
    /// The cluster was created with simulated nodes, and so with room for thousands in its pod range.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    large_pod_range: bool,
    /// The API servers let administrators inject faults.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub api_faults: bool,
    /// The machines were set up with upstream's timings for lost nodes.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub upstream_timings: bool,
    #[serde(default, skip_serializing_if = "Size::is_unlimited")]
    pub node_size: Size,
    /// The cluster was restored from a backup, whose PVs may name the directories of another local cluster.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_copy: bool,
    /// Whether each node has a root directory of its own. In a profile without this field, nodes have the host's.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub has_own_files: bool,
}

/// How API servers and store members are distributed over machines.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ValueEnum)]
#[serde(rename_all = "kebab-case")]
pub enum Topology {
    /// One machine with everything
    AllInOne,
    /// One server with the store, and nodes
    Single,
    /// One server, the store on a machine of its own, and nodes
    SingleExternal,
    /// Several servers, each with a member of the store, and nodes
    HaStacked,
    /// Several servers, as many members of the store on machines of their own, and nodes
    HaExternal,
}

impl Topology {
    pub fn is_highly_available(self) -> bool {
        matches!(self, Self::HaStacked | Self::HaExternal)
    }

    pub fn has_external_store(self) -> bool {
        matches!(self, Self::SingleExternal | Self::HaExternal)
    }

    /// Returns the topology after the store has moved to `to`.
    pub fn with_store(self, to: StoreKind) -> Self {
        match (to, self) {
            (StoreKind::Stacked, Self::SingleExternal) => Self::Single,
            (StoreKind::Stacked, Self::HaExternal) => Self::HaStacked,
            (StoreKind::External, Self::AllInOne | Self::Single) => Self::SingleExternal,
            (StoreKind::External, Self::HaStacked) => Self::HaExternal,
            _ => self,
        }
    }
}

impl Profile {
    /// Loads the profile with this name. Returns `None` if it doesn't exist.
    ///
    /// # Errors
    /// When its file can't be read or was written by a newer release.
    pub fn load(name: &str) -> anyhow::Result<Option<Self>> {
        check_name(name)?;
        let file = state::file::<serde_json::Value>(name);
        let value = match file.load() {
            Err(disk::CheckpointError::Read { path, error }) => return Err(unreadable(error, &path)),
            loaded => loaded?,
        };
        let profile = value.map(|value| Self::parse(&value.to_string())).transpose();
        profile.with_context(|| format!("failed to read {}", file.path().display()))
    }

    /// Reads a copy of `profile.json`.
    pub(crate) fn read(path: &Path) -> anyhow::Result<Self> {
        let value = disk::Checkpoint::<serde_json::Value>::new(path, "restore it").load()?;
        Self::parse(
            &value
                .with_context(|| format!("{} is missing", path.display()))?
                .to_string(),
        )
    }

    pub(crate) fn parse(text: &str) -> anyhow::Result<Self> {
        #[derive(Deserialize)]
        struct Version {
            version: u32,
        }
        // Parse the version first, because a newer format may have a different structure.
        let Version { version } = serde_json::from_str(text)?;
        ensure!(
            (1..=FORMAT).contains(&version),
            "the profile's format {version} is not known to this release (it knows 1 to {FORMAT}); \
             use the release that wrote it"
        );
        Ok(serde_json::from_str(text)?)
    }

    /// Creates a profile with a free slot and no machines.
    ///
    /// # Errors
    /// When all slots are taken or the state directory can't be written.
    pub fn create(name: &str, topology: Option<Topology>) -> anyhow::Result<Self> {
        check_name(name)?;
        state::refuse_orphaned_data(name)?;
        files::private_directory(Path::new(STATE_ROOT))?;
        let _slots = lock_file(&Path::new(STATE_ROOT).join("slots.lock"), "assigning a subnet")?;
        let taken: Vec<u8> = list()?.iter().map(|profile| profile.slot).collect();
        // Take the lowest free subnet number, so that the first cluster gets the addresses that the
        // documentation shows.
        let slot = (0..SLOTS)
            .find(|slot| !taken.contains(slot))
            .context("all 255 subnets are taken by other local clusters")?;
        let profile = Self {
            version: FORMAT,
            name: name.to_owned(),
            slot,
            topology,
            servers: Vec::new(),
            stores: Vec::new(),
            nodes: Vec::new(),
            registry_mirrors: Vec::new(),
            runtime_handlers: Vec::new(),
            dual_stack: false,
            cni: Cni::default(),
            regions: None,
            store_disk_mib: None,
            volume_disk_mib: None,
            simulators: Vec::new(),
            simulated_nodes: None,
            large_pod_range: false,
            api_faults: false,
            upstream_timings: false,
            is_copy: false,
            has_own_files: true,
            node_size: Size::default(),
        };
        files::private_directory(&profile.directory())?;
        profile.save()?;
        Ok(profile)
    }

    pub fn save(&self) -> anyhow::Result<()> {
        let version = if self.has_own_files {
            FORMAT
        } else {
            FORMAT_WITH_SHARED_FILES
        };
        let stored = Self {
            version,
            ..self.clone()
        };
        Ok(state::file(&self.name).save(&stored)?)
    }

    /// Returns advice for a user who asked for settings that this existing cluster doesn't have.
    pub fn ways_out(&self) -> String {
        ways_out(&self.name)
    }

    /// Name of the kubeconfig context, cluster and user.
    pub fn context(&self) -> String {
        context(&self.name)
    }
}

/// Returns all profiles on this machine, sorted by name.
pub fn list() -> anyhow::Result<Vec<Profile>> {
    let entries = match std::fs::read_dir(STATE_ROOT) {
        Ok(entries) => entries,
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => return Ok(Vec::new()),
        Err(error) => return Err(unreadable(error, Path::new(STATE_ROOT))),
    };
    let mut names = Vec::new();
    for entry in entries {
        let name = entry?.file_name().to_string_lossy().into_owned();
        if check_name(&name).is_ok() {
            names.push(name);
        }
    }
    names.sort();
    let mut profiles = Vec::new();
    for name in names {
        profiles.extend(Profile::load(&name)?);
    }
    Ok(profiles)
}

/// Name of the kubeconfig context of a profile.
pub fn context(name: &str) -> String {
    if name == DEFAULT_PROFILE {
        DEFAULT_PROFILE.to_owned()
    } else {
        format!("{DEFAULT_PROFILE}-{name}")
    }
}

/// The inverse of [`context`].
pub(crate) fn name_in_context(context: &str) -> Option<&str> {
    match context.strip_prefix(DEFAULT_PROFILE)? {
        "" => Some(DEFAULT_PROFILE),
        rest => rest.strip_prefix('-'),
    }
}

/// Like [`Profile::ways_out`], for a cluster of any driver.
pub(crate) fn ways_out(name: &str) -> String {
    format!("`trireme delete -p {name}` removes it, `-p NAME` creates another one")
}

/// Returns advice for a user who named a cluster that doesn't exist.
pub fn how_to_create(name: &str) -> String {
    let option = match name {
        DEFAULT_PROFILE => String::new(),
        name => format!(" -p {name}"),
    };
    format!("`trireme up{option}` creates it, `trireme profile list` lists those that exist")
}

fn unreadable(error: std::io::Error, path: &Path) -> anyhow::Error {
    let reading = format!("reading {}", path.display());
    match error.kind() {
        std::io::ErrorKind::PermissionDenied => {
            anyhow::anyhow!("only root has access to local clusters; use sudo").context(reading)
        }
        _ => anyhow::Error::new(error).context(reading),
    }
}

/// Validates a profile name, which becomes part of host names, directory names and namespace names.
pub(crate) fn check_name(name: &str) -> anyhow::Result<()> {
    if name.len() > 40 || !is_dns1123_label(name) {
        bail!("invalid profile `{name}`: use 1 to 40 of a-z, 0-9 and `-`, and don't start or end with `-`");
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::{Cni, FORMAT, Profile, Role, Size, Topology, check_name};

    fn profile() -> Profile {
        Profile {
            version: FORMAT,
            name: "blue".to_owned(),
            slot: 7,
            topology: None,
            servers: Vec::new(),
            stores: Vec::new(),
            nodes: Vec::new(),
            registry_mirrors: Vec::new(),
            runtime_handlers: Vec::new(),
            dual_stack: false,
            cni: Cni::default(),
            regions: None,
            store_disk_mib: None,
            volume_disk_mib: None,
            simulators: Vec::new(),
            simulated_nodes: None,
            large_pod_range: false,
            api_faults: false,
            upstream_timings: false,
            is_copy: false,
            has_own_files: true,
            node_size: Size::default(),
        }
    }

    #[test]
    fn a_removed_nodes_number_is_the_next_one_given() {
        let mut profile = profile();
        profile.grow(Role::Node, 3).expect("room");
        profile.nodes.retain(|node| node.number != 2);
        assert_eq!(profile.add(Role::Node).expect("room"), "blue-2");
        assert_eq!(profile.node("2").expect("there").name, "blue-2");
        assert!(profile.node("4").is_err());
        assert_eq!(profile.nodes.len(), 3);
    }

    #[test]
    fn addresses_come_from_the_slot() {
        let mut profile = profile();
        for role in [Role::Server, Role::Store, Role::Node] {
            profile.grow(role, 3).expect("room");
        }
        let address = |name: &str| {
            let machine = profile.machine(name).expect("a machine");
            profile.address_of(machine).to_string()
        };
        assert_eq!(profile.api_address(), "10.200.7.1:6443");
        assert_eq!(address("blue-3"), "10.200.7.13");
        assert_eq!(address("server-1"), "10.200.7.2");
        assert_eq!(address("store-3"), "10.200.7.243");
        assert_eq!(profile.subnet(), "10.200.7.0/24");
    }

    #[test]
    fn no_two_machines_share_an_address() {
        let mut profile = profile();
        profile.topology = Some(Topology::HaExternal);
        for role in [Role::Server, Role::Store, Role::Node, Role::Simulator] {
            while profile.add(role).is_ok() {}
        }
        let mut addresses: Vec<_> = profile.machines().map(|m| profile.address_of(m)).collect();
        addresses.extend([profile.control_address(), profile.host_address()]);
        let all = addresses.len();
        addresses.sort_unstable();
        addresses.dedup();
        assert_eq!((addresses.len(), all), (250, 250));
    }

    #[test]
    fn a_profile_of_format_1_loses_and_gains_no_field() {
        let text = r#"{"version":1,"name":"trireme","slot":0,"nodes":[{"name":"trireme-1","number":1}],"registry_mirrors":[]}"#;
        let profile = Profile::parse(text).expect("known");
        assert_eq!(serde_json::to_string(&profile).expect("text"), text);
    }

    #[test]
    fn a_newer_format_is_refused() {
        let error = Profile::parse(r#"{"version": 99, "shape": "unknown"}"#).expect_err("a newer format");
        assert!(error.to_string().contains("format 99"), "{error}");
    }

    #[test]
    fn names_that_would_leave_their_directory_are_refused() {
        for name in ["", "..", "a/b", "A", "-a", "a-", "a.b"] {
            assert!(check_name(name).is_err(), "{name}");
        }
        assert!(check_name("blue-2").is_ok());
    }
}
