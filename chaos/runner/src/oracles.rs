//! Checks promises 2 to 4 of `ARCHITECTURE.md` during a run, with the oracles of the simulations.
//!
//! The history comes from the store's members, and not from the API that is judged by it.
//! An editor, an applier and a watcher use each API server. Which pods run is read from the machine's
//! processes.

mod history;
mod lives;
mod observations;
mod recorder;

pub use lives::controller;

use crate::cluster::{Cluster, Inventory};
use crate::pod_faults::Sandbox;
use crate::pod_logs::PodLogs;
use anyhow::Context as _;
use chaos_engine::{Finding, Journal, Judgement};
use chaos_oracles::editor::{Calls, Editor};
use chaos_oracles::watcher::{Sessions, watch};
use chaos_oracles::writers::Writers;
use chaos_oracles::{
    Actor, Breach, CONFIG_MAPS, applying, binding, capacity, identity, responses, running, watches,
};
use history::History;
use k8s_openapi::api::core::v1::ConfigMap;
use kube::Api;
use lives::Lives;
use parking_lot::Mutex;
use recorder::Recorder;
use std::sync::Arc;
use std::time::Duration;
use support::Random;
use tokio::task::JoinSet;
use tokio::time::sleep;
use trireme_host::output::explain;

/// In a longer run, the editors are slower. Checking their calls takes the square of their number.
const FULL_SPEED_DURATION: Duration = Duration::from_mins(5);
const CALL_TIMEOUT: Duration = Duration::from_secs(5);
/// The time in which the scheduler must learn of a cordon, on a busy machine.
const CORDON_GRACE_PERIOD: Duration = Duration::from_secs(5);
const CENSUS_INTERVAL: Duration = Duration::from_secs(1);

pub struct Oracles {
    namespace: String,
    recorder: Recorder,
    calls: Calls,
    sessions: Sessions,
    census: Arc<Mutex<Census>>,
    clients: JoinSet<()>,
}

#[derive(Default)]
struct Census {
    counts: usize,
    /// The most pods that one count has found.
    most: usize,
    breach: Option<Breach>,
    /// Why a count has missed a node.
    gap: Option<String>,
}

impl Census {
    fn judgement(&self) -> Judgement {
        match (&self.breach, &self.gap, self.most) {
            (Some(breach), ..) => Judgement::Broken(breach.to_string()),
            (_, Some(gap), _) => Judgement::Unchecked(gap.clone()),
            (.., 0) => Judgement::Unchecked("failed to find the processes of any pod".to_owned()),
            (.., most) => Judgement::Kept(format!("up to {most} pods, counted {} times", self.counts)),
        }
    }
}

struct Client {
    name: String,
    random: Random,
    journal: Journal,
    slowness: u32,
}

impl Oracles {
    /// Starts to record a run of this length. The editors use `namespace`.
    pub async fn start(
        cluster: &dyn Cluster,
        namespace: &str,
        journal: &Journal,
        logs: PodLogs,
        duration: Duration,
        shifts_clocks: bool,
    ) -> anyhow::Result<Self> {
        let inventory = cluster.inventory();
        let access = cluster.access()?;
        let mut history = History::new(namespace, shifts_clocks);
        history.lives = Some(Lives::new(journal.clone(), logs));
        let writers = Arc::clone(&history.writers);
        let recorder = Recorder::start(cluster, history, journal).await;
        let mut oracles = Self {
            namespace: namespace.to_owned(),
            recorder: recorder.context("failed to read the store")?,
            calls: Calls::default(),
            sessions: Sessions::default(),
            census: Arc::default(),
            clients: JoinSet::new(),
        };
        for server in &inventory.hosts {
            let Some(address) = &server.api else { continue };
            let maps = Api::<ConfigMap>::namespaced(access.client_of(address)?, namespace);
            let client = Client {
                name: server.name.clone(),
                random: Random::from_os(),
                journal: journal.clone(),
                slowness: (duration.as_secs() / FULL_SPEED_DURATION.as_secs()).max(1) as u32,
            };
            let calls = Arc::clone(&oracles.calls);
            let sessions = oracles.sessions.clone();
            let prefix = format!("{CONFIG_MAPS}{namespace}/");
            oracles.clients.spawn(async move {
                let editor = Editor {
                    user: &client,
                    api: maps.clone(),
                    calls,
                };
                let editing = async {
                    for number in 0..u64::MAX {
                        editor.edit(number).await;
                    }
                };
                let applies = async {
                    for number in 0..u64::MAX {
                        applying::apply(&client, &maps, number).await;
                    }
                };
                let watching = watch(&client, maps.clone(), &client.name, &prefix, &sessions);
                tokio::join!(editing, applies, watching);
            });
        }
        oracles.clients.spawn(count_pods(
            inventory.clone(),
            journal.clone(),
            writers,
            Arc::clone(&oracles.census),
        ));
        Ok(oracles)
    }

    /// Ends the recording and judges it. `troubled_at` is the time of the first fault.
    pub async fn finish(mut self, troubled_at: Option<Duration>, time_limit: Duration) -> Vec<Finding> {
        let has_crashed = self.clients.try_join_next().is_some();
        self.clients.shutdown().await;
        let recorded = self
            .recorder
            .finish(time_limit)
            .await
            .map_err(|error| explain(&error));
        let recorded = recorded.and_then(|history| {
            (!has_crashed)
                .then_some(history)
                .ok_or_else(|| "an observer has crashed".to_owned())
        });
        let finding = |promise, check: &dyn Fn(&History) -> Result<String, Breach>| Finding {
            promise,
            result: match recorded.as_ref().map(check) {
                Ok(Ok(detail)) => Judgement::Kept(detail),
                Ok(Err(breach)) => Judgement::Broken(breach.to_string()),
                Err(reason) => Judgement::Unchecked(reason.clone()),
            },
        };
        let calls = self.calls.lock();
        let sessions = self.sessions.take();
        let census = self.census.lock();
        vec![
            finding("the store and the API are linearizable", &|history| {
                history.disagreement.clone().map_or(Ok(()), Err)?;
                history.misapplied.clone().map_or(Ok(()), Err)?;
                identity::check(&history.changes)?;
                responses::check(&history.changes, &self.namespace, &calls)?;
                Ok(format!(
                    "{} calls, {} revisions",
                    calls.len(),
                    history.revisions()
                ))
            }),
            finding("watches are ordered and complete", &|history| {
                watches::check(&history.changes, &sessions)?;
                Ok(format!(
                    "{} events",
                    sessions.iter().map(|session| session.events.len()).sum::<usize>()
                ))
            }),
            finding("one scheduler and one controller manager lead", &|history| {
                history
                    .usurpation
                    .clone()
                    .map_or_else(|| Ok(history.leadership()), Err)
            }),
            finding(
                "a pod is bound once, to a node that takes it and has room",
                &|history| {
                    binding::check(&history.changes, troubled_at, CORDON_GRACE_PERIOD)?;
                    capacity::check(&history.changes)?;
                    Ok(format!(
                        "{} bindings",
                        history
                            .changes
                            .iter()
                            .filter(|change| change.binding().is_some())
                            .count()
                    ))
                },
            ),
            Finding {
                promise: "no pod runs twice",
                result: census.judgement(),
            },
        ]
    }
}

/// Runs until it is dropped.
async fn count_pods(
    inventory: Inventory,
    journal: Journal,
    writers: Arc<Mutex<Writers>>,
    census: Arc<Mutex<Census>>,
) {
    let count = || {
        let mut pods = Vec::new();
        for node in inventory.nodes() {
            match Sandbox::list(node) {
                Ok(sandboxes) => pods.extend(sandboxes.into_iter().map(|sandbox| (&*node.name, sandbox))),
                Err(error) => census.lock().gap = Some(explain(&error)),
            }
        }
        let processes = Sandbox::processes_of(&pods.iter().map(|(_, sandbox)| sandbox).collect::<Vec<_>>());
        let running = pods
            .iter()
            .zip(processes)
            .filter(|(_, processes)| !processes.is_empty());
        let running: Vec<_> = running
            .map(|((node, sandbox), _)| (*node, sandbox.name.clone()))
            .collect();
        let number = running.len();
        let written = writers.lock().check(&running, journal.now());
        running::check(running, journal.now())
            .and(written)
            .map(|()| number)
    };
    loop {
        // A count takes time, in which one pod can end and its successor start. So a breach must show twice.
        let counted = tokio::task::block_in_place(|| count().or_else(|_| count()));
        {
            let mut census = census.lock();
            census.counts += 1;
            census.most = census.most.max(*counted.as_ref().unwrap_or(&0));
            census.breach = census.breach.take().or(counted.err());
        }
        sleep(CENSUS_INTERVAL).await;
    }
}

impl Actor for Client {
    fn name(&self) -> &str {
        &self.name
    }

    fn random(&self) -> &Random {
        &self.random
    }

    fn now(&self) -> Duration {
        self.journal.now()
    }

    fn call_limit(&self) -> Duration {
        CALL_TIMEOUT
    }

    fn think(&self, from: u64, to: u64) -> impl Future<Output = ()> {
        sleep(Duration::from_millis(self.random.below(from..to)) * self.slowness)
    }

    /// A client's task is aborted instead.
    fn is_done(&self) -> bool {
        false
    }
}

#[cfg(test)]
mod tests {
    use super::{Census, Judgement};

    #[test]
    fn a_census_that_has_missed_a_node_proves_nothing() {
        let mut census = Census {
            most: 3,
            ..Census::default()
        };
        std::assert_matches!(census.judgement(), Judgement::Kept(_));
        census.gap = Some("unreadable".to_owned());
        std::assert_matches!(census.judgement(), Judgement::Unchecked(_));
    }
}
