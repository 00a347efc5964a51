//! ResourceClaims (DRA): creates them from templates, removes stale reservations, and deallocates
//! unused claims.
//!
//! The scheduler allocates devices and reserves claims.
//! Source: `pkg/controller/resourceclaim/controller.go` (1.36).

mod plan;
#[cfg(test)]
mod tests;

pub(crate) use plan::{claim_names, users};

use controllers_runtime::action::Plan;
use controllers_runtime::object::{Key, MetaView};
use controllers_runtime::pod_state;
use controllers_runtime::runner::{
    Cache, Children, Context, Controller, Informers, SyncError, Watches, distinct,
};
use futures::future::BoxFuture;
use k8s_openapi::api::core::v1::Pod;
use k8s_openapi::api::resource::v1::{ResourceClaim, ResourceClaimConsumerReference, ResourceClaimTemplate};
use kube::Api;
use kubeclient::Change;
use parking_lot::Mutex;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

/// Prefixes that distinguish pod keys from claim keys in the work queue. Object names can't contain a colon.
const POD_PREFIX: &str = "pod:";
const CLAIM_PREFIX: &str = "claim:";
/// The delay before rechecking a claim that has the finalizer but no allocation. The scheduler adds the
/// finalizer just before it allocates, so a claim that is unchanged after this delay was abandoned.
const SETTLED: Duration = Duration::from_secs(2);

pub struct ResourceClaimController {
    pods: Cache<Pod>,
    claims: Cache<ResourceClaim>,
    owned_claims: Children<ResourceClaim>,
    templates: Cache<ResourceClaimTemplate>,
    /// The last seen resourceVersion of each claim that has the finalizer but no allocation.
    marked: Mutex<BTreeMap<Key, String>>,
}

impl ResourceClaimController {
    pub fn new(informers: &Informers) -> Self {
        Self {
            pods: informers.cache(),
            claims: informers.cache(),
            owned_claims: Children::new(&informers.cache()),
            templates: informers.cache(),
            marked: Mutex::default(),
        }
    }

    fn plan_pod(&self, key: &Key) -> Plan {
        let Some(pod) = self.pods.get(key) else {
            return Plan::nothing();
        };
        let used =
            plan::claim_names(&pod).filter_map(|name| self.claims.get(&Key::new(&key.namespace, name)));
        let claims = distinct(used.chain(self.owned_claims.owned_by(&key.namespace, pod.metadata.uid())));
        plan::for_pod(&pod, &claims, |template| {
            self.templates.get(&Key::new(&key.namespace, template))
        })
    }

    async fn plan_claim(&self, key: &Key, context: &Context) -> Result<Plan, SyncError> {
        let Some(claim) = self.claims.get(key) else {
            self.marked.lock().remove(key);
            return Ok(Plan::nothing());
        };
        let mut gone = BTreeSet::new();
        for user in plan::users(&claim).filter(|user| plan::is_pod(user)) {
            if !self.is_live(user, key, context).await? {
                gone.insert(user.uid.clone());
            }
        }
        let owner = claim.metadata.controller().filter(|owner| owner.kind == "Pod");
        let owner = owner.and_then(|owner| {
            let pod = self.pods.get(&Key::new(&key.namespace, &owner.name))?;
            Some(pod).filter(|pod| pod.metadata.uid() == owner.uid)
        });
        let is_settled = self.is_settled(key, &claim);
        let mut plan = plan::for_claim(&claim, &gone, owner.as_deref(), is_settled);
        if !is_settled {
            plan.schedule_requeue(SETTLED);
        }
        Ok(plan)
    }

    /// Whether a pod in the claim's `reservedFor` may still use it. A pod that isn't cached with this uid is
    /// read from the API server, because the cache may be stale.
    async fn is_live(
        &self,
        user: &ResourceClaimConsumerReference,
        claim: &Key,
        context: &Context,
    ) -> Result<bool, SyncError> {
        let known = self.pods.get(&Key::new(&claim.namespace, &user.name));
        if let Some(pod) = known.filter(|pod| pod.metadata.uid() == user.uid) {
            return Ok(!plan::is_done(&pod));
        }
        let api: Api<Pod> = Api::namespaced(context.client.clone(), &claim.namespace);
        let pod = api.get_opt(&user.name).await?;
        Ok(pod.is_some_and(|pod| pod.metadata.uid() == user.uid && !plan::is_done(&pod)))
    }

    /// Whether the claim can be processed now. A claim that has the finalizer but no allocation must be seen
    /// twice at the same resourceVersion, because the scheduler may be about to allocate it.
    fn is_settled(&self, key: &Key, claim: &ResourceClaim) -> bool {
        let mut marks = self.marked.lock();
        if !plan::is_only_marked(claim) {
            marks.remove(key);
            return true;
        }
        let version = claim.metadata.resource_version().to_owned();
        marks.insert(key.clone(), version.clone()) == Some(version)
    }
}

fn key(prefix: &str, namespace: &str, name: &str) -> Key {
    Key::new(namespace, &format!("{prefix}{name}"))
}

fn pod_key(pod: &Pod) -> Key {
    key(POD_PREFIX, pod.metadata.namespace(), pod.metadata.name())
}

/// The key of a pod that may need claims, and those of the claims of a pod that has ended or was replaced.
fn keys_of_pod(change: &Change<Pod>) -> Vec<Key> {
    let new = change.new.as_deref();
    let waiting = new.filter(|pod| plan::has_claims(pod) && pod_state::is_active(pod));
    let mut keys: Vec<_> = waiting.map(pod_key).into_iter().collect();
    let is_gone = |old: &&Pod| new.is_none_or(|new| new.metadata.uid != old.metadata.uid);
    let gone = change.old.as_deref().filter(is_gone);
    for pod in gone.into_iter().chain(new.filter(|pod| plan::is_done(pod))) {
        let names = plan::claim_names(pod).chain(plan::extended_claim_name(pod));
        keys.extend(names.map(|name| key(CLAIM_PREFIX, pod.metadata.namespace(), name)));
    }
    keys
}

/// The cache keys of the objects with these names in the pod's namespace.
fn in_namespace<'a>(pod: &Pod, names: impl Iterator<Item = &'a str>) -> Vec<String> {
    names
        .map(|name| format!("{}/{name}", pod.metadata.namespace()))
        .collect()
}

impl Controller for ResourceClaimController {
    fn name(&self) -> &'static str {
        "resourceclaim-controller"
    }

    fn watch(&self, watches: &mut Watches<'_>) {
        watches.on(&self.pods, keys_of_pod);
        let pods = self
            .pods
            .index("resource-claim", |pod| in_namespace(pod, plan::claim_names(pod)));
        watches.on(&self.claims, move |change| {
            let Some(claim) = change.new.as_ref().or(change.old.as_ref()) else {
                return Vec::new();
            };
            let namespace = claim.metadata.namespace();
            let name = claim.metadata.name();
            let owner = claim.metadata.controller().filter(|owner| owner.kind == "Pod");
            let owner = owner.map(|owner| key(POD_PREFIX, namespace, &owner.name));
            let mut keys: Vec<Key> = owner.into_iter().collect();
            keys.push(key(CLAIM_PREFIX, namespace, name));
            if plan::has_devices(claim) {
                // Pods that were bound without the scheduler need this controller to reserve the
                // claim for them.
                let pods = pods.get(&change.key);
                let users = pods.iter().filter(|pod| plan::can_be_reserved(claim, pod));
                keys.extend(users.map(|pod| pod_key(pod)));
            }
            keys
        });
        let pods = self.pods.index("resource-claim-template", |pod| {
            in_namespace(pod, plan::template_names(pod))
        });
        watches.on(&self.templates, move |change| {
            let waiting = change.new.iter().flat_map(|_| pods.get(&change.key));
            waiting.map(|pod| pod_key(&pod)).collect()
        });
    }

    fn sync<'a>(&'a self, key: &'a Key, context: &'a Context) -> BoxFuture<'a, Result<Plan, SyncError>> {
        Box::pin(async move {
            if let Some(name) = key.name.strip_prefix(POD_PREFIX) {
                return Ok(self.plan_pod(&Key::new(&key.namespace, name)));
            }
            let name = key.name.strip_prefix(CLAIM_PREFIX).unwrap_or(&key.name);
            self.plan_claim(&Key::new(&key.namespace, name), context).await
        })
    }
}

/// The ResourceClaims that a pod owns or uses.
type Claims = [Arc<ResourceClaim>];
