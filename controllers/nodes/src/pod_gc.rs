//! Pod garbage collection: deletes excess finished pods, and pods that no node agent will ever remove.
//! Source: `pkg/controller/podgc/gc_controller.go` (1.36).

use controllers_runtime::action::{Action, Deletion, Plan, Target};
use controllers_runtime::object::{Key, MetaView};
use controllers_runtime::runner::{Cache, Context, Controller, Informers, SyncError, Watches};
use controllers_runtime::{node_state, pod_state};
use futures::future::BoxFuture;
use jiff::Timestamp;
use k8s_openapi::api::core::v1::{Node, Pod};
use kube::{Api, ResourceExt as _};
use kubeclient::Index;
use parking_lot::Mutex;
use serde_json::json;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

/// Values of the index of collectable pods. The first one is also the key of its plan.
const UNASSIGNED: &str = "unassigned";
const FINISHED: &str = "finished";
/// The name and the only value of the index of the nodes that are out of service.
const OUT_OF_SERVICE: &str = "out-of-service";

pub struct Observed {
    /// The pods that may be garbage. These include all finished pods if there are too many.
    pub pods: Vec<Arc<Pod>>,
    /// The nodes that are out of service, and those that exist although they are missing from the cache.
    pub nodes: Vec<Arc<Node>>,
    /// For each node that has pods but no Node object, when it was first found missing.
    pub missing_since: BTreeMap<String, Timestamp>,
    /// Finished pods beyond this number are deleted: evicted ones first, then the oldest. Zero keeps all.
    pub threshold: usize,
    /// How long a node must be missing before its pods are deleted, so that a new node has time to register.
    /// The collector runs twice in this time.
    pub delay: Duration,
    pub now: Timestamp,
}

pub fn plan(observed: &Observed) -> Plan {
    let known: BTreeMap<&str, &Node> = observed
        .nodes
        .iter()
        .map(|node| (node.metadata.name(), node.as_ref()))
        .collect();
    let forced = observed.pods.iter().filter_map(|pod| {
        let node = pod_state::node(pod);
        let terminating = pod.metadata.is_terminating();
        let disruption = match known.get(node) {
            _ if node.is_empty() => terminating.then_some(None),
            None => {
                let since = observed.missing_since.get(node)?;
                is_lost(*since, observed.delay, observed.now).then_some(Some("PodGC: node no longer exists"))
            }
            Some(node) => (terminating && is_out_of_service(node)).then_some(None),
        }?;
        // A batch runs its first action alone, so the pod is deleted only after its status is written.
        Some(Action::Batch(force(pod, disruption, observed.now)))
    });
    let mut plan = Plan::nothing();
    plan.actions.sweep(forced.chain(surplus(observed)));
    plan.schedule_requeue(observed.delay / 2);
    plan
}

fn is_lost(missing_since: Timestamp, delay: Duration, now: Timestamp) -> bool {
    Duration::try_from(now.duration_since(missing_since)).is_ok_and(|missing| missing >= delay)
}

/// Force-deletes the pod. An unfinished pod is first marked as failed, because its Job may be waiting for
/// that. With a `disruption` message, it also gets the condition `DisruptionTarget`.
fn force(pod: &Arc<Pod>, disruption: Option<&str>, now: Timestamp) -> Vec<Action> {
    let mut actions = Vec::new();
    if !pod_state::is_finished(pod) {
        let mut status = json!({"phase": "Failed", "observedGeneration": pod.metadata.generation});
        if let Some(message) = disruption {
            status["conditions"] = json!(pod_state::disrupted(pod, "DeletionByPodGC", message, now));
        }
        actions.push(Action::patch_status_seen(pod.as_ref(), json!({"status": status})));
    }
    let has_finalizers = !pod.finalizers().is_empty();
    if has_finalizers
        && pod.metadata.is_terminating()
        && pod.metadata.deletion_grace_period_seconds == Some(0)
    {
        // The pod was already force-deleted and only waits for finalizers, so don't spend another
        // write on it.
        return actions;
    }
    actions.push(Action::Delete(Deletion {
        grace_seconds: Some(0),
        ..Deletion::new(Target::for_object(pod.as_ref()))
    }));
    actions
}

fn surplus(observed: &Observed) -> Vec<Action> {
    let mut finished: Vec<&Arc<Pod>> = observed
        .pods
        .iter()
        .filter(|pod| pod_state::is_finished(pod) && !pod.metadata.is_terminating())
        .collect();
    if observed.threshold == 0 || finished.len() <= observed.threshold {
        return Vec::new();
    }
    finished.sort_by_cached_key(|pod| deletion_order(pod));
    finished.truncate(finished.len() - observed.threshold);
    finished
        .into_iter()
        .map(|pod| Action::delete(pod.as_ref()))
        .collect()
}

fn deletion_order(pod: &Pod) -> (bool, Timestamp, Key) {
    let reason = pod_state::status(pod).and_then(|status| status.reason.as_deref());
    let is_evicted = pod_state::phase(pod) == "Failed" && reason == Some("Evicted");
    (
        !is_evicted,
        pod.metadata.created_at(),
        Key::from_meta(&pod.metadata),
    )
}

fn is_out_of_service(node: &Node) -> bool {
    !node_state::is_ready(node) && node_state::is_out_of_service(node)
}

fn collectable(pod: &Pod) -> Option<&'static str> {
    if pod.metadata.is_terminating() {
        pod_state::node(pod).is_empty().then_some(UNASSIGNED)
    } else {
        pod_state::is_finished(pod).then_some(FINISHED)
    }
}

pub struct PodGcController {
    by_node: Index<Pod>,
    collectable: Index<Pod>,
    out_of_service: Index<Node>,
    pods: Cache<Pod>,
    nodes: Cache<Node>,
    threshold: usize,
    delay: Duration,
    missing_since: Mutex<BTreeMap<String, Timestamp>>,
}

impl PodGcController {
    pub fn new(informers: &Informers, threshold: usize, delay: Duration) -> Self {
        let pods = informers.cache::<Pod>();
        let nodes = informers.cache::<Node>();
        Self {
            by_node: node_state::pods_by_node(&pods),
            collectable: pods.index("collectable", |pod| {
                collectable(pod)
                    .map(str::to_owned)
                    .into_iter()
                    .collect::<Vec<_>>()
            }),
            out_of_service: nodes.index(OUT_OF_SERVICE, |node| {
                is_out_of_service(node)
                    .then(|| OUT_OF_SERVICE.to_owned())
                    .into_iter()
                    .collect::<Vec<_>>()
            }),
            pods,
            nodes,
            threshold,
            delay,
            missing_since: Mutex::new(BTreeMap::new()),
        }
    }

    /// The pods on these nodes, and the finished pods if there are too many.
    fn candidates<'a>(&self, nodes: impl Iterator<Item = &'a str>) -> Vec<Arc<Pod>> {
        let mut pods: Vec<_> = nodes.flat_map(|node| self.by_node.get(node)).collect();
        if self.threshold > 0 && self.collectable.count(FINISHED) > self.threshold {
            pods.extend(self.collectable.get(FINISHED));
        }
        pods.sort_by_cached_key(|pod| Key::from_meta(&pod.metadata));
        pods.dedup_by_key(|pod| Key::from_meta(&pod.metadata));
        pods
    }

    fn missing(&self, now: Timestamp) -> BTreeMap<String, Timestamp> {
        let used = self.by_node.values().into_iter();
        let missing: BTreeSet<String> = used
            .filter(|node| !node.is_empty() && self.nodes.get(&Key::cluster(node)).is_none())
            .collect();
        let mut since = self.missing_since.lock();
        since.retain(|node, _| missing.contains(node));
        for node in missing {
            since.entry(node).or_insert(now);
        }
        since.clone()
    }
}

impl Controller for PodGcController {
    fn name(&self) -> &'static str {
        "pod-garbage-collector-controller"
    }

    fn deletion_log_message(&self) -> Option<&'static str> {
        Some("garbage-collected a pod")
    }

    fn watch(&self, watches: &mut Watches<'_>) {
        watches.once(Key::cluster("all"));
        // Trigger a plan at once for a terminating pod that was never scheduled.
        watches.on(&self.pods, |change| {
            let is_unassigned = change.new.as_deref().and_then(collectable) == Some(UNASSIGNED);
            is_unassigned
                .then(|| Key::cluster(UNASSIGNED))
                .into_iter()
                .collect::<Vec<_>>()
        });
    }

    fn sync<'a>(&'a self, key: &'a Key, context: &'a Context) -> BoxFuture<'a, Result<Plan, SyncError>> {
        Box::pin(async move {
            if key.name == UNASSIGNED {
                return Ok(plan(&Observed {
                    pods: context.rotated_after_failure(self.collectable.get(UNASSIGNED)),
                    nodes: Vec::new(),
                    missing_since: BTreeMap::new(),
                    threshold: 0,
                    delay: self.delay,
                    now: context.now,
                }));
            }
            let mut nodes = self.out_of_service.get(OUT_OF_SERVICE);
            let mut missing_since = self.missing(context.now);
            let names = nodes.iter().map(|node| node.metadata.name());
            let pods = self.candidates(names.chain(missing_since.keys().map(String::as_str)));
            let pods = context.rotated_after_failure(pods);
            let mut unconfirmed = BTreeSet::new();
            for (name, _) in missing_since
                .iter()
                .filter(|(_, since)| is_lost(**since, self.delay, context.now))
            {
                // The cache may be stale, so confirm that the node is gone.
                // Source: `checkIfNodeExists` (1.36).
                let api = Api::<Node>::all(context.client.clone());
                match api.get_opt(name).await {
                    Ok(node) => nodes.extend(node.map(Arc::new)),
                    Err(error) => {
                        tracing::warn!(node = %name, %error, "failed to read a missing node; keeping its pods");
                        unconfirmed.insert(name.clone());
                    }
                }
            }
            missing_since.retain(|name, _| !unconfirmed.contains(name));
            Ok(plan(&Observed {
                pods,
                nodes,
                missing_since,
                threshold: self.threshold,
                delay: self.delay,
                now: context.now,
            }))
        })
    }
}

#[cfg(test)]
mod tests {
    use super::{Observed, plan};
    use controllers_runtime::action::Action;
    use controllers_runtime::testing::{ago, now, object, pod, story};
    use jiff::Timestamp;
    use k8s_openapi::api::core::v1::Node;
    use serde_json::json;
    use std::collections::BTreeMap;
    use std::time::Duration;

    #[test]
    fn lost_unassigned_and_surplus_pods_are_collected() {
        let lost = Timestamp::from_second(500).unwrap();
        let observed = Observed {
            pods: vec![
                pod("fine", None, json!({})),
                pod(
                    "unassigned",
                    None,
                    json!({"metadata": {"deletionTimestamp": ago(1)}, "spec": {"nodeName": null}}),
                ),
                pod("lost", None, json!({"spec": {"nodeName": "gone"}})),
                pod("registering", None, json!({"spec": {"nodeName": "new"}})),
                pod(
                    "old",
                    None,
                    json!({"metadata": {"creationTimestamp": ago(500)}, "status": {"phase": "Failed"}}),
                ),
                pod("young", None, json!({"status": {"phase": "Succeeded"}})),
            ],
            nodes: vec![object::<Node>(json!({"metadata": {"name": "n1"}}))],
            missing_since: BTreeMap::from([("gone".into(), lost), ("new".into(), now())]),
            threshold: 1,
            delay: Duration::from_secs(100),
            now: now(),
        };
        assert_eq!(
            story(&plan(&observed)),
            [
                "patch Pod default/unassigned; delete Pod default/unassigned; patch Pod default/lost; \
                 delete Pod default/lost; delete Pod default/old"
            ]
        );
        assert_eq!(plan(&observed).requeue_after, Some(Duration::from_secs(50)));
    }

    #[test]
    fn pods_that_wait_for_finalizers_leave_room_for_others() {
        let unassigned = |name: &str, finalizers: &[&str], phase: &str| {
            let meta = json!({"deletionTimestamp": ago(1), "deletionGracePeriodSeconds": 0, "finalizers": finalizers});
            pod(
                name,
                None,
                json!({"metadata": meta, "spec": {"nodeName": null}, "status": {"phase": phase}}),
            )
        };
        let observed = Observed {
            pods: vec![
                unassigned("held", &["example.com/held"], "Failed"),
                unassigned("awaited", &["example.com/held"], "Pending"),
                unassigned("free", &[], "Failed"),
            ],
            nodes: Vec::new(),
            missing_since: BTreeMap::new(),
            threshold: 0,
            delay: Duration::from_secs(40),
            now: now(),
        };
        assert_eq!(
            story(&plan(&observed)),
            ["patch Pod default/awaited; delete Pod default/free"]
        );
    }

    #[test]
    fn evicted_pods_go_before_older_ones() {
        let old = json!({"metadata": {"creationTimestamp": ago(500)}, "status": {"phase": "Succeeded"}});
        let evicted = json!({"status": {"phase": "Failed", "reason": "Evicted"}});
        let [old, evicted] = [old, evicted].map(|over| super::deletion_order(&pod("a", None, over)));
        assert!(evicted < old);
    }

    #[test]
    fn the_status_of_an_orphan_tells_its_generation() {
        let orphan = pod("a", None, json!({"metadata": {"generation": 3}}));
        let actions = super::force(&orphan, Some("lost"), now());
        let Action::Patch { patch, .. } = &actions[0] else {
            panic!("{actions:?}")
        };
        assert_eq!(patch["status"]["observedGeneration"], 3);
        assert_eq!(patch["status"]["conditions"][1]["observedGeneration"], 3);
    }
}
