//! An outside observer of the cluster. It records what the store contains, revision by revision, and checks
//! at the end whether the cluster has reached the users' desired state.

use crate::users::{DesiredStates, DesiredWorkload};
use anyhow::{Context as _, ensure};
use chaos_store::client::Client;
use chaos_store::history::{History, now};
use chaos_store::observer::{Report, look};
use chaos_store::stage::{RunState, Stage};
use chaos_store::workload::recorder;
use chaos_store::{Violation, patience};
use k8s_openapi::api::apps::v1::{Deployment, ReplicaSet, StatefulSet};
use k8s_openapi::api::core::v1::{ConfigMap, Node, Pod};
use kube::api::{Api, ListParams};
use kubeclient::ClientConfig;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;
use support::Env;
use tokio::time::{Instant, sleep, timeout};

const POLL_INTERVAL: Duration = Duration::from_millis(400);
const CALL: Duration = Duration::from_secs(5);
/// The time within which a condition must be met. It exceeds any failover and backoff that these
/// faults can cause.
const BOUND: Duration = Duration::from_secs(150);

/// How to reach the cluster.
#[derive(Debug, Clone)]
pub struct Endpoints {
    /// The store's members, as `Env::net` knows them.
    pub stores: Vec<&'static str>,
    /// Every API server, with the configuration of an administrator who uses only this one.
    pub apis: Vec<(&'static str, ClientConfig)>,
}

/// What the observer needs.
#[derive(Clone)]
pub struct Observer {
    pub env: Env,
    pub endpoints: Endpoints,
    pub nodes: Vec<&'static str>,
    pub history: History,
    pub run_state: RunState,
    pub report: Report,
    pub desired: DesiredStates,
}

impl Observer {
    /// Observes until all conditions are met, or until one can't be met any more.
    pub async fn observe(self) {
        let members: &'static [&'static str] = self.endpoints.stores.clone().leak();
        for member in members {
            let name = format!("recorder-of-{member}");
            let client = Client::new(name, self.env.clone(), &[*member], self.history.clone());
            tokio::spawn(recorder(client, self.run_state.clone()));
        }
        let looking = tokio::spawn(look(
            self.env.clone(),
            members,
            self.run_state.clone(),
            self.report.clone(),
        ));
        let mut checked = self.wait_for_convergence().await;
        if checked.is_ok() {
            // Without this, changes that the recorders haven't received yet would be missing from
            // the history.
            checked = self.until_recorded().await;
        }
        self.report.with(|findings| findings.violation = checked.err());
        self.run_state.enter(Stage::Done);
        looking.abort();
    }

    async fn wait_for_convergence(&self) -> Result<(), Violation> {
        self.eventually("every node becomes ready", async || self.nodes_ready().await)
            .await?;
        self.run_state.set_up();
        while self.run_state.stage() < Stage::Quiet {
            sleep(POLL_INTERVAL).await;
        }
        let since = now();
        self.eventually("every node is ready again", async || self.nodes_ready().await)
            .await?;
        self.eventually("every tenant gets what it waits for", async || {
            let waits = self.desired.waits();
            ensure!(waits.is_empty(), "{}", waits.join("; "));
            Ok(())
        })
        .await?;
        for (api, config) in &self.endpoints.apis {
            let condition = format!("{api} shows what every user wants");
            self.eventually(&condition, async || self.desired_state_at(config).await)
                .await?;
            let condition = format!("{api} shows nothing that should be gone, and only healthy pods");
            self.eventually(&condition, async || self.no_leftovers_at(config).await)
                .await?;
        }
        self.report
            .with(|findings| findings.healed_in = now().saturating_sub(since));
        Ok(())
    }

    /// Waits until every recorder has received everything that happened before this call.
    async fn until_recorded(&self) -> Result<(), Violation> {
        self.eventually(
            "a watcher on every member of the store receives every event",
            async || {
                ensure!(
                    self.run_state.at_work() == 0,
                    "a user is still waiting for a response"
                );
                let maps: Api<ConfigMap> = Api::all(self.first_client()?);
                let listed = maps.list(&ListParams::default()).await?;
                let version = listed
                    .metadata
                    .resource_version
                    .context("a list without a version")?;
                let last: i64 = version.parse()?;
                for member in &self.endpoints.stores {
                    let reached = self.run_state.recorded_of(member);
                    ensure!(
                        reached >= last,
                        "{member} has reported up to revision {reached}, the last one is {last}"
                    );
                }
                Ok(())
            },
        )
        .await
    }

    async fn eventually(
        &self,
        condition: &str,
        look: impl AsyncFn() -> anyhow::Result<()>,
    ) -> Result<(), Violation> {
        let began = Instant::now();
        let bound = patience(BOUND, 100);
        loop {
            let looked = timeout(patience(CALL, 10), look())
                .await
                .context("no response")
                .flatten();
            let complaint = match looked {
                Ok(()) => return Ok(()),
                Err(complaint) => complaint,
            };
            if began.elapsed() > bound {
                return Err(Violation::liveness(
                    condition,
                    format!("not within {bound:?}: {complaint:#}"),
                ));
            }
            sleep(POLL_INTERVAL).await;
        }
    }

    fn client(&self, api: &ClientConfig) -> anyhow::Result<kube::Client> {
        Ok(kubeclient::client(&self.env, api)?)
    }

    fn first_client(&self) -> anyhow::Result<kube::Client> {
        let (_, config) = self
            .endpoints
            .apis
            .first()
            .context("a cluster has an API server")?;
        self.client(config)
    }

    async fn nodes_ready(&self) -> anyhow::Result<()> {
        let nodes: Api<Node> = Api::all(self.first_client()?);
        let nodes = nodes.list(&ListParams::default()).await?.items;
        for name in &self.nodes {
            let node = nodes
                .iter()
                .find(|node| node.metadata.name.as_deref() == Some(name));
            let node = node.with_context(|| format!("{name} is not registered"))?;
            let conditions = node.status.as_ref().and_then(|status| status.conditions.as_ref());
            let ready = conditions
                .into_iter()
                .flatten()
                .any(|condition| condition.type_ == "Ready" && condition.status == "True");
            ensure!(ready, "{name} is not ready");
        }
        Ok(())
    }

    async fn desired_state_at(&self, api: &ClientConfig) -> anyhow::Result<()> {
        let deployments: Api<Deployment> = Api::default_namespaced(self.client(api)?);
        let sets: Api<StatefulSet> = Api::default_namespaced(self.client(api)?);
        for ((kind, name), wanted) in self.desired.all() {
            let found = if kind == "Deployment" {
                deployments
                    .get_opt(&name)
                    .await?
                    .map(|found| deployment_counts(&found))
            } else {
                sets.get_opt(&name).await?.map(|found| stateful_counts(&found))
            };
            match (wanted, found) {
                (None, None) => {}
                (None, Some(_)) => anyhow::bail!("{kind} {name} is still there"),
                (Some(_), None) => anyhow::bail!("{kind} {name} is not there"),
                (Some(wanted), Some(found)) => {
                    let right = found.current
                        && found.image == wanted.image
                        && [found.replicas, found.updated, found.available] == [wanted.replicas; 3];
                    ensure!(right, "{kind} {name}: wanted {wanted:?}, is {found:?}");
                }
            }
        }
        Ok(())
    }

    /// Checks that there are exactly the desired pods, each running on a node with an address of its own, and
    /// no ReplicaSet without its Deployment.
    async fn no_leftovers_at(&self, api: &ClientConfig) -> anyhow::Result<()> {
        let pods: Api<Pod> = Api::default_namespaced(self.client(api)?);
        let sets: Api<ReplicaSet> = Api::default_namespaced(self.client(api)?);
        let mut wanted: BTreeMap<String, i32> = BTreeMap::new();
        let desired = self.desired.all();
        for ((_, name), workload) in &desired {
            wanted.insert(
                name.clone(),
                workload
                    .as_ref()
                    .map_or(0, |workload: &DesiredWorkload| workload.replicas),
            );
        }
        let mut addresses = BTreeSet::new();
        let mut found: BTreeMap<String, i32> = BTreeMap::new();
        for pod in pods.list(&ListParams::default()).await?.items {
            let name = pod.metadata.name.clone().unwrap_or_default();
            let app = pod.metadata.labels.and_then(|labels| labels.get("app").cloned());
            ensure!(
                pod.metadata.deletion_timestamp.is_none(),
                "{name} is still being deleted"
            );
            let status = pod.status.context("a pod without a status")?;
            ensure!(
                status.phase.as_deref() == Some("Running"),
                "{name} is {:?}",
                status.phase
            );
            let address = status.pod_ip.context("a running pod without an address")?;
            ensure!(addresses.insert(address.clone()), "{address} belongs to two pods");
            *found.entry(app.unwrap_or_default()).or_default() += 1;
        }
        for (app, wanted) in wanted {
            let found = found.remove(&app).unwrap_or(0);
            ensure!(found == wanted, "{app} has {found} pods, expected {wanted}");
        }
        ensure!(found.is_empty(), "pods without an owner: {found:?}");
        for set in sets.list(&ListParams::default()).await?.items {
            let owner = set.metadata.owner_references.unwrap_or_default();
            let owner = owner.first().map(|owner| owner.name.clone()).unwrap_or_default();
            let there = matches!(desired.get(&("Deployment", owner.clone())), Some(Some(_)));
            ensure!(there, "a ReplicaSet of {owner:?}, which is gone");
        }
        Ok(())
    }
}

/// The progress of a workload.
#[derive(Debug)]
struct Counts {
    /// Whether its controller has seen the latest change.
    current: bool,
    image: String,
    replicas: i32,
    updated: i32,
    available: i32,
}

fn image(template: Option<&k8s_openapi::api::core::v1::PodTemplateSpec>) -> String {
    let spec = template.and_then(|template| template.spec.as_ref());
    let container = spec.and_then(|spec| spec.containers.first());
    container
        .and_then(|container| container.image.clone())
        .unwrap_or_default()
}

fn deployment_counts(found: &Deployment) -> Counts {
    let status = found.status.clone().unwrap_or_default();
    Counts {
        current: status.observed_generation == found.metadata.generation,
        image: image(found.spec.as_ref().map(|spec| &spec.template)),
        replicas: status.replicas.unwrap_or(0),
        updated: status.updated_replicas.unwrap_or(0),
        available: status.available_replicas.unwrap_or(0),
    }
}

fn stateful_counts(found: &StatefulSet) -> Counts {
    let status = found.status.clone().unwrap_or_default();
    let updated = if status.update_revision == status.current_revision {
        status.replicas
    } else {
        status.updated_replicas.unwrap_or(0)
    };
    Counts {
        current: status.observed_generation == found.metadata.generation,
        image: image(found.spec.as_ref().map(|spec| &spec.template)),
        replicas: status.replicas,
        updated,
        available: status.available_replicas.unwrap_or(0),
    }
}
