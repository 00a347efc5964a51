//! The simulated operator in a recovery run: makes changes that will be lost, recovers the store, switches
//! the old servers on again, and checks that
//! - no revision is reused,
//! - the recovered member keeps running, and the old ones stop,
//! - no API server shows changes from both histories, and in the end none shows the lost one,
//! - the nodes run exactly the pods of the recovered history.
//!
//! Source: promise 2 of `ARCHITECTURE.md`; `kvstore/README.md`, "Membership and backups".

use crate::hosts::{Hardware, member_config};
use crate::identities::Directory;
use crate::options::Recovery;
use anyhow::{Context as _, ensure};
use chaos_store::history::now;
use chaos_store::{Exit, Exits, Violation, patience};
use k8s_openapi::api::core::v1::{ConfigMap, Pod};
use kube::ResourceExt as _;
use kube::api::{Api, ListParams, Patch, PatchParams};
use serde_json::json;
use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;
use support::{Env, Random};
use tokio::time::{sleep, timeout};

const POLL_INTERVAL: Duration = Duration::from_millis(250);
const CALL: Duration = Duration::from_secs(2);
/// The time within which a condition must be met. It exceeds the backoff of any client.
const BOUND: Duration = Duration::from_secs(90);
/// The names of objects begin with the history that they belong to.
const KEPT: &str = "kept";
const LOST: &str = "lost";
const NEW: &str = "new";

/// An action on a machine, carried out after the current step.
pub(super) enum PowerAction {
    SwitchOff(&'static str),
    SwitchOn(&'static str),
}

/// The machines, shared between the operator and the simulation.
pub(super) struct Site {
    hardware: BTreeMap<&'static str, Hardware>,
    directory: Arc<Directory>,
    exits: Exits,
    power_actions: RefCell<Vec<PowerAction>>,
    story: RefCell<Vec<String>>,
}

impl Site {
    pub(super) fn new(
        hardware: BTreeMap<&'static str, Hardware>,
        directory: Arc<Directory>,
        exits: Exits,
    ) -> Self {
        Self {
            hardware,
            directory,
            exits,
            power_actions: RefCell::default(),
            story: RefCell::default(),
        }
    }

    pub(super) fn take_power_actions(&self) -> Vec<PowerAction> {
        self.power_actions.take()
    }

    pub(super) fn story(&self) -> Vec<String> {
        self.story.borrow().clone()
    }

    fn note(&self, what: &str) {
        self.story.borrow_mut().push(format!("{:?} {what}", now()));
    }

    async fn switch_off(&self, machines: &[&'static str]) {
        self.note(&format!("{} lose power", machines.join(" ")));
        self.power_actions
            .borrow_mut()
            .extend(machines.iter().map(|name| PowerAction::SwitchOff(name)));
        sleep(POLL_INTERVAL).await;
    }

    fn switch_on(&self, machines: &[&'static str]) {
        self.note(&format!("{} start", machines.join(" ")));
        self.power_actions
            .borrow_mut()
            .extend(machines.iter().map(|name| PowerAction::SwitchOn(name)));
    }

    fn running_pods(&self) -> BTreeSet<String> {
        let containers = self
            .hardware
            .values()
            .flat_map(|hardware| hardware.node.runtime.running());
        containers.map(|(_, pod, _)| pod).collect()
    }
}

pub(super) struct Operator {
    env: Env,
    random: Random,
    site: Rc<Site>,
    /// The machine whose disk is recovered, and the other machines of the store.
    survivor: &'static str,
    others: Vec<&'static str>,
    /// Old members that have stopped because they were replaced.
    stopped: RefCell<BTreeSet<&'static str>>,
}

impl Operator {
    pub(super) fn new(env: Env, random: Random, site: Rc<Site>) -> Self {
        let mut others = site.directory.stores.clone();
        let survivor = others.remove(usize::try_from(random.below(0..others.len() as u64)).unwrap_or(0));
        Self {
            env,
            random,
            site,
            survivor,
            others,
            stopped: RefCell::default(),
        }
    }

    /// # Errors
    /// Returns the first violated invariant.
    pub(super) async fn run(self, recovery: Recovery) -> Result<(), Violation> {
        self.start_pod(None, KEPT).await?;
        self.pods_are(&[KEPT]).await?;
        // Wait until the survivor has stored what a majority has.
        sleep(patience(Duration::from_secs(1), 2)).await;
        let disk = &self.site.hardware[self.survivor].disk;
        let backup = disk.copy();
        self.site
            .note(&format!("the disk of {} is copied", self.survivor));
        if recovery == Recovery::ResetQuorum && !self.others.is_empty() {
            self.site.switch_off(&[self.survivor]).await;
        }
        let rounds = if recovery == Recovery::Restore {
            self.random.below(1..3)
        } else {
            1
        };
        let old_ones_return_in = self.random.below(0..rounds);
        let mut through = None;
        let mut running = vec![KEPT.to_owned()];
        for round in 0..rounds {
            let lost = format!("{LOST}-{round}");
            self.start_pod(through, &lost).await?;
            running.push(lost);
            self.pods_are(&running).await?;
            let mut highest = 0;
            for number in 0..self.random.below(10..60) {
                highest = self.write(through, &format!("{LOST}-{round}-{number}")).await?;
            }
            self.site.switch_off(&self.site.directory.stores).await;
            self.pause(0..5_000).await;
            // The only member of a store has every write, so it loses some only if its disk goes back.
            if recovery == Recovery::Restore || self.others.is_empty() {
                disk.put_back(&backup);
            }
            self.recover()?;
            if round > 0 && !self.is_stacked() {
                // This store doesn't descend from the one that the API servers use, so they reject it until
                // they restart.
                self.site.switch_off(&self.site.directory.apis).await;
                self.site.switch_on(&self.site.directory.apis);
            }
            through = self.is_stacked().then_some(self.survivor);
            let new = format!("{NEW}-{round}");
            self.resume(through, &new, highest, round == old_ones_return_in)
                .await?;
            running = vec![KEPT.to_owned(), new];
            self.pods_are(&running).await?;
        }
        Ok(())
    }

    fn is_stacked(&self) -> bool {
        self.site.directory.apis.contains(&self.survivor)
    }

    /// What `trireme restore` and `trireme server reset-quorum` do with the stopped member.
    fn recover(&self) -> Result<(), Violation> {
        let config = member_config(&self.site.hardware[self.survivor]);
        let recovered = kvstore_server::recover(&config, &self.env, |succession| {
            vec![apiserver_server::store_record(
                succession.cluster.0,
                succession.replaced.0,
                !self.is_stacked(),
            )]
        });
        let recovered =
            recovered.map_err(|error| Violation::crash("a store can be recovered", error.to_string()))?;
        self.site.note(&format!(
            "{} is recovered at revision {}",
            self.survivor, recovered.revision
        ));
        Ok(())
    }

    /// Starts the recovered server and makes the first changes. The old servers return before or after them.
    async fn resume(
        &self,
        through: Option<&'static str>,
        new: &str,
        highest: i64,
        old_ones_return: bool,
    ) -> Result<(), Violation> {
        let returning = if old_ones_return { &self.others[..] } else { &[] };
        // An external store that is started first can't be told from one that was never lost.
        let early = self.is_stacked() && self.random.below(0..2) == 0;
        if early {
            self.site.switch_on(returning);
            self.pause(0..4_000).await;
        }
        self.site.switch_on(&[self.survivor]);
        let first = self.write(through, new).await?;
        if first <= highest {
            return Err(Violation::safety(
                "no revision is reused",
                format!("{new} has revision {first}, but revision {highest} was used before the recovery"),
            ));
        }
        self.start_pod(through, new).await?;
        if !early {
            self.pause(0..4_000).await;
            self.site.switch_on(returning);
        }
        let shut_out = async || {
            let lists = self.lists().await;
            for (api, names) in &lists {
                let has = |history: &str| names.iter().find(|name| name.starts_with(history));
                if let (Some(lost), Some(new)) = (has(LOST), has(new)) {
                    let invariant = "old servers never mix with a recovered cluster";
                    return Err(Violation::safety(invariant, format!("{api} lists {lost} and {new}")).into());
                }
            }
            let stopped = self.stopped.borrow();
            let running = returning.iter().find(|name| !stopped.contains(*name));
            ensure!(running.is_none(), "{running:?} is still running");
            let stale = lists
                .iter()
                .find(|(_, names)| !names.iter().any(|name| name == new));
            ensure!(stale.is_none(), "an API server doesn't list {new}: {stale:?}");
            ensure!(!lists.is_empty(), "no API server responds");
            Ok(())
        };
        self.eventually("a recovery shuts out the servers that it replaces", shut_out)
            .await
    }

    /// The ConfigMaps of every API server that responds, from the store and from its cache.
    async fn lists(&self) -> Vec<(&'static str, Vec<String>)> {
        let ways = [ListParams::default(), ListParams::default().match_any()];
        let apis = self.site.directory.apis.iter();
        let asked = apis
            .flat_map(|api| ways.iter().map(move |way| (*api, way)))
            .map(async |(api, way)| {
                let maps: Api<ConfigMap> = Api::default_namespaced(self.client(Some(api)).ok()?);
                let listed = timeout(patience(CALL, 2), maps.list(way)).await.ok()?.ok()?;
                Some((api, listed.iter().map(|map| map.name_any()).collect()))
            });
        futures::future::join_all(asked)
            .await
            .into_iter()
            .flatten()
            .collect()
    }

    /// Writes a ConfigMap and returns its revision.
    async fn write(&self, through: Option<&'static str>, name: &str) -> Result<i64, Violation> {
        let map = Patch::Apply(json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": name}}));
        self.eventually("the cluster accepts writes", async || {
            let maps: Api<ConfigMap> = Api::default_namespaced(self.client(through)?);
            let written = timeout(
                patience(CALL, 3),
                maps.patch(name, &PatchParams::apply("operator"), &map),
            )
            .await??;
            Ok(written.resource_version().context("no version")?.parse()?)
        })
        .await
    }

    async fn start_pod(&self, through: Option<&'static str>, name: &str) -> Result<(), Violation> {
        let pod = Patch::Apply(json!({
            "apiVersion": "v1", "kind": "Pod", "metadata": {"name": name},
            "spec": {"automountServiceAccountToken": false, "terminationGracePeriodSeconds": 1,
                "containers": [{"name": "web", "image": "web:1"}]},
        }));
        self.eventually("the cluster accepts pods", async || {
            let pods: Api<Pod> = Api::default_namespaced(self.client(through)?);
            timeout(
                patience(CALL, 3),
                pods.patch(name, &PatchParams::apply("operator"), &pod),
            )
            .await??;
            Ok(())
        })
        .await
    }

    async fn pods_are(&self, wanted: &[impl ToString]) -> Result<(), Violation> {
        let wanted: BTreeSet<String> = wanted.iter().map(ToString::to_string).collect();
        self.eventually("the nodes run exactly the pods that the API has", async || {
            let running = self.site.running_pods();
            ensure!(running == wanted, "they run {running:?} instead of {wanted:?}");
            Ok(())
        })
        .await?;
        self.site.note(&format!("the nodes run {wanted:?}"));
        Ok(())
    }

    /// Waits until `look` succeeds. It fails at once with a [`Violation`], and so does a member
    /// that must not stop.
    async fn eventually<T>(
        &self,
        condition: &str,
        look: impl AsyncFn() -> anyhow::Result<T>,
    ) -> Result<T, Violation> {
        let began = now();
        let bound = patience(BOUND, 50);
        loop {
            self.note_exits()?;
            let complaint = match look().await.map_err(anyhow::Error::downcast::<Violation>) {
                Ok(found) => return Ok(found),
                Err(Ok(violation)) => return Err(violation),
                Err(Err(complaint)) => complaint,
            };
            if now() > began + bound {
                return Err(Violation::liveness(
                    condition,
                    format!("not within {bound:?}: {complaint:#}"),
                ));
            }
            sleep(POLL_INTERVAL).await;
        }
    }

    fn note_exits(&self) -> Result<(), Violation> {
        for (machine, why) in self.site.exits.take() {
            self.site.note(&format!("{machine} stopped: {why:?}"));
            if machine == self.survivor || why != Exit::Removed {
                return Err(Violation::crash(
                    "only replaced members stop",
                    format!("{machine} {why:?}"),
                ));
            }
            self.stopped.borrow_mut().insert(machine);
        }
        Ok(())
    }

    /// A client of one API server, or of all.
    fn client(&self, api: Option<&str>) -> anyhow::Result<kube::Client> {
        let directory = &self.site.directory;
        let config = api.map_or_else(|| directory.admin(), |api| directory.admin_at(api));
        Ok(kubeclient::client(&self.env, &config)?)
    }

    async fn pause(&self, millis: Range<u64>) {
        sleep(Duration::from_millis(self.random.below(millis))).await;
    }
}
