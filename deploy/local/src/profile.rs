//! The stored description of a local cluster: name, directories, addresses, machines.
//!
//! Invariants:
//! - State that must survive a reboot is under `/var/lib/trireme/<profile>`. State that must not is under
//!   `/run/trireme/<profile>`.
//! - Each profile has its own slot, a number that selects its subnet. Slots are assigned under a machine-wide lock.
//! - Only one command at a time changes a profile, and holds the [`Guard`] while it does.
//! - `profile.json` has a format version. A file with a newer version is rejected, and never rewritten.

mod layout;
pub mod regions;
mod simulators;
mod size;
mod state;

pub use layout::CONTROL_PLANE;
pub use size::Size;
pub(crate) use state::snapshots;

use crate::profile::regions::Regions;
use anyhow::{Context as _, bail, ensure};
use clap::ValueEnum;
use kuberules::names::is_dns1123_label;
use rustix::fs::{FlockOperation, flock};
use serde::{Deserialize, Serialize};
use std::fs::File;
use std::net::Ipv4Addr;
use std::path::{Path, PathBuf};
use trireme_config::flags::Cni;
use trireme_host::files;
use trireme_machines::cli::DEFAULT_PROFILE;

const STATE_ROOT: &str = "/var/lib/trireme";
const RUN_ROOT: &str = "/run/trireme";
/// The format version of profiles with a single-process control plane, as the first release wrote them.
const BESIDE_SWITCH: u32 = 1;
/// The format version of profiles with a topology, whose servers and store members have their own machines.
const FOUNDED: u32 = 2;
/// The format version of profiles with regions or store disks. It makes earlier releases reject such a profile, because
/// those releases would start the store members without their data.
const PLACED: u32 = 3;
/// The format version of profiles with simulated nodes. Earlier releases would leave their processes running.
const SIMULATING: u32 = 4;
/// The format version of profiles with API faults, volume disks or a size for their nodes. Earlier releases would drop
/// them.
const FORMAT: u32 = 5;
/// The maximum number of local clusters. Each takes one slot, which is a /24 subnet of 10.200.0.0/16.
const SLOTS: u8 = 255;
/// Nodes have the addresses .11 to .250 of the subnet, or only up to .240 if the store has dedicated machines. The API
/// endpoint has .1, and the host has .254.
pub const MAX_NODES: u8 = 240;
/// Servers have the addresses .2 to .10, and dedicated store machines .241 to .249.
const MAX_SERVERS: u8 = 9;
/// Simulators have the addresses .232 to .240, which nodes then can't have.
const MAX_SIMULATORS: u8 = 9;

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
    #[serde(default, skip_serializing_if = "Size::is_unlimited")]
    pub node_size: Size,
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
}

/// A network namespace with the processes of one machine.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Machine {
    pub name: String,
    /// The machine's number, starting at 1. It is unique among the existing machines of its role.
    pub number: u8,
    #[serde(default, skip_serializing_if = "Role::is_node")]
    pub role: Role,
}

/// What a machine is for.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Role {
    #[default]
    Node,
    Server,
    Store,
    Simulator,
}

impl Role {
    fn is_node(&self) -> bool {
        *self == Self::Node
    }

    pub fn is_control_plane(self) -> bool {
        matches!(self, Self::Server | Self::Store)
    }

    /// How many machines of this role a cluster may have.
    fn most(self) -> u8 {
        match self {
            Self::Node => MAX_NODES,
            Self::Server | Self::Store => MAX_SERVERS,
            Self::Simulator => MAX_SIMULATORS,
        }
    }

    /// The last address byte of a machine with this role is this value plus the machine's number.
    fn before_first_address(self) -> u8 {
        match self {
            Self::Server => 1,
            Self::Node => 10,
            Self::Store => 240,
            Self::Simulator => 231,
        }
    }

    fn name(self, profile: &str, number: u8) -> String {
        match self {
            Self::Node => format!("{profile}-{number}"),
            Self::Server => format!("{profile}-server-{number}"),
            Self::Store => format!("{profile}-store-{number}"),
            Self::Simulator => format!("{profile}-sim-{number}"),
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
            (BESIDE_SWITCH..=FORMAT).contains(&version),
            "the profile's format {version} is not known to this release (it knows {BESIDE_SWITCH} to {FORMAT}); \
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
        // Take the lowest free subnet number, so that the first cluster gets the addresses that the documentation
        // shows.
        let slot = (0..SLOTS)
            .find(|slot| !taken.contains(slot))
            .context("all 255 subnets are taken by other local clusters")?;
        let profile = Self {
            version: topology.map_or(BESIDE_SWITCH, |_| FOUNDED),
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
            node_size: Size::default(),
        };
        files::private_directory(&profile.directory())?;
        profile.save()?;
        Ok(profile)
    }

    /// Adds machines of a role until there are `count`; existing ones stay.
    pub fn grow(&mut self, role: Role, count: u8) -> anyhow::Result<()> {
        while self.of_role(role).len() < usize::from(count) {
            self.add(role)?;
        }
        Ok(())
    }

    /// Adds one machine and returns its name.
    ///
    /// # Errors
    /// When the cluster already has the maximum number of machines of this role.
    pub fn add(&mut self, role: Role) -> anyhow::Result<String> {
        let most = match role {
            // The last ten node addresses overlap those of the dedicated store machines.
            Role::Node if self.topology.is_some_and(Topology::has_external_store) => MAX_NODES - 10,
            _ => role.most(),
        };
        let number = (1..=most)
            .find(|number| !self.of_role(role).iter().any(|machine| machine.number == *number))
            .with_context(|| format!("a cluster can have at most {most} machines of this kind"))?;
        let name = role.name(&self.name, number);
        let address = self.address(role.before_first_address() + number);
        if let Some(other) = self.machines().find(|other| self.address_of(other) == address) {
            bail!("there is no room for {name}: {} has its address", other.name);
        }
        let machines = match role {
            Role::Node => &mut self.nodes,
            Role::Server => &mut self.servers,
            Role::Store => &mut self.stores,
            Role::Simulator => &mut self.simulators,
        };
        machines.push(Machine {
            name: name.clone(),
            number,
            role,
        });
        Ok(name)
    }

    fn of_role(&self, role: Role) -> &[Machine] {
        match role {
            Role::Node => &self.nodes,
            Role::Server => &self.servers,
            Role::Store => &self.stores,
            Role::Simulator => &self.simulators,
        }
    }

    /// Iterates over the machines with namespaces of their own: servers, then store machines, nodes and simulators.
    pub fn machines(&self) -> impl Iterator<Item = &Machine> {
        [&self.servers, &self.stores, &self.nodes, &self.simulators]
            .into_iter()
            .flatten()
    }

    pub fn save(&self) -> anyhow::Result<()> {
        let mut stored = self.clone();
        if self.regions.is_some() || self.store_disk_mib.is_some() {
            stored.version = PLACED;
        }
        if !self.simulators.is_empty() || self.large_pod_range {
            stored.version = SIMULATING;
        }
        if self.api_faults || self.volume_disk_mib.is_some() || !self.node_size.is_unlimited() {
            stored.version = FORMAT;
        }
        Ok(state::file(&self.name).save(&stored)?)
    }

    /// Returns advice for a user who asked for settings that this existing cluster doesn't have.
    pub fn ways_out(&self) -> String {
        ways_out(&self.name)
    }

    /// Finds a node or a server by name. The profile's prefix may be omitted, as in `2`.
    pub fn node(&self, name: &str) -> anyhow::Result<&Machine> {
        let found = self.machine(name).filter(|machine| machine.has_runtime());
        found.with_context(|| {
            let known: Vec<&str> = self.with_runtime().map(|node| node.name.as_str()).collect();
            format!("the cluster has no node `{name}`; nodes: {}", known.join(", "))
        })
    }

    /// Finds a machine like [`Self::machine`]. The error lists the machines.
    pub fn known_machine(&self, name: &str) -> anyhow::Result<&Machine> {
        self.machine(name).with_context(|| {
            let known: Vec<&str> = self.machines().map(|machine| machine.name.as_str()).collect();
            format!(
                "the cluster has no machine `{name}`; machines: {}",
                known.join(", ")
            )
        })
    }

    /// Finds a machine by name. The profile's prefix may be omitted, as in `server-1`.
    ///
    /// Without a topology, minikube's `m02` is node 2. With one, minikube would count the servers too.
    pub fn machine(&self, name: &str) -> Option<&Machine> {
        let prefixes =
            [&*format!("{}-m", self.name), "minikube-m", "m"].map(|prefix| name.strip_prefix(prefix));
        let number = prefixes
            .into_iter()
            .flatten()
            .find_map(|number| number.parse::<u8>().ok());
        if let Some(number) = number.filter(|_| self.topology.is_none()) {
            return self.nodes.iter().find(|node| node.number == number);
        }
        let full = format!("{}-{name}", self.name);
        self.machines()
            .find(|machine| machine.name == name || machine.name == full)
    }

    pub fn region_of(&self, machine: &Machine) -> Option<&str> {
        self.regions.as_ref()?.of(machine)
    }

    /// Whether the machine runs a store member.
    pub fn has_member(&self, machine: &Machine) -> bool {
        match machine.role {
            Role::Store => true,
            Role::Server => !self.topology.is_some_and(Topology::has_external_store),
            Role::Node | Role::Simulator => false,
        }
    }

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
        let mut of_servers = self
            .servers
            .iter()
            .map(|server| self.directory_of(server).join("root/etc/trireme"));
        of_servers
            .find(|directory| directory.join("admin.key").exists())
            .unwrap_or(beside_switch)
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

    /// Iterates over the machines that have a container runtime: the servers, which are nodes too, and the worker
    /// nodes.
    pub fn with_runtime(&self) -> impl Iterator<Item = &Machine> {
        self.machines().filter(|machine| machine.has_runtime())
    }

    /// The IP address of the API endpoint: the single-process control plane, or the load balancer in front of the
    /// servers.
    pub fn control_address(&self) -> Ipv4Addr {
        self.address(1)
    }

    /// The host's address in the cluster's subnet.
    pub fn host_address(&self) -> Ipv4Addr {
        self.address(254)
    }

    pub fn address_of(&self, node: &Machine) -> Ipv4Addr {
        self.address(node.role.before_first_address() + node.number)
    }

    /// Returns the Service and pod CIDR flags for servers and nodes. They are empty if the defaults apply.
    pub fn network_flags(&self) -> Vec<String> {
        let pods = self.pod_range().v4.to_string();
        let both = format!("{pods},fd00:244::/48");
        let flags: &[&str] = match (self.dual_stack, self.large_pod_range) {
            (true, _) => &[
                "--service-cidr",
                "10.96.0.0/16,fd00:96::/112",
                "--pod-cidr",
                &both,
            ],
            (false, true) => &["--pod-cidr", pods.as_str()],
            (false, false) => &[],
        };
        flags.iter().map(|flag| (*flag).to_owned()).collect()
    }

    /// Returns the `--cni` flag, or nothing for the default pod network. A single-process control plane doesn't need
    /// this flag.
    pub fn cni_flags(&self) -> Vec<String> {
        if self.cni.is_default() {
            return Vec::new();
        }
        vec!["--cni".to_owned(), self.cni.name()]
    }

    /// Returns the IPv6 counterpart of an address in the cluster's subnet, with its prefix length.
    pub fn counterpart(&self, address: Ipv4Addr) -> String {
        let [.., last] = address.octets();
        format!("fd00:200:{:x}::{last:x}/64", self.slot)
    }

    pub fn subnet(&self) -> String {
        format!("{}/24", self.address(0))
    }

    /// `host:port` of the API server.
    pub fn api_address(&self) -> String {
        format!("{}:6443", self.control_address())
    }

    /// Name of the network namespace of the control plane and the switch.
    pub fn lan_namespace(&self) -> String {
        lan_namespace(&self.name)
    }

    pub fn namespace_of(&self, node: &Machine) -> String {
        if node.is_beside_switch() {
            return self.lan_namespace();
        }
        format!("trireme-{}", node.name)
    }

    /// Name of the kubeconfig context, cluster and user.
    pub fn context(&self) -> String {
        context(&self.name)
    }

    fn address(&self, last: u8) -> Ipv4Addr {
        Ipv4Addr::new(10, 200, self.slot, last)
    }
}

/// The exclusive lock on a profile. Dropping it releases the lock.
pub struct Guard(#[expect(dead_code, reason = "holds the lock while open")] File);

/// Locks the profile, and waits if another command holds the lock. Completes an interrupted restore of a snapshot.
///
/// # Errors
/// When the name is invalid, or the lock file can't be created or locked.
pub fn lock(name: &str) -> anyhow::Result<Guard> {
    check_name(name)?;
    files::private_directory(Path::new(RUN_ROOT))?;
    let guard = lock_in(Path::new(RUN_ROOT), name)?;
    snapshots(name).finish_restore()?;
    Ok(guard)
}

/// Takes the lock of a profile, whose file is in `directory`.
pub(crate) fn lock_in(directory: &Path, name: &str) -> anyhow::Result<Guard> {
    lock_file(
        &directory.join(format!("{name}.lock")),
        &format!("changing profile `{name}`"),
    )
}

fn lock_file(path: &Path, purpose: &str) -> anyhow::Result<Guard> {
    let file = File::create(path).with_context(|| format!("failed to open {}", path.display()))?;
    if flock(&file, FlockOperation::NonBlockingLockExclusive).is_err() {
        eprintln!("waiting for another trireme command: {purpose}");
        flock(&file, FlockOperation::LockExclusive)
            .with_context(|| format!("failed to lock {}", path.display()))?;
    }
    Ok(Guard(file))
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
pub(crate) fn of_context(context: &str) -> Option<&str> {
    match context.strip_prefix(DEFAULT_PROFILE)? {
        "" => Some(DEFAULT_PROFILE),
        rest => rest.strip_prefix('-'),
    }
}

/// Name of the network namespace of a profile's switch.
pub fn lan_namespace(name: &str) -> String {
    format!("trireme-{name}-lan")
}

/// Returns the directory for the clusters that are the user's own: `$XDG_STATE_HOME/trireme`.
pub fn user_state() -> anyhow::Result<PathBuf> {
    let absolute = |name| Some(PathBuf::from(std::env::var_os(name)?)).filter(|path| path.is_absolute());
    let home = absolute("XDG_STATE_HOME").or_else(|| Some(absolute("HOME")?.join(".local/state")));
    let home = home.context("neither XDG_STATE_HOME nor HOME is an absolute path")?;
    let state = home.join("trireme");
    // With `sudo --preserve-env`, root has the user's variables, but means its own clusters.
    let is_foreign =
        rustix::fs::stat(&state).is_ok_and(|found| found.st_uid != rustix::process::geteuid().as_raw());
    ensure!(!is_foreign, "{} belongs to another user", state.display());
    Ok(state)
}

/// Whether the current user lacks permission to read the profile's files.
pub fn is_hidden(name: &str) -> bool {
    let found = directory(name).join("profile.json").try_exists();
    found.is_err_and(|error| error.kind() == std::io::ErrorKind::PermissionDenied)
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

fn directory(name: &str) -> PathBuf {
    Path::new(STATE_ROOT).join(name)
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
    use super::{BESIDE_SWITCH, Cni, Profile, Role, Size, Topology, check_name};

    fn profile() -> Profile {
        Profile {
            version: BESIDE_SWITCH,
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
    fn the_first_releases_profiles_are_read_and_written_as_they_were() {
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
