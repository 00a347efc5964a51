//! StatefulSet: pods with stable names and their own volumes, created in order.

mod identity;
mod plan;
mod retention;
mod status;
#[cfg(test)]
mod tests;

pub use plan::{Observed, plan};

use controllers_runtime::action::Plan;
use controllers_runtime::object::{Key, MetaView};
use controllers_runtime::runner::{
    Cache, Children, Context, Controller, Informers, Stems, Urgency, Watches, distinct,
};
use k8s_openapi::api::apps::v1::{ControllerRevision, StatefulSet};
use k8s_openapi::api::core::v1::{PersistentVolumeClaim, Pod};
use kubeclient::Change;
use kuberules::selector;

pub struct StatefulSetController {
    sets: Cache<StatefulSet>,
    pods: Cache<Pod>,
    claims: Cache<PersistentVolumeClaim>,
    revisions: Cache<ControllerRevision>,
    named_pods: Stems<Pod>,
    named_claims: Stems<PersistentVolumeClaim>,
    named_revisions: Stems<ControllerRevision>,
    owned_revisions: Children<ControllerRevision>,
}

impl StatefulSetController {
    pub fn new(informers: &Informers) -> Self {
        Self {
            sets: informers.cache(),
            pods: informers.cache(),
            claims: informers.cache(),
            revisions: informers.cache(),
            named_pods: Stems::numbered(&informers.cache()),
            named_claims: Stems::numbered(&informers.cache()),
            named_revisions: Stems::new(&informers.cache()),
            owned_revisions: Children::new(&informers.cache()),
        }
    }
}

impl Controller for StatefulSetController {
    fn name(&self) -> &'static str {
        "statefulset-controller"
    }

    fn watch(&self, watches: &mut Watches<'_>) {
        watches.objects(&self.sets);
        let urgency = |change: &Change<Pod>| Urgency::for_pod(change).undelayed();
        watches.children_paced(&self.pods, &self.sets, urgency, |set, pod| {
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
            key.filter(|key| sets.get(key).is_some())
                .into_iter()
                .collect::<Vec<_>>()
        });
        // Requeue the set when one of its PVCs appears, is deleted or gets other owners.
        // With `OrderedReady`, the next ordinal waits for each of these.
        let sets = self.sets.index("claim-stem", |set| {
            let stems = identity::claim_stems(set);
            stems
                .map(|stem| format!("{}/{stem}", set.metadata.namespace()))
                .collect()
        });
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
            let stem = meta.name().rsplit_once('-').map_or("", |(stem, _)| stem);
            let sets = sets.get(&format!("{}/{stem}", meta.namespace()));
            sets.iter().map(|set| Key::from_meta(&set.metadata)).collect()
        });
    }

    fn plan(&self, key: &Key, context: &Context) -> Plan {
        let Some(set) = self.sets.get(key) else {
            return Plan::nothing();
        };
        let claims =
            identity::claim_stems(&set).flat_map(|stem| self.named_claims.get(&key.namespace, &stem));
        let claims = distinct(claims);
        let revisions = self.owned_revisions.claimable(set.as_ref()).into_iter();
        plan(&Observed {
            set,
            pods: self.named_pods.get(&key.namespace, &key.name),
            claims,
            revisions: distinct(revisions.chain(self.named_revisions.get(&key.namespace, &key.name))),
            now: context.now,
        })
    }
}
