//! Implements the chaos engine's `Machines` trait for a local cluster.

use super::pods::Workloads;
use super::work::Work;
use crate::cluster::disk::{Disk, Throttle};
use crate::cluster::fault::{self, Delay, HOST, Link, Links};
use crate::cluster::{CONTROL_PLANE, Cluster};
use crate::profile::{Machine, Profile, Role};
use anyhow::{Context as _, bail, ensure};
use chaos_engine::{Duty, Effect, End, Kind, Layout, Leaders, Pod, Pods};
use futures::future::{join_all, try_join_all};
use jiff::Timestamp;
use k8s_openapi::api::coordination::v1::Lease;
use kube::Api;
use parking_lot::Mutex;
use std::cell::{OnceCell, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::fs::File;
use std::net::Ipv4Addr;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{sleep, timeout};
use trireme_config::api;
use trireme_config::configuration::API_PORT;
use trireme_config::members::{CLIENT_PORT, Members};
use trireme_host::output::{explain, printable};
use trireme_machines::access::Access;
use trireme_machines::diagnosis;
use trireme_machines::overview::Overview;

/// The interval at which each store member and API server is polled for the current leaders.
const POLL_INTERVAL: Duration = Duration::from_millis(250);
const REQUEST_TIMEOUT: Duration = Duration::from_secs(2);
const NO_OWN_DISKS: &str = "the machines share the host's disk; `--store-disk` and `--volume-disk` of `trireme up` give \
                            those of a new cluster their own";
const LEASES: [(Duty, &str); 2] = [
    (Duty::Scheduler, "kube-scheduler"),
    (Duty::Controllers, "kube-controller-manager"),
];

pub fn layout(profile: &Profile) -> Layout {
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

pub struct Machines<'a> {
    cluster: &'a Cluster,
    layout: &'a Layout,
    access: Access,
    sightings: LeaderObservations,
    workloads: Workloads<'a>,
    /// The task by which the cluster shows that it works, once it is set up.
    pub work: OnceCell<Work>,
    /// The machines whose graceful shutdown has begun but not finished.
    stopping: RefCell<BTreeSet<usize>>,
    /// When each machine was last started or resumed.
    revived: RefCell<BTreeMap<String, Timestamp>>,
}

/// Why the cluster doesn't pass a check at the moment.
#[derive(Debug, thiserror::Error)]
pub enum Trouble {
    #[error("it has got no task")]
    NoTask,
    #[error("{}", explain(.0))]
    Failed(anyhow::Error),
}

impl<'a> Machines<'a> {
    pub fn new(cluster: &'a Cluster, layout: &'a Layout) -> anyhow::Result<Self> {
        Ok(Self {
            access: cluster.access()?,
            cluster,
            layout,
            sightings: LeaderObservations::default(),
            workloads: Workloads::new(cluster, layout)?,
            work: OnceCell::new(),
            stopping: RefCell::default(),
            revived: RefCell::default(),
        })
    }

    /// Returns a future that polls every store member and API server for the current leaders
    /// until it is dropped.
    pub fn watch_leaders(&self) -> anyhow::Result<impl Future<Output = ()> + use<>> {
        let members = Arc::new(
            self.access
                .members()?
                .context("can't watch the store's leader, because the cluster has an external store")?,
        );
        let names: Vec<String> = self
            .layout
            .machines
            .iter()
            .map(|machine| machine.name.clone())
            .collect();
        let mut of_store = Vec::new();
        let mut of_leases = Vec::new();
        for (index, machine) in self.layout.machines.iter().enumerate() {
            let address = self.address(&machine.name);
            let sightings = self.sightings.clone();
            if machine.store {
                let endpoint = format!("{address}:{CLIENT_PORT}");
                of_store.push(watch_member(
                    Arc::clone(&members),
                    index,
                    endpoint,
                    sightings.clone(),
                ));
            }
            if machine.api {
                let client = self.access.client_of(&format!("{address}:{API_PORT}"))?;
                of_leases.push(watch_leases(client, index, names.clone(), sightings));
            }
        }
        Ok(async move {
            tokio::join!(join_all(of_store), join_all(of_leases));
        })
    }

    /// Waits a moment for [`Self::watch_leaders`] to see them all, because the first fault may hide them.
    pub async fn await_leaders(&self) {
        let seen = async {
            while self.sightings.leaders().len() < Duty::ALL.len() {
                sleep(POLL_INTERVAL).await;
            }
        };
        let _one_has_no_leader = timeout(REQUEST_TIMEOUT * 2, seen).await;
    }

    fn address(&self, name: &str) -> Ipv4Addr {
        let profile = &self.cluster.profile;
        let of_machine = |machine: &Machine| profile.address_of(machine);
        profile
            .machine(name)
            .map_or_else(|| profile.control_address(), of_machine)
    }

    fn name(&self, machine: usize) -> &str {
        &self.layout.machines[machine].name
    }

    /// Converts effects to link faults. If a link has two delays or two loss rates, the greater one applies.
    fn links(&self, effects: &BTreeSet<Effect>) -> Links {
        let ends = |end: End| match end {
            End::Machine(machine) => vec![self.name(machine)],
            // In a cluster created with `--topology`, `CONTROL_PLANE` names the load balancer,
            // which counts as a client.
            End::Clients if self.cluster.profile.has_balancer() => vec![HOST, CONTROL_PLANE],
            End::Clients => vec![HOST],
        };
        let mut links = Links::default();
        for &effect in effects {
            let (Effect::Drop(link) | Effect::Delay(link, _) | Effect::Loss(link, _)) = effect else {
                continue;
            };
            for from in ends(link.from) {
                for to in ends(link.to) {
                    let link = Link {
                        from: Some(from.to_owned()),
                        to: Some(to.to_owned()),
                    };
                    match effect {
                        Effect::Delay(_, delay) => {
                            let milliseconds = u32::try_from(delay.as_millis()).ok();
                            links.slow(
                                link,
                                Delay {
                                    rate: None,
                                    milliseconds,
                                },
                            );
                        }
                        Effect::Loss(_, percent) => links.lose(link, percent),
                        _ => links.cut(link),
                    }
                }
            }
        }
        links
    }

    async fn begin(&self, effect: Effect) -> anyhow::Result<()> {
        let cluster = self.cluster;
        let profile = &self.cluster.profile;
        match effect {
            Effect::Kill(machine) => fault::kill(profile, self.name(machine)).await?,
            Effect::Stop(machine) => {
                self.stopping.borrow_mut().insert(machine);
                cluster.stop_machine(self.name(machine)).await?;
                self.stopping.borrow_mut().remove(&machine);
            }
            Effect::Pause(machine) => fault::pause(profile, self.name(machine)),
            Effect::PowerCut(machine) => fault::cut_power(profile, self.name(machine)).await?,
            Effect::FullDisk(machine) => self.on_disks(machine, Disk::fill)?,
            Effect::HungDisk(machine) => self.on_disks(machine, Disk::freeze)?,
            Effect::SlowDisk(machine, iops) => {
                fault::store_disk(profile, self.name(machine))?.slow(cluster, iops)?
            }
            Effect::Clock(machine, seconds) => fault::shift_clock(profile, self.name(machine), seconds)?,
            Effect::Pod(pod, effect) => self.workloads.begin(pod, effect).await?,
            Effect::Wipe(_) => bail!("local clusters don't support wiping a disk"),
            Effect::Drop(_) | Effect::Delay(..) | Effect::Loss(..) => {}
        }
        Ok(())
    }

    fn on_disks(
        &self,
        machine: usize,
        change: impl Fn(&Disk<'a>) -> anyhow::Result<()>,
    ) -> anyhow::Result<()> {
        fault::disks(&self.cluster.profile, self.name(machine))?
            .iter()
            .try_for_each(change)
    }

    fn end(&self, effect: Effect) -> anyhow::Result<()> {
        let profile = &self.cluster.profile;
        match effect {
            Effect::Kill(machine)
            | Effect::Stop(machine)
            | Effect::Pause(machine)
            | Effect::PowerCut(machine)
            | Effect::Wipe(machine) => {
                let name = self.name(machine);
                self.revived
                    .borrow_mut()
                    .insert(name.to_owned(), Timestamp::now());
                fault::revive(self.cluster, name)
            }
            Effect::FullDisk(machine) => self.on_disks(machine, Disk::clear),
            Effect::HungDisk(machine) => self.on_disks(machine, Disk::thaw),
            Effect::SlowDisk(machine, _) => fault::store_disk(profile, self.name(machine))?.speed_up(),
            Effect::Clock(machine, _) => fault::shift_clock(profile, self.name(machine), 0),
            Effect::Pod(pod, effect) => self.workloads.end(pod, effect),
            Effect::Drop(_) | Effect::Delay(..) | Effect::Loss(..) => Ok(()),
        }
    }

    async fn heal_once(&self) -> anyhow::Result<()> {
        let mut healed = fault::end_all(self.cluster).await;
        // Finish interrupted shutdowns first. A machine that is still stopping looks as if it were running,
        // and wouldn't be restarted.
        for machine in self.stopping.take() {
            healed = healed.and(self.cluster.stop_machine(self.name(machine)).await);
        }
        for machine in &self.layout.machines {
            healed = healed.and(self.cluster.start_again(&machine.name));
        }
        healed
    }

    /// Checks the cluster's health. The error describes the first part that doesn't work.
    async fn examine(&self) -> anyhow::Result<()> {
        for machine in &self.layout.machines {
            let name = &machine.name;
            self.cluster
                .processes
                .find(name)
                .with_context(|| format!("{name} isn't running"))?;
            if machine.api {
                let client = self
                    .access
                    .client_of(&format!("{}:{API_PORT}", self.address(name)))?;
                api::ready(&client)
                    .await
                    .with_context(|| format!("{name} isn't ready"))?;
            }
        }
        // After a short fault, a node is still Ready although its agent isn't back yet, so check its lease.
        for node in self.cluster.profile.with_runtime() {
            let Some(revived) = self.revived.borrow().get(&node.name).copied() else {
                continue;
            };
            let leases: Api<Lease> = Api::namespaced(self.access.client.clone(), "kube-node-lease");
            let lease = api::bounded(leases.get(&node.name)).await?;
            let renewed = lease.spec.and_then(|spec| spec.renew_time);
            let is_back = renewed.is_some_and(|renewed| renewed.0 >= revived);
            ensure!(is_back, "node {} hasn't renewed its lease", node.name);
        }
        let overview = Overview::of(&self.access, &[]).await;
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
    }
}

impl chaos_engine::Machines for Machines<'_> {
    type Error = anyhow::Error;
    type Trouble = Trouble;

    async fn change(&self, before: &BTreeSet<Effect>, after: &BTreeSet<Effect>) -> anyhow::Result<()> {
        let links = self.links(after);
        if links != self.links(before) {
            fault::set_links(self.cluster, &links).await?;
        }
        before
            .difference(after)
            .try_for_each(|effect| self.end(*effect))?;
        // Reapply all active disk limits, the lowest one last. If two slow-disk faults overlap, the lower
        // limit then wins, and the remaining limit is restored when one fault ends.
        let is_slow_disk = |effect: &&Effect| matches!(effect, Effect::SlowDisk(..));
        let due = after
            .iter()
            .rev()
            .filter(|effect| !before.contains(effect) || is_slow_disk(effect));
        try_join_all(due.map(|effect| self.begin(*effect)))
            .await
            .map(drop)
    }

    async fn heal(&self) -> anyhow::Result<()> {
        // Try twice: a second Ctrl+C also interrupts the child processes that do the healing.
        if self.heal_once().await.is_ok() {
            return Ok(());
        }
        let name = &self.cluster.profile.name;
        let healed = self.heal_once().await;
        healed.with_context(|| format!("failed to heal the cluster; run `trireme fault heal -p {name}`"))
    }

    fn leaders(&self) -> Leaders {
        self.sightings.leaders()
    }

    async fn health(&self) -> Result<(), Trouble> {
        self.examine().await.map_err(Trouble::Failed)
    }

    async fn work(&self, task: usize) -> Result<(), Trouble> {
        match self.work.get() {
            Some(work) => work.check(task).await.map_err(Trouble::Failed),
            None => Err(Trouble::NoTask),
        }
    }

    async fn pods(&self, wanted: &Pods) -> Result<Option<Vec<Pod>>, Trouble> {
        self.workloads
            .find(wanted)
            .await
            .map(Some)
            .map_err(Trouble::Failed)
    }

    fn idleness(&self, effect: Effect) -> Option<String> {
        match effect {
            Effect::Pod(pod, effect) => self.workloads.idleness(pod, effect),
            Effect::FullDisk(machine) | Effect::HungDisk(machine) => {
                let disks = fault::disks(&self.cluster.profile, self.name(machine)).ok()?;
                let is_idle = disks.iter().all(Disk::is_unused);
                is_idle.then(|| format!("{} has no volume", self.name(machine)))
            }
            Effect::Clock(machine, _) => {
                let name = self.name(machine);
                let is_idle = !fault::has_own_clock(self.cluster, name);
                is_idle.then(|| format!("{name} is down, is simulated, or was started by an earlier release"))
            }
            // Heartbeats cross every link between machines.
            _ => None,
        }
    }
}

/// The leaders that each store member and API server last reported. Cheap to clone.
#[derive(Clone, Default)]
struct LeaderObservations(Arc<Mutex<Vec<LeaderObservation>>>);

struct LeaderObservation {
    duty: Duty,
    witness: usize,
    /// The Raft term, or the lease's resource version.
    /// If machines disagree about the leader, the highest value wins.
    recency: u64,
    leader: Option<usize>,
}

impl LeaderObservations {
    /// Records which leader the machine `witness` reports, replacing its previous report.
    /// If `said` is `None`, the previous report is removed.
    fn note(&self, duty: Duty, witness: usize, said: Option<(u64, Option<usize>)>) {
        let mut all = self.0.lock();
        all.retain(|sighting| (sighting.duty, sighting.witness) != (duty, witness));
        all.extend(said.map(|(recency, leader)| LeaderObservation {
            duty,
            witness,
            recency,
            leader,
        }));
    }

    fn leaders(&self) -> Leaders {
        let all = self.0.lock();
        let latest = |duty: Duty| {
            let of_duty = all.iter().filter(|sighting| sighting.duty == duty);
            Some((duty, of_duty.max_by_key(|sighting| sighting.recency)?.leader?))
        };
        Duty::ALL.into_iter().filter_map(latest).collect()
    }
}

async fn watch_member(members: Arc<Members>, index: usize, endpoint: String, sightings: LeaderObservations) {
    loop {
        let status = timeout(REQUEST_TIMEOUT, members.status(&endpoint))
            .await
            .ok()
            .and_then(Result::ok);
        let leads = status.filter(|status| {
            let own = status.header.as_ref().map(|header| header.member_id);
            own == Some(status.leader)
        });
        sightings.note(
            Duty::Store,
            index,
            leads.map(|status| (status.raft_term, Some(index))),
        );
        sleep(POLL_INTERVAL).await;
    }
}

async fn watch_leases(client: kube::Client, index: usize, names: Vec<String>, sightings: LeaderObservations) {
    let leases: Api<Lease> = Api::namespaced(client, "kube-system");
    loop {
        for (duty, name) in LEASES {
            let lease = timeout(REQUEST_TIMEOUT, leases.get(name))
                .await
                .ok()
                .and_then(Result::ok);
            let said = lease.and_then(|lease| {
                let holder = lease.spec?.holder_identity.filter(|holder| !holder.is_empty());
                // A holder identity is a server's name with a suffix. Earlier releases run `control-plane`
                // under the host's name. It is the only candidate, so it matches any holder.
                let leader = holder.and_then(|holder| {
                    let host = holder.rsplit_once('_').map_or(&*holder, |(host, _)| host);
                    names
                        .iter()
                        .position(|name| name == host || name == CONTROL_PLANE)
                });
                Some((lease.metadata.resource_version?.parse().ok()?, leader))
            });
            sightings.note(duty, index, said);
            sleep(POLL_INTERVAL).await;
        }
    }
}
