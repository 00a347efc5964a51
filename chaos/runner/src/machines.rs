//! Implements the chaos engine's `Machines` trait for a real cluster.

use super::work::Work;
use super::workloads::Workloads;
use crate::cluster::{Access, Cluster, Connector, Inventory};
use crate::commands::Commands;
use crate::drain::Drains;
use crate::links::Links;
use crate::pod_faults::Onset;
use anyhow::{Context as _, ensure};
use chaos_engine::{Duty, Effect, Leaders, Plan, Pod, Pods};
use futures::future::{join_all, try_join_all};
use jiff::Timestamp;
use k8s_openapi::api::coordination::v1::Lease;
use kube::Api;
use parking_lot::Mutex;
use proto::etcdserverpb::StatusRequest;
use proto::etcdserverpb::maintenance_client::MaintenanceClient;
use std::cell::{OnceCell, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{sleep, timeout};
use tonic::transport::Channel;
use trireme_host::output::explain;
use trireme_host::requests;

/// The interval at which each store member and API server is polled for the current leaders.
const POLL_INTERVAL: Duration = Duration::from_millis(250);
const REQUEST_TIMEOUT: Duration = Duration::from_secs(2);
/// How long the API may take to return after the last fault, so that drained nodes can be uncordoned.
const UNCORDON_TIMEOUT: Duration = Duration::from_secs(60);
const LEASES: [(Duty, &str); 2] = [
    (Duty::Scheduler, "kube-scheduler"),
    (Duty::Controllers, "kube-controller-manager"),
];

pub struct Machines<'a> {
    cluster: &'a dyn Cluster,
    inventory: &'a Inventory,
    access: Access,
    sightings: LeaderObservations,
    workloads: Workloads<'a>,
    drains: Drains,
    commands: Commands<'a>,
    /// The task by which the cluster shows that it works, once it is set up.
    pub work: OnceCell<Work>,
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
    pub fn new(cluster: &'a dyn Cluster, plan: &'a Plan) -> anyhow::Result<Self> {
        Ok(Self {
            access: cluster.access()?,
            cluster,
            inventory: cluster.inventory(),
            sightings: LeaderObservations::default(),
            workloads: Workloads::new(cluster.inventory(), cluster.access()?.client),
            drains: Drains::new(cluster.access()?.client),
            commands: Commands::new(plan, &cluster.inventory().name),
            work: OnceCell::new(),
            revived: RefCell::default(),
        })
    }

    /// Returns a future that polls every store member and API server for the current leaders
    /// until it is dropped.
    pub fn watch_leaders(&self) -> anyhow::Result<impl Future<Output = ()> + use<>> {
        let store = self.cluster.store()?;
        let names: Vec<String> = self
            .inventory
            .hosts
            .iter()
            .map(|machine| machine.name.clone())
            .collect();
        let mut member_watches = Vec::new();
        let mut lease_watches = Vec::new();
        for (index, machine) in self.inventory.hosts.iter().enumerate() {
            let sightings = self.sightings.clone();
            if let Some(endpoint) = machine.store.clone() {
                member_watches.push(watch_member(
                    Arc::clone(&store),
                    index,
                    endpoint,
                    sightings.clone(),
                ));
            }
            if let Some(server) = &machine.api {
                let client = self.access.client_of(server)?;
                lease_watches.push(watch_leases(client, index, names.clone(), sightings));
            }
        }
        Ok(async move {
            tokio::join!(join_all(member_watches), join_all(lease_watches));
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

    async fn begin(&self, effect: Effect, onset: Onset) -> anyhow::Result<()> {
        match effect {
            Effect::Pod(pod, effect) => self.workloads.begin(pod, effect, onset).await,
            Effect::Drain(node) => {
                self.drains.begin(&self.inventory.hosts[node].name);
                Ok(())
            }
            Effect::Run(step) => self.commands.begin(step),
            _ => self.cluster.begin(effect).await,
        }
    }

    async fn end(&self, effect: Effect) -> anyhow::Result<()> {
        match effect {
            Effect::Pod(pod, effect) => return self.workloads.end(pod, effect),
            Effect::Drain(node) => {
                self.drains.end(&self.inventory.hosts[node].name).await;
                // Another fault may keep the API away.
                let _repeated_by_the_health_check = self.drains.release().await;
                return Ok(());
            }
            Effect::Run(step) => {
                self.commands.end(step);
                return Ok(());
            }
            Effect::Kill(machine)
            | Effect::Stop(machine)
            | Effect::Pause(machine)
            | Effect::PowerCut(machine) => {
                let name = self.inventory.hosts[machine].name.clone();
                self.revived.borrow_mut().insert(name, Timestamp::now());
            }
            _ => {}
        }
        self.cluster.end(effect)
    }

    fn links(&self, effects: &BTreeSet<Effect>) -> Links {
        let mut links = Links::default();
        links.add(self.inventory, effects);
        links
    }

    /// Checks the cluster's health. The error describes the first part that doesn't work.
    async fn examine(&self) -> anyhow::Result<()> {
        self.drains.release().await?;
        // After a short fault, a node is still Ready although its agent isn't back yet, so check its lease.
        for node in self.inventory.nodes() {
            let Some(revived) = self.revived.borrow().get(&node.name).copied() else {
                continue;
            };
            let leases: Api<Lease> = Api::namespaced(self.access.client.clone(), "kube-node-lease");
            let lease = requests::bounded(leases.get(&node.name)).await?;
            let renewed = lease.spec.and_then(|spec| spec.renew_time);
            let is_back = renewed.is_some_and(|renewed| renewed.0 >= revived);
            ensure!(is_back, "node {} hasn't renewed its lease", node.name);
        }
        self.cluster.check_health().await
    }
}

impl chaos_engine::Machines for Machines<'_> {
    type Error = anyhow::Error;
    type Trouble = Trouble;

    async fn change(&self, before: &BTreeSet<Effect>, after: &BTreeSet<Effect>) -> anyhow::Result<()> {
        let links = self.links(after);
        if links != self.links(before) {
            self.cluster.set_links(&links).await?;
        }
        for effect in before.difference(after) {
            self.end(*effect).await?;
        }
        // Reapply all active disk limits, the lowest one last. If two slow-disk faults overlap, the lower
        // limit then wins, and the remaining limit is restored when one fault ends.
        let is_slow_disk = |effect: &&Effect| matches!(effect, Effect::SlowDisk(..));
        let due = after
            .iter()
            .rev()
            .filter(|effect| !before.contains(effect) || is_slow_disk(effect));
        // Several pods must get their fault at once.
        let onset = match after.difference(before).count() {
            1 => Onset::MidRequest,
            _ => Onset::Now,
        };
        try_join_all(due.map(|effect| self.begin(*effect, onset)))
            .await
            .map(drop)
    }

    async fn heal(&self) -> anyhow::Result<()> {
        self.commands.end_all();
        self.workloads.end_pressures();
        self.drains.end_all().await;
        let healing = async {
            // Try twice: a second Ctrl+C also interrupts the child processes that do the healing.
            if self.cluster.heal().await.is_err() {
                self.cluster.heal().await?;
            }
            let release = || async { Ok(self.drains.release().await.map_err(|error| explain(&error))) };
            requests::wait_for(UNCORDON_TIMEOUT, release).await
        };
        let name = &self.inventory.name;
        let healed = healing.await;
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
            Effect::Drain(node) => self.drains.idleness(&self.inventory.hosts[node].name),
            Effect::Run(step) => self.commands.failure(step),
            _ => self.cluster.idleness(effect),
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
            let duty_sightings = all.iter().filter(|sighting| sighting.duty == duty);
            Some((
                duty,
                duty_sightings.max_by_key(|sighting| sighting.recency)?.leader?,
            ))
        };
        Duty::ALL.into_iter().filter_map(latest).collect()
    }
}

async fn watch_member(
    store: Connector<Channel>,
    index: usize,
    endpoint: String,
    sightings: LeaderObservations,
) {
    loop {
        let mut member = MaintenanceClient::new(store(&endpoint));
        let status = timeout(REQUEST_TIMEOUT, member.status(StatusRequest {})).await;
        let status = status.ok().and_then(Result::ok).map(tonic::Response::into_inner);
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
                // A holder identity is a server's name with a suffix.
                let leader = holder.and_then(|holder| {
                    let host = holder.rsplit_once('_').map_or(&*holder, |(host, _)| host);
                    names.iter().position(|name| name == host)
                });
                Some((lease.metadata.resource_version?.parse().ok()?, leader))
            });
            sightings.note(duty, index, said);
            sleep(POLL_INTERVAL).await;
        }
    }
}
