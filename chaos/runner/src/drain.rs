//! The fault `drain`: cordons a node, and evicts its pods as their PodDisruptionBudgets allow.
//!
//! The write that cordons a node also annotates it. So healing finds the node after a killed run, and leaves alone
//! one that the user has cordoned.

use crate::namespaces;
use anyhow::Context as _;
use k8s_openapi::api::core::v1::{Node, Pod};
use kube::ResourceExt as _;
use kube::api::{Api, ListParams, Patch, PatchParams};
use parking_lot::Mutex;
use serde_json::json;
use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;
use tokio::task::JoinSet;
use tokio::time::sleep;
use trireme_host::requests;

const CORDONED: &str = "trireme.io/chaos-drain";
/// A budget's refusal is retried after this time.
pub const RETRY_DELAY: Duration = Duration::from_secs(1);

/// The drains of a run.
pub(crate) struct Drains {
    client: kube::Client,
    active: RefCell<BTreeMap<String, Drain>>,
    /// The nodes whose drain has ended, and which may still be cordoned.
    ended: RefCell<BTreeSet<String>>,
}

struct Drain {
    task: JoinSet<()>,
    outcome: Arc<Mutex<Outcome>>,
}

/// What a drain has achieved so far.
#[derive(Default)]
struct Outcome {
    has_met_pods: bool,
    has_moved_application: bool,
    /// A pod whose eviction was refused in the last round.
    refused: Option<String>,
}

impl Drains {
    pub fn new(client: kube::Client) -> Self {
        Self {
            client,
            active: RefCell::default(),
            ended: RefCell::default(),
        }
    }

    /// Drains the node in the background, because another fault may keep the API away for a while.
    pub fn begin(&self, node: &str) {
        let outcome = Arc::<Mutex<Outcome>>::default();
        let (client, name, shared) = (self.client.clone(), node.to_owned(), Arc::clone(&outcome));
        let mut task = JoinSet::new();
        task.spawn(async move {
            while cordon(&client, &name).await.is_err() {
                sleep(RETRY_DELAY).await;
            }
            loop {
                if let Ok(mut progress) = evict_pods(&client, &name).await {
                    let mut outcome = shared.lock();
                    outcome.has_met_pods |= progress.left > 0;
                    outcome.has_moved_application |= progress.moves_application;
                    outcome.refused = progress.refused.pop();
                }
                sleep(RETRY_DELAY).await;
            }
        });
        self.ended.borrow_mut().remove(node);
        self.active
            .borrow_mut()
            .insert(node.to_owned(), Drain { task, outcome });
    }

    pub fn idleness(&self, node: &str) -> Option<String> {
        let active = self.active.borrow();
        let outcome = active.get(node)?.outcome.lock();
        match &outcome.refused {
            Some(pod) if !outcome.has_moved_application => Some(format!(
                "each eviction of pod {pod} was refused; see its PodDisruptionBudget"
            )),
            _ => (!outcome.has_met_pods).then(|| format!("no pod was found to evict from {node}")),
        }
    }

    /// Stops evicting. [`Self::release`] uncordons the node.
    pub async fn end(&self, node: &str) {
        let drain = self.active.borrow_mut().remove(node);
        if let Some(mut drain) = drain {
            self.ended.borrow_mut().insert(node.to_owned());
            drain.task.shutdown().await;
        }
    }

    pub async fn end_all(&self) {
        let nodes: Vec<_> = self.active.borrow().keys().cloned().collect();
        for node in nodes {
            self.end(&node).await;
        }
    }

    /// Uncordons the nodes whose drain has ended.
    pub async fn release(&self) -> anyhow::Result<()> {
        let ended = self.ended.borrow().clone();
        for node in ended {
            uncordon(&self.client, &node).await?;
            self.ended.borrow_mut().remove(&node);
        }
        Ok(())
    }
}

/// Cordons a node, unless it is cordoned already.
pub async fn cordon(client: &kube::Client, name: &str) -> anyhow::Result<()> {
    let nodes = Api::<Node>::all(client.clone());
    let cordoning = async {
        let node = requests::bounded(nodes.get(name)).await?;
        if node.spec.and_then(|spec| spec.unschedulable) != Some(true) {
            let patch =
                json!({"metadata": {"annotations": {CORDONED: "true"}}, "spec": {"unschedulable": true}});
            requests::bounded(nodes.patch(name, &PatchParams::default(), &Patch::Merge(patch))).await?;
        }
        anyhow::Ok(())
    };
    cordoning
        .await
        .with_context(|| format!("failed to cordon {name}"))
}

/// Uncordons a node if a drain has cordoned it.
pub async fn uncordon(client: &kube::Client, name: &str) -> anyhow::Result<()> {
    let nodes = Api::<Node>::all(client.clone());
    let uncordoning = async {
        let node = requests::bounded(nodes.get_opt(name)).await?;
        if node.is_some_and(|node| node.annotations().contains_key(CORDONED)) {
            let patch =
                json!({"metadata": {"annotations": {CORDONED: null}}, "spec": {"unschedulable": null}});
            requests::bounded(nodes.patch(name, &PatchParams::default(), &Patch::Merge(patch))).await?;
        }
        anyhow::Ok(())
    };
    uncordoning
        .await
        .with_context(|| format!("failed to uncordon {name}"))
}

/// Returns the nodes that a drain has cordoned.
pub async fn drained(client: &kube::Client) -> anyhow::Result<Vec<String>> {
    let nodes =
        requests::bounded(Api::<Node>::all(client.clone()).list_metadata(&ListParams::default())).await;
    let nodes = nodes.context("failed to list the nodes")?.into_iter();
    Ok(nodes
        .filter(|node| node.annotations().contains_key(CORDONED))
        .map(|node| node.name_any())
        .collect())
}

/// The state of a drain.
pub struct Progress {
    /// How many of the pods to evict were still there.
    pub left: usize,
    /// Those whose eviction was refused.
    pub refused: Vec<String>,
    /// Whether a pod was evicted that is neither the cluster's nor a test's own.
    moves_application: bool,
}

/// Requests the eviction of each pod of a node once.
pub async fn evict_pods(client: &kube::Client, node: &str) -> anyhow::Result<Progress> {
    let on_node = ListParams::default().fields(&format!("spec.nodeName={node}"));
    let pods = requests::bounded(Api::<Pod>::all(client.clone()).list(&on_node)).await;
    let mut pods = pods
        .with_context(|| format!("failed to list the pods of {node}"))?
        .items;
    pods.retain(is_evictable);
    let (mut refused, mut moves_application) = (Vec::new(), false);
    for pod in pods
        .iter()
        .filter(|pod| pod.metadata.deletion_timestamp.is_none())
    {
        let (namespace, name) = (pod.namespace().unwrap_or_default(), pod.name_any());
        let eviction = json!({"apiVersion": "policy/v1", "kind": "Eviction", "metadata": {"name": name},
            "deleteOptions": {"preconditions": {"uid": pod.uid()}}});
        let request = http::Request::post(format!("/api/v1/namespaces/{namespace}/pods/{name}/eviction"))
            .header(http::header::CONTENT_TYPE, "application/json")
            .body(serde_json::to_vec(&eviction)?)?;
        match requests::bounded(client.request_text(request)).await {
            Ok(_) => moves_application |= namespace != "kube-system" && !namespaces::is_own(&namespace),
            Err(error) if requests::is_status(&error, 404) => {}
            Err(_) => refused.push(format!("{namespace}/{name}")),
        }
    }
    Ok(Progress {
        left: pods.len(),
        refused,
        moves_application,
    })
}

/// Pods of DaemonSets and static pods stay, as with `kubectl drain`. So do pods that nothing would create again.
fn is_evictable(pod: &Pod) -> bool {
    let controller = pod
        .owner_references()
        .iter()
        .find(|owner| owner.controller == Some(true));
    let phase = pod.status.as_ref().and_then(|status| status.phase.as_deref());
    controller.is_some_and(|owner| !matches!(&*owner.kind, "DaemonSet" | "Node"))
        && !matches!(phase, Some("Succeeded" | "Failed"))
}
