//! The simulated cluster of one seed: controllers with outdated views, node agents and users.

use controllers_runtime::action::{Action, Plan};
use controllers_runtime::object::{MetaView, Object, ResourceType};
use controllers_runtime::testing::{TestClient, flat};
use controllers_workloads::{daemonset, deployment, job, replicaset, statefulset};
use jiff::Timestamp;
use k8s_openapi::api::apps::v1::{ControllerRevision, DaemonSet, Deployment, ReplicaSet, StatefulSet};
use k8s_openapi::api::batch::v1::Job;
use k8s_openapi::api::core::v1::{Node, Pod};
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use support::Env;
use test_api::{Api, Violation, World, Write};

/// After this number of rounds without faults, nothing may change any more.
const HEALING: usize = 400;
/// The simulated time between two rounds.
const ROUND_INTERVAL: Duration = Duration::from_secs(1);
const CONTROLLERS: [&str; 5] = ["deployment", "replicaset", "statefulset", "daemonset", "job"];

pub struct Cluster {
    pub api: Api,
    env: Env,
    pub client: TestClient,
    /// The revision at which a controller sees each kind, by the controller's name.
    views: BTreeMap<(&'static str, ResourceType), u64>,
    /// The views of a new leader are less than this many revisions old.
    behind: u64,
}

impl Cluster {
    /// Runs `test` on a new cluster.
    pub fn run<T>(seed: u64, test: impl AsyncFnOnce(Self) -> T) -> T {
        World::run(seed, &[], None, |world| async move {
            world.api.add_invariant(no_force_deletion);
            test(Self {
                client: TestClient::new(&world),
                env: world.env(),
                api: world.api,
                views: BTreeMap::new(),
                behind: 12,
            })
            .await
        })
    }

    /// New leaders begin with current views, as with the real runner.
    pub fn use_fresh_leaders(&mut self) {
        self.behind = 1;
    }

    /// Runs several rounds of controllers and agents, with faults.
    pub async fn run_with_faults(&mut self, rounds: usize) {
        for _ in 0..rounds {
            tokio::time::sleep(ROUND_INTERVAL).await;
            let actor = self.env.random.below(0..CONTROLLERS.len() as u64 + 2) as usize;
            match CONTROLLERS.get(actor) {
                Some(controller) => self.reconcile(controller, true).await,
                None => self.agents(2),
            }
        }
    }

    /// Ends all faults and runs until nothing changes any more.
    pub async fn heal(&mut self) {
        for _ in 0..HEALING {
            tokio::time::sleep(ROUND_INTERVAL).await;
            let before = self.api.revision();
            for controller in CONTROLLERS {
                self.reconcile(controller, false).await;
            }
            self.agents(1);
            if self.api.revision() == before {
                return;
            }
        }
        panic!("the cluster still changes after {HEALING} rounds without a fault");
    }

    fn chance(&self, one_in: u64) -> bool {
        self.env.random.below(0..one_in) == 0
    }

    fn now(&self) -> Timestamp {
        self.env.clock.now()
    }

    /// The current view of a kind for a controller: newer than its previous view, but possibly
    /// older than the current state.
    fn view<K: Object>(&mut self, controller: &'static str, stale: bool) -> Vec<Arc<K>> {
        let view = (controller, ResourceType::for_kind::<K>());
        let from = self.views.get(&view).copied().unwrap_or(0);
        let present = self.api.revision();
        let seen = if stale && !self.chance(3) {
            self.env.random.below(from..present + 1)
        } else {
            present
        };
        self.views.insert(view, seen);
        self.client.list_at(seen)
    }

    /// A controller plans for each of its objects and executes the plans.
    async fn reconcile(&mut self, controller: &'static str, faults: bool) {
        for plan in self.plans(controller, faults) {
            let crash_after = (faults && self.chance(6)).then(|| self.env.random.below(0..3));
            let mut done = 0;
            'plan: for action in &plan.actions {
                for member in flat(std::slice::from_ref(action)) {
                    if crash_after == Some(done) {
                        return self.change_leader(controller);
                    }
                    done += 1;
                    let succeeded = self.client.perform(member).await;
                    if faults && self.chance(10) {
                        // The response is lost, so the outcome is unknown.
                        break 'plan;
                    }
                    if !succeeded {
                        break 'plan;
                    }
                    self.shows(controller, member);
                }
            }
        }
    }

    /// Every later view contains the successful write.
    fn shows(&mut self, controller: &'static str, action: &Action) {
        let resource = match action {
            Action::Create(body) | Action::Update(body) | Action::UpdateStatus(body) => &body.resource,
            Action::Patch { target, .. } => &target.resource,
            Action::Delete(deletion) => &deletion.target.resource,
            _ => return,
        };
        let view = (controller, resource.clone());
        self.views.insert(view, self.api.revision());
    }

    /// Another process becomes leader. All its caches may be behind.
    fn change_leader(&mut self, controller: &'static str) {
        let present = self.api.revision();
        for ((name, _), seen) in &mut self.views {
            if *name == controller {
                let behind = self.env.random.below(0..self.behind);
                *seen = present.saturating_sub(behind);
            }
        }
    }

    fn plans(&mut self, name: &'static str, stale: bool) -> Vec<Plan> {
        let now = self.now();
        let pods = self.view::<Pod>(name, stale);
        match name {
            "deployment" => {
                let sets = self.view::<ReplicaSet>(name, stale);
                let all = self.view::<Deployment>(name, stale).into_iter();
                all.map(|deployment| {
                    let sets = sets.clone();
                    let pods = pods.clone();
                    deployment::plan(&deployment::Observed {
                        deployment,
                        sets,
                        pods,
                        failed: None,
                        now,
                    })
                })
                .collect()
            }
            "replicaset" => {
                let sets = self.view::<ReplicaSet>(name, stale);
                let plan = |set: &Arc<ReplicaSet>| {
                    let set = Arc::clone(set);
                    let sets = sets.clone();
                    let pods = pods.clone();
                    replicaset::plan(&replicaset::Observed {
                        losses: replicaset::Losses::default(),
                        set,
                        pods,
                        sets,
                        failed: None,
                        now,
                    })
                };
                sets.iter().map(plan).collect()
            }
            "statefulset" => {
                let revisions = self.view::<ControllerRevision>(name, stale);
                let all = self.view::<StatefulSet>(name, stale).into_iter();
                all.map(|set| {
                    let pods = pods.clone();
                    let revisions = revisions.clone();
                    statefulset::plan(&statefulset::Observed {
                        set,
                        pods,
                        claims: Vec::new(),
                        revisions,
                        now,
                    })
                })
                .collect()
            }
            "daemonset" => {
                let revisions = self.view::<ControllerRevision>(name, stale);
                let nodes = self.view::<Node>(name, stale);
                let all = self.view::<DaemonSet>(name, stale).into_iter();
                all.map(|set| {
                    let pods = pods.clone();
                    let nodes = nodes.clone();
                    let revisions = revisions.clone();
                    daemonset::plan(&daemonset::Observed {
                        backoff: daemonset::Backoff::default(),
                        set,
                        pods,
                        nodes,
                        revisions,
                        now,
                    })
                })
                .collect()
            }
            _ => {
                let all = self.view::<Job>(name, stale).into_iter();
                all.map(|job| {
                    job::plan(&job::Observed {
                        backoff: job::Backoff::default(),
                        job,
                        pods: pods.clone(),
                        now,
                    })
                })
                .collect()
            }
        }
    }

    /// Scheduler and node agents: start new pods, end those of Jobs, and remove deleted ones.
    fn agents(&mut self, one_in: u64) {
        for pod in self.client.list::<Pod>() {
            let namespace = pod.metadata.namespace();
            let name = pod.metadata.name();
            if !self.chance(one_in) {
                continue;
            }
            let phase = controllers_runtime::pod_state::phase(&pod).to_owned();
            let belongs_to_job = pod.metadata.controller().is_some_and(|owner| owner.kind == "Job");
            let confirmed = pod.metadata.deletion_grace_period_seconds == Some(0);
            if pod.metadata.is_terminating() {
                if !confirmed {
                    self.api.confirm(namespace, name);
                }
            } else if phase == "Pending" {
                let node = wanted_node(&pod).unwrap_or_else(|| "n1".to_owned());
                let since = self.now().to_string();
                let ready = json!([{"type": "Ready", "status": "True", "lastTransitionTime": since}]);
                let running =
                    json!({"spec": {"nodeName": node}, "status": {"phase": "Running", "conditions": ready}});
                self.api.change("pods", namespace, name, running);
            } else if belongs_to_job && phase == "Running" {
                self.api
                    .change("pods", namespace, name, json!({"status": {"phase": "Succeeded"}}));
            }
        }
    }
}

/// No controller may force-delete a pod that may still run.
fn no_force_deletion(write: &Write<'_>) -> Result<(), Violation> {
    let is_removed = |pod: &Value| pod["metadata"]["deletionGracePeriodSeconds"] == 0;
    let may_run = |pod: &Value| {
        let ended = matches!(pod["status"]["phase"].as_str(), Some("Succeeded" | "Failed"));
        !pod["spec"]["nodeName"].is_null() && !ended && !is_removed(pod)
    };
    if write.by != "users" && write.old.is_some_and(may_run) && write.new.is_none_or(is_removed) {
        return Err(format!("the pod {} may run and was force-deleted", write.key.name).into());
    }
    Ok(())
}

/// The only node that a daemon's pod may run on.
fn wanted_node(pod: &Pod) -> Option<String> {
    let affinity = pod.spec.as_ref()?.affinity.as_ref()?.node_affinity.as_ref()?;
    let required = affinity
        .required_during_scheduling_ignored_during_execution
        .as_ref()?;
    let fields = required.node_selector_terms.first()?.match_fields.as_ref()?;
    fields.first()?.values.as_ref()?.first().cloned()
}
