//! The controller that binds PVCs to PVs and releases them.
//! In its queue, PVC keys have a namespace and PV keys don't.

use super::{
    BIND_COMPLETED, UNCACHED_RECHECK, claims_of, created_object, directories, matching, named_volume,
};
use super::{WITHOUT_VOLUME, claim, claim_key, claims_by_volume, keys_of, pods_by_claim, release};
use controllers_runtime::action::Plan;
use controllers_runtime::object::{Key, MetaView};
use controllers_runtime::path_segment::valid_name;
use controllers_runtime::pod_state;
use controllers_runtime::runner::{Cache, Context, Controller, Informers, SyncError, Watches};
use futures::future::BoxFuture;
use k8s_openapi::api::core::v1::{Node, PersistentVolume, PersistentVolumeClaim, Pod};
use k8s_openapi::api::storage::v1::StorageClass;
use kube::Api;
use kubeclient::Index;
use std::sync::Arc;

/// The value under which PVs without a `claimRef` are indexed. No PVC has this key.
const UNCLAIMED: &str = "";

pub struct VolumeBinder {
    pods_by_claim: Index<Pod>,
    claims_by_volume: Index<PersistentVolumeClaim>,
    volumes_by_claim: Index<PersistentVolume>,
    claims: Cache<PersistentVolumeClaim>,
    volumes: Cache<PersistentVolume>,
    classes: Cache<StorageClass>,
    pods: Cache<Pod>,
    nodes: Cache<Node>,
}

impl VolumeBinder {
    pub fn new(informers: &Informers) -> Self {
        Self {
            pods_by_claim: pods_by_claim(informers),
            claims_by_volume: claims_by_volume(informers),
            volumes_by_claim: informers.cache::<PersistentVolume>().index("claim", |volume| {
                vec![claim_key(volume).map_or_else(|| UNCLAIMED.to_owned(), |claim| claim.to_string())]
            }),
            claims: informers.cache(),
            volumes: informers.cache(),
            classes: informers.cache(),
            pods: informers.cache(),
            nodes: informers.cache(),
        }
    }

    async fn plan_claim(&self, key: &Key, context: &Context) -> Result<Plan, SyncError> {
        let Some(claim) = self.claims.get(key) else {
            return Ok(Plan::nothing());
        };
        let name = named_volume(&claim);
        let mut is_uncached = false;
        let volumes = if name.is_empty() {
            // Read the PVC's own PVs last. A PV that is reserved for it between the two reads is then seen.
            let mut volumes = self.volumes_by_claim.get(UNCLAIMED);
            volumes.extend(self.volumes_by_claim.get(&key.to_string()));
            volumes
        } else {
            let known = self.volumes.get(&Key::cluster(name));
            let finished = claim.metadata.annotation(BIND_COMPLETED).is_some();
            let volume = match known {
                None if finished => {
                    // The cache may be stale, so confirm that the PV is gone before the PVC is
                    // marked as lost.
                    let api = Api::<PersistentVolume>::all(context.client.clone());
                    let live = api.get_opt(valid_name(name)?).await?;
                    is_uncached = live.is_some();
                    live.map(Arc::new)
                }
                known => known,
            };
            volume.into_iter().collect()
        };
        let mut plan = claim::plan(&claim::Observed {
            volumes,
            classes: self.classes.list(),
            waiting: self.waiting(&claim),
            claim,
        });
        if is_uncached {
            plan.schedule_requeue(UNCACHED_RECHECK);
        }
        Ok(plan)
    }

    /// The names of the unscheduled pods that use the PVC.
    fn waiting(&self, claim: &PersistentVolumeClaim) -> Vec<String> {
        if !named_volume(claim).is_empty() {
            return Vec::new();
        }
        let pods = self
            .pods_by_claim
            .get(&Key::from_meta(&claim.metadata).to_string());
        let waiting = pods.iter().filter(|pod| {
            pod_state::node(pod).is_empty() && !pod.metadata.is_terminating() && !pod_state::is_finished(pod)
        });
        waiting.map(|pod| pod.metadata.name().to_owned()).collect()
    }

    async fn plan_volume(&self, key: &Key, context: &Context) -> Result<Plan, SyncError> {
        let Some(volume) = self.volumes.get(key) else {
            return Ok(Plan::nothing());
        };
        let owner = volume.spec.as_ref().and_then(|spec| spec.claim_ref.clone());
        let mut claim = None;
        let mut has_node = true;
        let mut is_uncached = false;
        if let Some(owner) = owner.filter(|_| matching::claim_uid(&volume).is_some()) {
            let namespace = owner.namespace.unwrap_or_default();
            let name = owner.name.unwrap_or_default();
            let same = |claim: &PersistentVolumeClaim| claim.metadata.uid == owner.uid;
            claim = self
                .claims
                .get(&Key::new(&namespace, &name))
                .filter(|claim| same(claim));
            if claim.is_none() {
                // The cache may be stale, so confirm that the PVC is gone before its data is deleted.
                let api =
                    Api::<PersistentVolumeClaim>::namespaced(context.client.clone(), valid_name(&namespace)?);
                claim = api.get_opt(valid_name(&name)?).await?.filter(same).map(Arc::new);
                is_uncached = claim.is_some();
            }
            if claim.is_none()
                && let Some(node) = directories::node_of(&volume)
                && self.nodes.get(&Key::cluster(node)).is_none()
            {
                let api = Api::<Node>::all(context.client.clone());
                has_node = api.get_opt(valid_name(node)?).await?.is_some();
            }
        }
        let mut plan = release::plan(&release::Observed {
            volume,
            claim,
            has_node,
            failed: context.failure.clone(),
        });
        if is_uncached {
            plan.schedule_requeue(UNCACHED_RECHECK);
        }
        Ok(plan)
    }
}

impl Controller for VolumeBinder {
    fn name(&self) -> &'static str {
        "persistentvolume-binder-controller"
    }

    fn watch(&self, watches: &mut Watches<'_>) {
        let volumes = self.volumes_by_claim.clone();
        watches.on(&self.claims, move |change| {
            // A PV may point to a PVC that never names it, because that is deleted or gets another PV.
            let mut keys = keys_of(&volumes.get(&change.key));
            for claim in [&change.old, &change.new].into_iter().flatten() {
                keys.push(Key::from_meta(&claim.metadata));
                let volume = named_volume(claim);
                if !volume.is_empty() {
                    keys.push(Key::cluster(volume));
                }
            }
            keys.sort();
            keys.dedup();
            keys
        });
        let claims = self.claims_by_volume.clone();
        watches.on(&self.volumes, move |change| {
            let mut keys = keys_of(&claims.get(&change.key));
            keys.push(Key::cluster(&change.key));
            for volume in [&change.old, &change.new].into_iter().flatten() {
                let owner = volume.spec.as_ref().and_then(|spec| spec.claim_ref.as_ref());
                keys.extend(owner.map(|owner| {
                    Key::new(
                        owner.namespace.as_deref().unwrap_or_default(),
                        owner.name.as_deref().unwrap_or_default(),
                    )
                }));
            }
            let free = change
                .new
                .as_ref()
                .filter(|volume| !matching::is_claimed(volume) && super::volume_phase(volume) == "Available");
            if let Some(volume) = free {
                let class = super::volume_class(volume);
                let mut waiting = claims.get(WITHOUT_VOLUME);
                waiting.retain(|claim| super::claim_class(claim) == class);
                keys.extend(keys_of(&waiting));
            }
            keys.sort();
            keys.dedup();
            keys
        });
        let claims = self.claims_by_volume.clone();
        watches.on(&self.classes, move |_| keys_of(&claims.get(WITHOUT_VOLUME)));
        watches.on(&self.pods, |change| {
            // A new pod may be the first consumer that a `WaitForFirstConsumer` PVC waits for.
            let Some(pod) = created_object(change) else {
                return Vec::new();
            };
            let namespace = pod.metadata.namespace();
            let keys = claims_of(pod).map(|(name, _)| Key::new(namespace, &name));
            keys.filter(|_| pod_state::node(pod).is_empty()).collect()
        });
    }

    fn sync<'a>(&'a self, key: &'a Key, context: &'a Context) -> BoxFuture<'a, Result<Plan, SyncError>> {
        Box::pin(async move {
            if key.namespace.is_empty() {
                self.plan_volume(key, context).await
            } else {
                self.plan_claim(key, context).await
            }
        })
    }
}
