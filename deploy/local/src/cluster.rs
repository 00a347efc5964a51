//! The lifecycle of a local cluster: up, start, stop, delete, and adding and removing nodes.
//!
//! - Every command is idempotent and holds the profile's lock.
//! - Nothing is rolled back after a failure, so that the cause can be examined.
//!   Running the command again resumes the work.
//! - If a process exits while a command waits for it, the command fails and prints the process's
//!   last log lines.

mod command_line;
pub mod disk;
pub mod fault;
pub mod forwarder;
mod halt;
mod launch;
mod outage;
pub mod pause;
mod plain;
mod removal;
mod resolver;
mod simulators;
mod single_node;
mod snapshots;
mod store_move;

pub use crate::profile::CONTROL_PLANE;
pub use removal::remove_node;
pub use single_node::{start_node, stop_node};
pub(crate) use store_move::move_store;

pub(crate) use command_line::{UPSTREAM_NODE_TIMINGS, UPSTREAM_SERVER_TIMINGS};

use crate::cli::Up;
use crate::cli::minikube::Network;
use crate::cluster::command_line::Source;
use crate::cluster::disk::Disk;
use crate::cluster::launch::BALANCER;
use crate::cluster::outage::Outage;
use crate::profile::regions::{self, Regions};
use crate::profile::{self, Machine, Profile, Role, Topology};
use crate::{context, machine, migrations, network, preflight, simulated};
use anyhow::{Context as _, anyhow, bail, ensure};
use clap::ValueEnum as _;
use k8s_openapi::api::core::v1::Node;
use kube::ResourceExt as _;
use kuberules::built_in::Disabled;
use launch::Selection;
use std::net::Ipv4Addr;
use std::path::{Path, PathBuf};
use std::time::Duration;
use support::Env;
use trireme_config::flags::{Cni, runtime_handlers};
use trireme_config::pki::Pki;
use trireme_config::{api, kubeconfig};
use trireme_host::output::explain;
use trireme_host::process::{Identity, Processes};
use trireme_host::steps::Steps;
use trireme_host::{command, files, leftovers, sudo};
use trireme_machines::access::Access;
use trireme_machines::images;
use trireme_machines::setup::wait_for_serving_certificate;

/// The startup timeout. It allows for a first start on a slow, busy machine, and is as long as
/// that of `init` and `join`.
const START_TIMEOUT: Duration = Duration::from_mins(3);
/// The timeout for nodes with a CNI plugin, whose images may have to be pulled first.
const PLUGIN_TIMEOUT: Duration = Duration::from_mins(5);

/// A handle to a local cluster: its profile and its processes.
pub struct Cluster {
    pub profile: Profile,
    pub processes: Processes,
    /// The binary from which the cluster's processes are started.
    program: PathBuf,
    /// The backup that a new cluster is restored from.
    source: Option<Source>,
    /// Manifest of the network plugin to install.
    network_plugin: Option<PathBuf>,
    /// The built-in parts that a new cluster starts without.
    disabled: Disabled,
    env: Env,
}

impl Cluster {
    fn new(profile: Profile) -> Self {
        Self {
            processes: Processes::new(&profile.run_directory(), &profile.logs()),
            profile,
            // `current_exe` fails only if `/proc` isn't mounted, and local clusters can't work
            // without `/proc` anyway.
            program: std::env::current_exe().unwrap_or_else(|_| "trireme".into()),
            source: None,
            network_plugin: None,
            disabled: Disabled::default(),
            env: Env::production(),
        }
    }

    /// # Errors
    /// When there is no such profile.
    pub fn open(name: &str) -> anyhow::Result<Self> {
        simulated::refuse(name)?;
        let profile = Profile::load(name)?
            .with_context(|| format!("no cluster `{name}`: {}", profile::how_to_create(name)))?;
        Ok(Self::new(profile))
    }

    /// Opens a cluster, which must be started.
    pub fn open_started(name: &str) -> anyhow::Result<Self> {
        let cluster = Self::open(name)?;
        cluster.ensure_started()?;
        Ok(cluster)
    }

    /// Locks and opens a cluster, for a command that changes it.
    pub fn lock(name: &str) -> anyhow::Result<(profile::Guard, Self)> {
        require_root(name)?;
        let guard = profile::lock_existing(name)?;
        let cluster = Self::open(name)?;
        machine::refuse_outdated(&cluster.profile)?;
        Ok((guard, cluster))
    }

    /// Sets the binary from which the cluster's processes are started.
    pub fn with_program(self, program: PathBuf) -> Self {
        Self { program, ..self }
    }

    pub fn program(&self) -> &Path {
        &self.program
    }

    /// Checks that the cluster is started. Call this before connecting: while the cluster is stopped, packets
    /// for its addresses would leave by the host's default route.
    pub fn ensure_started(&self) -> anyhow::Result<()> {
        ensure!(
            network::exists(&self.profile),
            "cluster `{0}` is stopped; `trireme start -p {0}` starts it",
            self.profile.name
        );
        Ok(())
    }

    /// Adds the likely cause to `error` if no machine runs. A failed `up` can leave the network without
    /// machines, which passes [`Self::ensure_started`].
    pub fn note_if_down(&self, error: anyhow::Error) -> anyhow::Error {
        let mut machines = self.profile.machines();
        if machines.any(|machine| self.processes.find(&machine.name).is_some()) {
            return error;
        }
        let name = &self.profile.name;
        error.context(format!(
            "cluster `{name}` isn't running (`trireme start -p {name}` starts it)"
        ))
    }

    /// Checks that the cluster is neither stopped nor paused.
    /// Call this before sending API requests, which would get no response.
    pub fn ensure_serving(&self) -> anyhow::Result<()> {
        self.ensure_started()?;
        ensure!(
            !pause::is_paused(&self.profile),
            "cluster `{0}` is paused; `trireme profile unpause -p {0}` resumes it",
            self.profile.name
        );
        Ok(())
    }

    /// Returns an API client with the administrator's credentials.
    ///
    /// # Errors
    /// When the cluster is stopped or paused, or its keys can't be read.
    pub fn client(&self) -> anyhow::Result<kube::Client> {
        self.ensure_serving()?;
        api::as_admin(
            &self.env,
            &[self.profile.api_address()],
            &Pki::new(&self.profile.pki()),
        )
    }

    /// Returns access to the API and the store with the administrator's keys.
    ///
    /// # Errors
    /// When the cluster is stopped or paused, or its keys can't be read.
    pub fn access(&self) -> anyhow::Result<Access> {
        self.ensure_serving()?;
        let profile = &self.profile;
        Access::by_keys(&profile.pki(), profile.api_address(), profile.control_address())
    }

    /// Lists the Nodes of this cluster's own machines. A restored copy also has those of its original.
    pub(crate) async fn own_nodes(&self, access: &Access) -> anyhow::Result<Vec<Node>> {
        let mut nodes = access.real_nodes().await?;
        nodes.retain(|node| self.profile.with_runtime().any(|own| own.name == node.name_any()));
        Ok(nodes)
    }

    /// Name and address of every process of the cluster.
    pub fn components(&self) -> Vec<(String, Ipv4Addr)> {
        let profile = &self.profile;
        let balancer = profile
            .has_balancer()
            .then(|| (BALANCER.to_owned(), profile.control_address()));
        let machines = profile
            .all_machines()
            .map(|machine| (machine.name.clone(), profile.address_of(machine)));
        balancer.into_iter().chain(machines).collect()
    }

    /// Returns the processes in a component's namespace that run the same binary as the component.
    fn own_processes(&self, name: &str) -> Vec<Identity> {
        let program = |process: Identity| std::fs::read_link(format!("/proc/{}/exe", process.pid)).ok();
        let Some(own) = self.processes.find(name).and_then(program) else {
            return Vec::new();
        };
        let mut processes = fault::namespace_processes(&self.profile, name);
        processes.retain(|process| program(*process).as_ref() == Some(&own));
        processes
    }

    /// The socket of a node's container runtime.
    pub fn runtime_socket(&self, node: &Machine) -> PathBuf {
        self.profile.run_directory_of(node).join("containerd.sock")
    }

    /// Starts the components that aren't running, and waits until all are ready.
    ///
    /// # Errors
    /// When a component fails; the error includes its last log lines.
    pub async fn launch(&self) -> anyhow::Result<()> {
        context::refuse_server_file(&Pki::new(&self.profile.pki()))?;
        // A node under disk pressure is Ready, so nothing else would say why its pods stay pending.
        let nodes = self.profile.with_runtime();
        trireme_machines::doctor::warn_of_low_space(nodes.map(|node| self.profile.directory_of(node)));
        let steps = Steps::begin(&format!("cluster `{}`:", self.profile.name));
        self.launch_in(&steps, Selection::Select).await?;
        trireme_machines::proxy::advise(&crate::sandbox::api_address(&self.profile));
        Ok(())
    }

    /// Like [`Self::launch`], for a cluster that is started.
    /// Its steps aren't printed, because most have nothing to do. kubectl keeps its current context.
    async fn recover(&self) -> anyhow::Result<()> {
        let title = format!("waiting for cluster `{}` to be ready", self.profile.name);
        self.launch_in(&Steps::begin_quietly(&title), Selection::Keep)
            .await
    }

    async fn launch_in(&self, steps: &Steps, selection: Selection) -> anyhow::Result<()> {
        pause::resume(self);
        let outage = Outage::observe(self);
        self.launch_machines(steps, &outage, selection).await?;
        trireme_client::leaders::wait(&self.client()?, START_TIMEOUT).await?;
        if migrations::has_unrecorded_images(&self.profile)? {
            let access = self.access()?;
            let nodes = self.own_nodes(&access).await?;
            steps
                .step(
                    "recording the loaded images",
                    migrations::record_images(&self.profile, &access, &nodes),
                )
                .await?;
        }
        self.launch_simulators(steps).await?;
        outage.wait_for_pods(steps, &self.client()?).await;
        let ready = format!("cluster `{}` is ready", self.profile.name);
        steps.finish(&match selection {
            Selection::Select => format!(
                "{ready}; kubectl uses it as context `{}` of {}",
                self.profile.context(),
                kubeconfig::paths()?[0].display()
            ),
            Selection::Keep => ready,
        });
        if self.profile.with_runtime().any(|node| !self.has_network(node)) {
            println!(
                "its nodes run pods once a network plugin is installed: `kubectl apply -f MANIFEST`, or `trireme up --cni MANIFEST`"
            );
        }
        Ok(())
    }

    /// Starts the named machine's process again, for example after a fault killed it.
    /// Does nothing if it is running.
    pub fn start_again(&self, name: &str) -> anyhow::Result<()> {
        let machine = self.profile.all_machines().find(|machine| machine.name == name);
        let machine = machine.with_context(|| format!("the cluster has no machine `{name}`"))?;
        match machine.role {
            Role::Simulator => self.start_simulator(machine),
            Role::Node | Role::Server | Role::Store => self.start_machine(machine, None),
        }
    }

    async fn make_machines(&self) -> anyhow::Result<()> {
        network::make(&self.profile)?;
        resolver::start(&self.profile).await?;
        fault::restore_delays(self).await?;
        let mut disks = self
            .profile
            .machines()
            .flat_map(|machine| Disk::all_of(&self.profile, machine));
        disks.try_for_each(|disk| disk.mount())?;
        let mut machines = self.profile.machines();
        machines.try_for_each(|machine| machine::make(&self.profile, machine))
    }

    /// Makes the cluster the current context of the user's kubeconfig.
    pub fn write_kubeconfig(&self) -> anyhow::Result<()> {
        let profile = &self.profile;
        let address = crate::sandbox::api_address(profile);
        context::write(&profile.name, &address, &Pki::new(&profile.pki()))
    }

    /// Installs the CNI plugin, if one was given, and waits until all nodes are ready.
    /// A node without a pod network can't become ready, so it only has to register.
    async fn wait_for_nodes(
        &self,
        steps: &Steps,
        client: &kube::Client,
        outage: &Outage,
    ) -> anyhow::Result<()> {
        if let Some(manifest) = &self.network_plugin {
            steps
                .step("installing the network plugin", async { self.install(manifest) })
                .await?;
        }
        for node in self.profile.with_runtime() {
            let state = if self.has_network(node) {
                "be ready"
            } else {
                "join"
            };
            let what = format!("waiting for node {} to {state}", node.name);
            steps
                .step(&what, self.wait_for_node(steps, client, node, outage))
                .await?;
        }
        Ok(())
    }

    /// Whether the node has a pod network, or will have one soon.
    fn has_network(&self, node: &Machine) -> bool {
        self.profile.cni.is_built_in()
            || self.network_plugin.is_some()
            || machine::has_network_plugin(&self.profile, node)
    }

    fn install(&self, manifest: &Path) -> anyhow::Result<()> {
        let context = self.profile.context();
        let manifest = manifest.to_string_lossy();
        // Use server-side apply: the CRDs of some plugins are too large for the last-applied annotation.
        let apply = [
            "--context",
            &context,
            "apply",
            "--server-side",
            "--force-conflicts",
        ];
        command::run("kubectl", &[&apply[..], &["-f", &manifest]].concat()).map(drop)
    }

    async fn wait_for_node(
        &self,
        steps: &Steps,
        client: &kube::Client,
        node: &Machine,
        outage: &Outage,
    ) -> anyhow::Result<()> {
        let time_limit = match self.network_plugin {
            Some(_) => PLUGIN_TIMEOUT,
            None => START_TIMEOUT,
        };
        api::wait_for(time_limit, || async {
            self.must_run(&node.name)?;
            let found = api::ready_condition(client, &node.name).await;
            // Keep waiting if the API server is briefly unavailable.
            let found = found.unwrap_or_else(|error| Err(api::NotReady::Unknown(error)));
            let state = found.and_then(|ready| {
                if outage.is_outdated(node, &ready) {
                    Err(api::NotReady::Outdated)
                } else if self.has_network(node) {
                    api::is_true(ready)
                } else {
                    Ok(())
                }
            });
            if let Err(reason) = &state {
                trireme_machines::setup::tell_if_no_pod_starts(steps, &reason.to_string());
            }
            Ok(state)
        })
        .await
        .map_err(|error| self.failed_wait(&format!("node {}", node.name), &error, &[node]))?;
        let ca_file = self.profile.pki().join("ca.crt");
        wait_for_serving_certificate(&self.profile.agent_data(node), &ca_file).await;
        if outage.lacked_agent(node)
            && let Err(error) = self.supply_images(node).await
        {
            eprintln!(
                "warning: failed to send the loaded images to node {}: {}",
                node.name,
                explain(&error)
            );
        }
        Ok(())
    }

    /// Sends a node the images that were loaded without it. The servers would do so only some seconds later,
    /// and the user's next command may already need them.
    async fn supply_images(&self, machine: &Machine) -> anyhow::Result<()> {
        let access = self.access()?;
        let nodes = self.own_nodes(&access).await?;
        let node = nodes.iter().find(|node| node.name_any() == machine.name);
        images::catch_up(&access, node.context("its Node is gone")?, &nodes).await
    }

    fn must_run(&self, name: &str) -> anyhow::Result<()> {
        ensure!(
            self.processes.find(name).is_some(),
            "the process {name} has ended"
        );
        Ok(())
    }

    /// Returns the error of a wait for `what`, followed by the last log lines of `machines`.
    fn failed_wait(&self, what: &str, error: &anyhow::Error, machines: &[&Machine]) -> anyhow::Error {
        let logs = machines
            .iter()
            .map(|machine| self.processes.log_tail(&machine.name));
        anyhow!(
            "failed to wait for {what}: {}{}",
            explain(error),
            logs.into_iter().collect::<String>()
        )
    }

    fn forget_machine(&self, machine: &Machine) -> anyhow::Result<()> {
        self.power_off(machine)?;
        let directory = self.profile.directory_of(machine);
        ::disk::mounts::unmount_below(&directory)?;
        files::remove_tree(&directory)
    }

    /// Removes what a stopped machine would lose in a reboot of the host.
    fn power_off(&self, machine: &Machine) -> anyhow::Result<()> {
        network::remove_node(&self.profile, machine)?;
        let directory = self.profile.run_directory_of(machine);
        ::disk::mounts::unmount_below(&directory)?;
        files::remove_tree(&directory)?;
        leftovers::remove_cgroups(&format!("trireme-{}", machine.name));
        leftovers::remove_cgroups(&disk::control_group(machine));
        Ok(())
    }
}

/// Asks for root, unless that wouldn't help because the cluster has no machines.
pub fn require_root(name: &str) -> anyhow::Result<()> {
    simulated::refuse(name)?;
    sudo::require_root()
}

/// Creates the cluster if it doesn't exist, adds missing nodes, and starts the components that
/// aren't running.
///
/// # Errors
/// When a step fails. If a component failed, the error includes its last log lines.
pub async fn up(options: &Up) -> anyhow::Result<()> {
    preflight::check()?;
    for file in options.restore.iter().chain(&options.key_file) {
        let found = file.metadata();
        let found = found.with_context(|| format!("failed to read {}", file.display()))?;
        ensure!(!found.is_dir(), "{} is a directory", file.display());
    }
    let name = &options.selected.profile;
    let _guard = profile::lock(name)?;
    let known = Profile::load(name)?;
    let is_new = known.is_none();
    let profile = match known {
        Some(profile) => {
            machine::refuse_outdated(&profile)?;
            profile
        }
        None => {
            // Only the machines of a topology can be restored.
            let for_copy = options.restore.is_some().then_some(Topology::AllInOne);
            Profile::create(name, options.topology.or(for_copy))?
        }
    };
    let planned = plan(profile.clone(), options);
    if is_new && planned.is_err() {
        profile.forget()?;
    }
    let mut cluster = planned?;
    cluster.reconfigure_nodes("registry-mirror", &options.registry_mirrors)?;
    cluster.reconfigure_nodes("runtime-handler", &options.runtime_handlers)?;
    cluster.retire_simulators().await?;
    cluster.launch().await
}

/// Applies the flags of `up` to the profile, and saves it.
fn plan(mut profile: Profile, options: &Up) -> anyhow::Result<Cluster> {
    if options.dual_stack && !profile.dual_stack {
        ensure_new(&profile, "with IPv4 only")?;
        profile.dual_stack = true;
    }
    let network_plugin = plan_network(&mut profile, options.cni.as_ref())?;
    plan_places(&mut profile, options)?;
    let is_new = profile.machines().next().is_none();
    if is_new {
        trireme_machines::doctor::require_for_local_nodes(
            profile.cni,
            profile.dual_stack,
            &profile.directory(),
        )?;
    }
    for (flag, size) in [
        ("--store-disk", options.store_disk),
        ("--volume-disk", options.volume_disk),
    ] {
        if is_new && size.is_some() {
            preflight::check_disks(flag, Path::new("/dev"))?;
        }
    }
    profile.node_size = options.limits.size((!is_new).then_some(profile.node_size));
    profile.api_faults = options.has_api_faults((!is_new).then_some(profile.api_faults))?;
    profile.upstream_timings = options.has_upstream_timings((!is_new).then_some(profile.upstream_timings))?;
    plan_machines(&mut profile, options)?;
    if let Some(count) = options.simulated_nodes {
        profile.simulate(count, is_new)?;
    }
    if !options.registry_mirrors.is_empty() {
        // Agents read the mirrors at startup, so running agents keep their old ones.
        profile.registry_mirrors.clone_from(&options.registry_mirrors);
    }
    if !runtime_handlers(&options.runtime_handlers)?.is_empty() {
        profile.runtime_handlers.clone_from(&options.runtime_handlers);
    }
    let source = source(options, &profile)?;
    profile.is_copy |= source.is_some();
    profile.save()?;
    Ok(Cluster {
        source,
        network_plugin,
        disabled: options.disable.as_slice().into(),
        ..Cluster::new(profile)
    })
}

/// Refuses a change that only a cluster without machines can take.
fn ensure_new(profile: &Profile, obstacle: &str) -> anyhow::Result<()> {
    let name = &profile.name;
    let is_new = profile.machines().next().is_none();
    ensure!(
        is_new,
        "cluster `{name}` exists, {obstacle}; {}",
        profile.ways_out()
    );
    Ok(())
}

/// Applies `--cni`, which can't change the pod network of an existing cluster.
/// Returns the manifest of the plugin to install.
fn plan_network(profile: &mut Profile, asked: Option<&Network>) -> anyhow::Result<Option<PathBuf>> {
    let (cni, manifest) = match asked {
        None => return Ok(None),
        Some(Network::BuiltIn) => (Cni::Bridge, None),
        Some(Network::None) => (Cni::None, None),
        Some(Network::Plugin(manifest)) => (Cni::None, Some(manifest.clone())),
    };
    ensure!(
        manifest.is_none() || trireme_machines::doctor::is_installed("kubectl"),
        "--cni MANIFEST needs kubectl on the PATH; or use --cni=none, and apply the manifest afterwards"
    );
    if profile.cni != cni {
        ensure_new(profile, &format!("with --cni={}", profile.cni.name()))?;
        profile.cni = cni;
    }
    ensure!(
        profile.cni.is_built_in() || !profile.dual_stack,
        "--dual-stack needs the built-in pod network; omit --cni"
    );
    Ok(manifest)
}

/// Sets the regions and store disks of a new cluster.
/// Only the round-trip time between regions can be changed later.
fn plan_places(profile: &mut Profile, options: &Up) -> anyhow::Result<()> {
    let known_regions = profile.regions.as_ref().map(|regions| &regions.names);
    let new_regions = options
        .regions
        .as_ref()
        .filter(|names| known_regions != Some(*names));
    let new_disks = options
        .store_disk
        .filter(|size| profile.store_disk_mib != Some(*size));
    for (flag, is_new) in [
        ("--regions", new_regions.is_some()),
        ("--store-disk", new_disks.is_some()),
    ] {
        if is_new {
            ensure_new(profile, &format!("and {flag} can't change"))?;
            ensure!(profile.topology.is_some(), "{flag} needs a --topology");
        }
    }
    if let Some(size) = options
        .volume_disk
        .filter(|size| profile.volume_disk_mib != Some(*size))
    {
        ensure_new(profile, "and --volume-disk can't change")?;
        profile.volume_disk_mib = Some(size);
    }
    let milliseconds = |round_trip: Duration| u64::try_from(round_trip.as_millis());
    profile.store_disk_mib = new_disks.or(profile.store_disk_mib);
    if let Some(names) = new_regions {
        profile.regions = Some(Regions {
            names: names.clone(),
            round_trip_ms: milliseconds(regions::DEFAULT_RTT)?,
        });
    }
    if let Some(round_trip) = options.region_rtt {
        let regions = profile.regions.as_mut().context("--region-rtt needs --regions")?;
        regions.round_trip_ms = milliseconds(round_trip)?;
    }
    Ok(())
}

/// Returns the backup to restore a new cluster from, if `--restore` is given.
fn source(options: &Up, profile: &Profile) -> anyhow::Result<Option<Source>> {
    let (Some(backup), Some(key_file)) = (&options.restore, &options.key_file) else {
        return Ok(None);
    };
    if profile.topology.is_none() || profile.pki().join("admin.key").exists() {
        bail!("cluster `{}` exists; {}", profile.name, profile.ways_out());
    }
    Ok(Some(Source {
        backup: std::path::absolute(backup)?,
        key_file: std::path::absolute(key_file)?,
    }))
}

/// Adds the requested machines to the profile. A new cluster gets the default machines of its topology.
fn plan_machines(profile: &mut Profile, options: &Up) -> anyhow::Result<()> {
    if let Some(asked) = options.topology
        && profile.topology != Some(asked)
    {
        let known = profile
            .topology
            .and_then(|topology| topology.to_possible_value())
            .map_or_else(
                || "without --topology".to_owned(),
                |value| format!("with topology {}", value.get_name()),
            );
        bail!(
            "cluster `{}` exists, {known}; {}",
            profile.name,
            profile.ways_out()
        );
    }
    let is_new = profile.machines().next().is_none();
    let is_highly_available = profile.topology.is_some_and(Topology::is_highly_available);
    ensure!(
        is_highly_available || options.servers.is_none(),
        "--servers needs a --topology that begins with `ha-`"
    );
    let Some(topology) = profile.topology else {
        return profile.grow(Role::Node, options.nodes.unwrap_or(u8::from(is_new)));
    };
    let servers = options.servers.unwrap_or(if is_highly_available { 3 } else { 1 });
    // An existing cluster only grows if more servers are requested explicitly.
    if is_new || options.servers.is_some() {
        profile.grow(Role::Server, servers)?;
        if topology.has_external_store() {
            profile.grow(Role::Store, servers)?;
        }
    }
    let regions = profile
        .regions
        .as_ref()
        .map_or(1, |regions| regions.names.count());
    let nodes = regions * u8::from(is_new && topology != Topology::AllInOne);
    profile.grow(Role::Node, options.nodes.unwrap_or(nodes))
}

/// Shuts every machine of the cluster down, and removes its network.
///
/// # Errors
/// When there is no such cluster, or a process can't be stopped.
pub async fn stop(name: &str) -> anyhow::Result<()> {
    sudo::require_root()?;
    let _guard = profile::lock_existing(name)?;
    Cluster::open(name)?.shut_down().await
}

/// Stops the cluster and removes all of its state, its kubeconfig context included.
pub(crate) async fn delete(name: &str, is_at: context::IsAt) -> anyhow::Result<()> {
    sudo::require_root()?;
    let guard = profile::lock_if_present(name)?;
    let known = guard.as_ref().map_or(Ok(None), |_| Profile::load(name))?;
    let Some(profile) = known else {
        println!("there is no cluster `{name}`");
        return Ok(());
    };
    let cluster = Cluster::new(profile);
    cluster.halt().await?;
    for machine in cluster.profile.machines() {
        cluster.forget_machine(machine)?;
    }
    let address = crate::sandbox::api_address(&cluster.profile);
    context::remove(name, &address, &Pki::new(&cluster.profile.pki()), is_at)?;
    for path in cluster.profile.remove()? {
        println!("  kept {}", path.display());
    }
    println!("cluster `{name}` is deleted");
    Ok(())
}

/// Adds one node to the cluster and waits until it is ready.
pub async fn add_node(name: &str) -> anyhow::Result<()> {
    let (_guard, mut cluster) = Cluster::lock(name)?;
    preflight::check()?;
    cluster.profile.add(Role::Node)?;
    cluster.profile.save()?;
    cluster.launch().await
}

#[cfg(test)]
mod tests {
    use super::{Cluster, Profile};

    #[test]
    fn an_error_says_that_no_machine_runs() {
        let saved = r#"{"version":1,"name":"never-started","slot":7,"nodes":[],"registry_mirrors":[]}"#;
        let cluster = Cluster::new(Profile::parse(saved).expect("a known format"));
        let error = cluster.note_if_down(anyhow::anyhow!("no socket"));
        assert!(error.to_string().contains("isn't running"), "{error}");
    }
}
