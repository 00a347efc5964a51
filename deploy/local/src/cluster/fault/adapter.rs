//! Implements the chaos runner's `Cluster` trait for a local cluster.

use crate::cluster::disk::{Disk, Throttle};
use crate::cluster::{CONTROL_PLANE, Cluster, fault};
use crate::profile::{Guard, Machine, Profile, Role};
use anyhow::{Context as _, bail};
use chaos_engine::{Effect, Kind, Layout, Timings};
use chaos_runner::cluster::{self as chaos, Channel, Connector, Host, Inventory, Operation};
use chaos_runner::links::{HOST, Links};
use clap::ValueEnum as _;
use std::cell::RefCell;
use std::collections::BTreeSet;
use std::fs::File;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;
use trireme_client::diagnosis;
use trireme_config::api;
use trireme_config::members::CLIENT_PORT;
use trireme_config::saved::read_server;
use trireme_host::output::printable;
use trireme_machines::access::Access;
use trireme_machines::overview::Overview;

const NO_OWN_DISKS: &str = "the machines share the host's disk; `--store-disk` and `--volume-disk` of `trireme up` give \
                            those of a new cluster their own";

pub struct Adapter {
    pub(super) cluster: Cluster,
    inventory: Inventory,
    /// The machines whose graceful shutdown has begun but not finished.
    stopping: RefCell<BTreeSet<usize>>,
    _guard: Option<Guard>,
}

impl Adapter {
    /// Only a dry run may omit the cluster's lock.
    pub fn new(cluster: Cluster, guard: Option<Guard>) -> Self {
        Self {
            inventory: inventory(&cluster.profile),
            cluster,
            stopping: RefCell::default(),
            _guard: guard,
        }
    }

    pub(super) fn name(&self, machine: usize) -> &str {
        &self.inventory.hosts[machine].name
    }

    fn disks(&self, machine: usize) -> anyhow::Result<Vec<Disk<'_>>> {
        fault::disks(&self.cluster.profile, self.name(machine))
    }
}

impl chaos::Cluster for Adapter {
    fn inventory(&self) -> &Inventory {
        &self.inventory
    }

    fn access(&self) -> anyhow::Result<chaos::Access> {
        Ok(access(self.cluster.access()?, self.cluster.profile.api_address()))
    }

    fn store(&self) -> anyhow::Result<Connector<Channel>> {
        let members = self.cluster.access()?.members()?;
        let members = members.context("the cluster has an external store")?;
        Ok(Arc::new(move |endpoint| members.channel(endpoint)))
    }

    fn timings(&self) -> anyhow::Result<Timings> {
        let profile = &self.cluster.profile;
        let directory = profile
            .servers
            .first()
            .map_or_else(|| profile.pki(), |first| profile.config_directory(first));
        let server = read_server(&directory)?;
        let seconds = |seconds: i64| Duration::from_secs(seconds.unsigned_abs());
        Ok(Timings {
            detection: server.monitoring.node_monitor_grace_period,
            unreachable_toleration: seconds(server.tolerations.default_unreachable_toleration_seconds),
            not_ready_toleration: seconds(server.tolerations.default_not_ready_toleration_seconds),
            ..Timings::TRIREME
        })
    }

    fn begin(&self, effect: Effect) -> Operation<'_> {
        let cluster = &self.cluster;
        let profile = &cluster.profile;
        Box::pin(async move {
            match effect {
                Effect::Kill(machine) => fault::kill(profile, self.name(machine)).await?,
                Effect::Stop(machine) => {
                    self.stopping.borrow_mut().insert(machine);
                    cluster.stop_machine(self.name(machine)).await?;
                    self.stopping.borrow_mut().remove(&machine);
                }
                Effect::Pause(machine) => fault::pause(profile, self.name(machine)),
                Effect::PowerCut(machine) => fault::cut_power(profile, self.name(machine)).await?,
                Effect::FullDisk(machine) => self.disks(machine)?.iter().try_for_each(Disk::fill)?,
                Effect::HungDisk(machine) => self.disks(machine)?.iter().try_for_each(Disk::freeze)?,
                Effect::SlowDisk(machine, iops) => {
                    fault::store_disk(profile, self.name(machine))?.slow(cluster, iops)?
                }
                Effect::Clock(machine, seconds) => fault::shift_clock(profile, self.name(machine), seconds)?,
                Effect::Wipe(_) => bail!("local clusters don't support wiping a disk"),
                Effect::Drop(_)
                | Effect::Delay(..)
                | Effect::Loss(..)
                | Effect::Pod(..)
                | Effect::Drain(_)
                | Effect::Run(_) => {}
            }
            Ok(())
        })
    }

    fn end(&self, effect: Effect) -> anyhow::Result<()> {
        let profile = &self.cluster.profile;
        match effect {
            Effect::Kill(machine)
            | Effect::Stop(machine)
            | Effect::Pause(machine)
            | Effect::PowerCut(machine)
            | Effect::Wipe(machine) => fault::revive(&self.cluster, self.name(machine)),
            Effect::FullDisk(machine) => self.disks(machine)?.iter().try_for_each(Disk::clear),
            Effect::HungDisk(machine) => self.disks(machine)?.iter().try_for_each(Disk::thaw),
            Effect::SlowDisk(machine, _) => fault::store_disk(profile, self.name(machine))?.speed_up(),
            Effect::Clock(machine, _) => fault::shift_clock(profile, self.name(machine), 0),
            Effect::Drop(_)
            | Effect::Delay(..)
            | Effect::Loss(..)
            | Effect::Pod(..)
            | Effect::Drain(_)
            | Effect::Run(_) => Ok(()),
        }
    }

    fn idleness(&self, effect: Effect) -> Option<String> {
        match effect {
            Effect::FullDisk(machine) | Effect::HungDisk(machine) => {
                let disks = self.disks(machine).ok()?;
                let is_idle = disks.iter().all(Disk::is_unused);
                is_idle.then(|| format!("{} has no volume", self.name(machine)))
            }
            Effect::Clock(machine, _) => {
                let name = self.name(machine);
                let is_idle = !fault::has_own_clock(&self.cluster, name);
                is_idle.then(|| format!("{name} is down or simulated"))
            }
            // Heartbeats cross every link between machines.
            _ => None,
        }
    }

    fn set_links<'a>(&'a self, links: &'a Links) -> Operation<'a> {
        Box::pin(fault::set_links(&self.cluster, links))
    }

    fn faults(&self) -> anyhow::Result<Vec<String>> {
        fault::list(&self.cluster.profile)
    }

    fn heal(&self) -> Operation<'_> {
        Box::pin(async {
            let mut healed = fault::end_all(&self.cluster).await;
            // Finish interrupted shutdowns first. A machine that is still stopping looks as if it were
            // running, and wouldn't be restarted.
            for machine in self.stopping.take() {
                healed = healed.and(self.cluster.stop_machine(self.name(machine)).await);
            }
            for host in &self.inventory.hosts {
                healed = healed.and(self.cluster.start_again(&host.name));
            }
            healed
        })
    }

    fn check_health(&self) -> Operation<'_> {
        Box::pin(async {
            let access = self.cluster.access()?;
            for Host { name, api, .. } in &self.inventory.hosts {
                let process = self.cluster.processes.find(name);
                process.with_context(|| format!("{name} isn't running"))?;
                if let Some(server) = api {
                    let ready = api::ready(&access.client_of(server)?).await;
                    ready.with_context(|| format!("{name} isn't ready"))?;
                }
            }
            let overview = Overview::read(&access, &[]).await;
            if let Some(problem) = overview
                .diagnosis
                .problems
                .iter()
                .find(|problem| diagnosis::fails_cluster(problem))
            {
                bail!(
                    "{} {}",
                    diagnosis::cause(problem),
                    printable(&problem.evidence.join("; "))
                );
            }
            if !overview.is_healthy() {
                let lines = overview.lines().join("; ");
                bail!(lines.split_whitespace().collect::<Vec<_>>().join(" "));
            }
            Ok(())
        })
    }
}

/// Converts access to the API at `server` to the runner's type.
pub fn access(access: Access, server: String) -> chaos::Access {
    chaos::Access {
        client: access.client.clone(),
        server,
        connect: Arc::new(move |server| access.client_of(server)),
    }
}

pub fn inventory(profile: &Profile) -> Inventory {
    let topology = profile.topology.and_then(|topology| topology.to_possible_value());
    let mut topology = topology.map_or_else(
        || "one control plane".to_owned(),
        |value| value.get_name().to_owned(),
    );
    if let Some(regions) = &profile.regions {
        topology += &format!(
            " in {} regions {} ms apart",
            regions.names.count(),
            regions.round_trip_ms
        );
    }
    let host = |machine: &Machine| {
        let address = profile.address_of(machine);
        Host {
            name: machine.name.clone(),
            address,
            api: (machine.role == Role::Server).then(|| profile.api_of(machine)),
            store: profile
                .has_member(machine)
                .then(|| format!("{address}:{CLIENT_PORT}")),
            network: Path::new("/run/netns").join(profile.namespace_of(machine)),
            runtime: machine
                .has_runtime()
                .then(|| profile.run_directory_of(machine).join("containerd")),
        }
    };
    // The load balancer counts as a client.
    let balancer = profile.has_balancer().then_some(CONTROL_PLANE);
    Inventory {
        name: profile.name.clone(),
        topology,
        layout: layout(profile),
        hosts: profile.all_machines().map(host).collect(),
        clients: [HOST].into_iter().chain(balancer).collect(),
        run_directory: profile.run_directory(),
    }
}

fn layout(profile: &Profile) -> Layout {
    let describe = |machine: &Machine| chaos_engine::Machine {
        region: profile.region_of(machine).map(str::to_owned),
        store: profile.has_member(machine),
        api: machine.role == Role::Server,
        node: machine.role == Role::Node,
        disk: !Disk::all_of(profile, machine).is_empty(),
        name: machine.name.clone(),
    };
    let no_disks = profile.store_disk_mib.is_none().then_some(fault::NO_DISKS);
    let none_at_all = profile
        .store_disk_mib
        .or(profile.volume_disk_mib)
        .is_none()
        .then_some(NO_OWN_DISKS);
    let no_throttle = Throttle::find().is_none().then_some(Throttle::MISSING);
    let tap = File::options().read(true).write(true).open("/dev/net/tun");
    let no_tap = tap.is_err().then_some("/dev/net/tun can't be opened");
    let impossible = [
        (Kind::Wipe, Some("local clusters don't support wiping a disk")),
        (Kind::FullDisk, none_at_all),
        (Kind::HungDisk, none_at_all),
        (Kind::PowerCut, none_at_all),
        (Kind::SlowDisk, no_disks.or(no_throttle)),
        (Kind::Delay, no_tap),
    ];
    Layout {
        machines: profile.all_machines().map(describe).collect(),
        prefix: format!("{}-", profile.name),
        impossible: impossible
            .into_iter()
            .filter_map(|(kind, reason)| Some((kind, reason?.to_owned())))
            .collect(),
    }
}
