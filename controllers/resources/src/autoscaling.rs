//! HorizontalPodAutoscaler: scales a workload according to its metrics.
//!
//! The plan is pure. Its input is the target's scale, its pods, the measurements and recent recommendations.

mod history;
mod limits;
mod metrics;
mod node_usage;
mod plan;
mod replicas;
mod status;
#[cfg(test)]
mod tests;

use crate::discovery::group_of_version;
use crate::garbage_collector::Monitor;
use anyhow::{Context as _, anyhow};
use controllers_runtime::action::Plan;
use controllers_runtime::object::{Key, MetaView, ResourceType};
use controllers_runtime::path_segment::valid_name;
use controllers_runtime::runner::{Cache, Context, Controller, Informers, Labeled, SyncError, Watches};
use futures::future::BoxFuture;
use history::History;
use k8s_openapi::api::autoscaling::v2::{CrossVersionObjectReference, HorizontalPodAutoscaler};
use k8s_openapi::api::core::v1::Pod;
use kubeclient::RequestError;
use kuberules::selector::{self, Selector};
use metrics::{Metrics, TargetPods};
use parking_lot::Mutex;
use plan::{Observed, SelectorError, Target, plan};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

/// How often each HPA is reconciled. Source: `--horizontal-pod-autoscaler-sync-period` (1.36).
const PERIOD: Duration = Duration::from_secs(15);
/// The maximum number of metrics read per HPA; each costs a request and a sample per pod. Further metrics
/// count as failed, which prevents scaling down.
const MAX_METRICS: usize = 100;

pub struct AutoscalingController {
    autoscalers: Cache<HorizontalPodAutoscaler>,
    pods: Labeled<Pod>,
    /// Provides discovery data, to map the target's kind to its resource.
    monitor: Arc<Monitor>,
    metrics: Metrics,
    states: Mutex<BTreeMap<Key, AutoscalerState>>,
}

#[derive(Default)]
struct AutoscalerState {
    uid: String,
    history: History,
    /// The selector of the pods that the HPA scales.
    selector: Option<Selector>,
}

impl AutoscalingController {
    pub fn new(informers: &Informers, monitor: &Arc<Monitor>) -> Self {
        Self {
            autoscalers: informers.cache(),
            pods: Labeled::new(&informers.cache()),
            monitor: Arc::clone(monitor),
            metrics: Metrics::default(),
            states: Mutex::default(),
        }
    }

    /// Reads the `scale` subresource of the HPA's target.
    async fn target(
        &self,
        reference: &CrossVersionObjectReference,
        namespace: &str,
        context: &Context,
    ) -> anyhow::Result<Target> {
        let group = group_of_version(reference.api_version.as_deref().unwrap_or_default());
        let resource = resource_of(&self.monitor, group, &reference.kind)
            .await
            .map_err(RequestError)?
            .with_context(|| format!("no matches for kind \"{}\" in group \"{group}\"", reference.kind))?;
        let name = valid_name(&reference.name)?;
        let request = resource.requests(namespace).get_subresource("scale", name)?;
        let scale = context.client.request(request).await.map_err(RequestError)?;
        Ok(Target { resource, scale })
    }

    /// Drops the state of an earlier HPA with the same name.
    fn forget_predecessor(&self, key: &Key, uid: &str) {
        let mut states = self.states.lock();
        let state = states.entry(key.clone()).or_default();
        if state.uid != uid {
            *state = AutoscalerState {
                uid: uid.to_owned(),
                ..AutoscalerState::default()
            };
        }
    }

    /// The pods that `target` selects.
    fn pods(&self, key: &Key, target: &Target) -> Result<Vec<Arc<Pod>>, SelectorError> {
        let text = target.selector();
        if text.is_empty() {
            return Err(SelectorError::Missing);
        }
        let wanted = selector::parse(text).map_err(SelectorError::Invalid)?;
        let pods = self.pods.matching(&key.namespace, &wanted);
        // The pods of one revision have the same labels, so one of them stands for all.
        let mut samples: Vec<_> = pods.iter().map(|pod| &pod.metadata).collect();
        samples.dedup_by(|a, b| a.labels == b.labels);
        let mut states = self.states.lock();
        states.entry(key.clone()).or_default().selector = Some(wanted);
        let neighbors = states
            .range(Key::new(&key.namespace, "")..)
            .take_while(|(other, _)| other.namespace == key.namespace);
        let others = neighbors.filter(|(_, state)| {
            let selector = state.selector.as_ref();
            selector.is_some_and(|selector| {
                samples
                    .iter()
                    .any(|meta| selector.matches_labels(|key| meta.label(key)))
            })
        });
        let all: Vec<String> = others.map(|(other, _)| other.to_string()).collect();
        if all.len() > 1 {
            return Err(SelectorError::Ambiguous {
                selector: text.to_owned(),
                autoscalers: all.join(" "),
            });
        }
        Ok(pods)
    }
}

/// Maps a kind to its resource. Common kinds are built in; others are looked up in the discovery data.
async fn resource_of(
    monitor: &Monitor,
    group: &str,
    kind: &str,
) -> Result<Option<ResourceType>, kube::Error> {
    let known = match (group, kind) {
        ("apps", "Deployment") => "deployments",
        ("apps", "ReplicaSet") => "replicasets",
        ("apps", "StatefulSet") => "statefulsets",
        ("", "ReplicationController") => "replicationcontrollers",
        _ => {
            return Ok(monitor
                .resource_of(group, kind)
                .await?
                .map(|found| found.resource));
        }
    };
    Ok(Some(ResourceType {
        group: group.to_owned(),
        version: "v1".to_owned(),
        kind: kind.to_owned(),
        plural: known.to_owned(),
    }))
}

impl Controller for AutoscalingController {
    fn name(&self) -> &'static str {
        "horizontal-pod-autoscaler-controller"
    }

    fn watch(&self, watches: &mut Watches<'_>) {
        watches.on(&self.autoscalers, |change| {
            let spec = |hpa: &Option<Arc<HorizontalPodAutoscaler>>| hpa.as_ref().map(|hpa| hpa.spec.clone());
            let object = change.new.as_ref().or(change.old.as_ref());
            let changed = object.filter(|_| spec(&change.old) != spec(&change.new));
            changed
                .map(|hpa| Key::from_meta(&hpa.metadata))
                .into_iter()
                .collect()
        });
    }

    fn sync<'a>(&'a self, key: &'a Key, context: &'a Context) -> BoxFuture<'a, Result<Plan, SyncError>> {
        Box::pin(async move {
            let Some(autoscaler) = self.autoscalers.get(key) else {
                self.states.lock().remove(key);
                return Ok(Plan::nothing());
            };
            self.forget_predecessor(key, autoscaler.metadata.uid());
            let spec = autoscaler.spec.clone();
            let target = self.target(&spec.scale_target_ref, &key.namespace, context).await;
            let pods = match &target {
                Ok(target) => self.pods(key, target),
                Err(_) => Ok(Vec::new()),
            };
            let mut readings = Vec::new();
            if let (Ok(target), Ok(pods)) = (&target, &pods) {
                let measured = TargetPods {
                    namespace: &key.namespace,
                    selector: target.selector(),
                    pods,
                };
                for metric in spec.metrics.iter().flatten() {
                    if readings.len() == MAX_METRICS {
                        readings.push(Err(anyhow!("only the first {MAX_METRICS} metrics are read")));
                        break;
                    }
                    readings.push(self.metrics.read(metric, measured, context).await);
                }
            }
            let mut states = self.states.lock();
            let history = &mut states.entry(key.clone()).or_default().history;
            let mut plan = plan(
                &Observed {
                    autoscaler,
                    target,
                    pods,
                    readings,
                    failed: context.failure.clone(),
                    now: context.now,
                },
                history,
            );
            plan.schedule_requeue(PERIOD);
            Ok(plan)
        })
    }
}
