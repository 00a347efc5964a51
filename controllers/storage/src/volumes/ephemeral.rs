//! Generic ephemeral volumes: creates the PVCs that live as long as their pod
//! (`ephemeral.volumeClaimTemplate`). Source: `pkg/controller/volume/ephemeral/controller.go` (1.36).

use super::{claims_of, created_object, deleted_object, keys_of, pods_by_claim};
use controllers_runtime::action::{Action, Plan};
use controllers_runtime::object::{Key, MetaView, controller_reference};
use controllers_runtime::pod_state;
use controllers_runtime::runner::{Cache, Context, Controller, Informers, Watches};
use k8s_openapi::api::core::v1::{PersistentVolumeClaim, Pod};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use kubeclient::Index;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

/// How often to recheck a pod whose PVC name is taken by a claim that it doesn't own.
const RECHECK_INTERVAL: Duration = Duration::from_secs(30);

pub fn plan(pod: &Pod, claims: &[Arc<PersistentVolumeClaim>]) -> Plan {
    if pod.metadata.is_terminating() || pod_state::is_finished(pod) {
        return Plan::nothing();
    }
    let mut plan = Plan::nothing().with_event_owner(pod);
    let volumes = pod.spec.iter().flat_map(|spec| spec.volumes.iter().flatten());
    let claims: BTreeMap<_, _> = claims
        .iter()
        .map(|claim| (claim.metadata.name(), claim))
        .collect();
    for volume in volumes {
        if plan.actions.is_truncated() {
            break;
        }
        let Some(template) = volume
            .ephemeral
            .as_ref()
            .and_then(|ephemeral| ephemeral.volume_claim_template.as_ref())
        else {
            continue;
        };
        let name = format!("{}-{}", pod.metadata.name(), volume.name);
        match claims.get(name.as_str()) {
            Some(claim) if claim.metadata.is_controlled_by(pod.metadata.uid()) => {}
            Some(_) => {
                let namespace = pod.metadata.namespace();
                let message = format!(
                    "ephemeral volume {}: PVC {namespace}/{name} was not created for pod {namespace}/{} (pod is not owner)",
                    volume.name,
                    pod.metadata.name()
                );
                plan.push(Action::record(pod, true, "FailedBinding", message));
                plan.schedule_requeue(RECHECK_INTERVAL);
            }
            None => {
                let meta = template.metadata.clone().unwrap_or_default();
                plan.push(Action::create(&PersistentVolumeClaim {
                    metadata: ObjectMeta {
                        name: Some(name),
                        namespace: pod.metadata.namespace.clone(),
                        labels: meta.labels,
                        annotations: meta.annotations,
                        owner_references: Some(vec![controller_reference::<Pod>(&pod.metadata)]),
                        ..ObjectMeta::default()
                    },
                    spec: Some(template.spec.clone()),
                    status: None,
                }));
            }
        }
    }
    plan
}

pub struct EphemeralVolumeController {
    pods: Cache<Pod>,
    pods_by_claim: Index<Pod>,
    claims: Cache<PersistentVolumeClaim>,
}

impl EphemeralVolumeController {
    pub fn new(informers: &Informers) -> Self {
        Self {
            pods: informers.cache(),
            pods_by_claim: pods_by_claim(informers),
            claims: informers.cache(),
        }
    }
}

impl Controller for EphemeralVolumeController {
    fn name(&self) -> &'static str {
        "ephemeral-volume-controller"
    }

    fn watch(&self, watches: &mut Watches<'_>) {
        watches.on(&self.pods, |change| {
            let has_claims = |pod: &&Arc<Pod>| claims_of(pod).any(|(_, ephemeral)| ephemeral);
            let pod = created_object(change).filter(has_claims);
            pod.map(|pod| Key::from_meta(&pod.metadata)).into_iter().collect()
        });
        let pods = self.pods_by_claim.clone();
        watches.on(&self.claims, move |change| {
            // A deleted PVC is created again, whoever owned it.
            match deleted_object(change) {
                Some(_) => keys_of(&pods.get(&change.key)),
                None => Vec::new(),
            }
        });
    }

    fn plan(&self, key: &Key, _context: &Context) -> Plan {
        let Some(pod) = self.pods.get(key) else {
            return Plan::nothing();
        };
        let claims =
            claims_of(&pod).filter_map(|(name, _)| self.claims.get(&Key::new(&key.namespace, &name)));
        plan(&pod, &claims.collect::<Vec<_>>())
    }
}
