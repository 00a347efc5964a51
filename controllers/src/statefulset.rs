//! StatefulSet: pods with stable names and their own volumes, created in order.

mod identity;
mod plan;
mod retention;
mod status;
#[cfg(test)]
mod tests;

pub use plan::{Observed, plan};

use crate::action::Plan;
use crate::object::{Key, MetaView};
use crate::runner::{Cache, Context, Controller, Informers, Watches};
use k8s_openapi::api::apps::v1::{ControllerRevision, StatefulSet};
use k8s_openapi::api::core::v1::{PersistentVolumeClaim, Pod};
use kuberules::selector;

pub struct StatefulSetController {
    sets: Cache<StatefulSet>,
    pods: Cache<Pod>,
    claims: Cache<PersistentVolumeClaim>,
    revisions: Cache<ControllerRevision>,
}

impl StatefulSetController {
    pub fn new(informers: &Informers) -> Self {
        Self {
            sets: informers.of(),
            pods: informers.of(),
            claims: informers.of(),
            revisions: informers.of(),
        }
    }
}

impl Controller for StatefulSetController {
    fn name(&self) -> &'static str {
        "statefulset-controller"
    }

    fn watch(&self, watches: &mut Watches<'_>) {
        watches.objects(&self.sets);
        watches.children(&self.pods, &self.sets, |set, pod| {
            let spec = set.spec.as_ref();
            spec.is_some_and(|spec| selector::selects(&spec.selector, pod.metadata.labels.as_ref()))
        });
        watches.children(&self.revisions, &self.sets, |set, revision| {
            let spec = set.spec.as_ref();
            spec.is_some_and(|spec| selector::selects(&spec.selector, revision.metadata.labels.as_ref()))
        });
        // A set may be waiting for the name of a pod that it doesn't own.
        let sets = self.sets.clone();
        watches.on(&self.pods, move |change| {
            let gone = change.old.as_ref().filter(|_| change.new.is_none());
            let key = gone.and_then(|pod| {
                let (set, _) = pod.metadata.name().rsplit_once('-')?;
                Some(Key::new(pod.metadata.namespace(), set))
            });
            Vec::from_iter(key.filter(|key| sets.get(key).is_some()))
        });
        // Requeue the set when one of its PVCs appears, is deleted or gets other owners. With `OrderedReady`, the next
        // ordinal waits for each of these.
        let sets = self.sets.clone();
        watches.on(&self.claims, move |change| {
            let meta = match (&change.old, &change.new) {
                (Some(old), Some(new))
                    if old.metadata.uid == new.metadata.uid
                        && old.metadata.owners() == new.metadata.owners() =>
                {
                    return Vec::new();
                }
                (_, Some(claim)) | (Some(claim), _) => &claim.metadata,
                (None, None) => return Vec::new(),
            };
            sets.keys_in(meta.namespace(), |set| identity::has_claim(set, meta.name()))
        });
    }

    fn plan(&self, key: &Key, context: &Context) -> Plan {
        let Some(set) = self.sets.get(key) else {
            return Plan::nothing();
        };
        plan(&Observed {
            set,
            pods: self.pods.list_namespace(&key.namespace),
            claims: self.claims.list_namespace(&key.namespace),
            revisions: self.revisions.list_namespace(&key.namespace),
            now: context.now,
        })
    }
}
