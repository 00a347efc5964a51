//! Garbage collector: deletes objects whose owners no longer exist.
//!
//! Follows every deletable resource, keeps the graph of owner references, and plans for one object at a
//! time. Keys are uids.

mod counts;
mod graph;
mod monitor;
mod plan;
#[cfg(test)]
mod tests;

use crate::discovery::list_metadata;
use controllers_runtime::action::Plan;
use controllers_runtime::object::{Key, MetaView};
use controllers_runtime::path_segment::path_segment;
use controllers_runtime::runner::{Context, Controller, Informers, SyncError, Watches};
use futures::future::BoxFuture;
use futures::stream::{self, StreamExt as _, TryStreamExt as _};
use k8s_openapi::api::apps::v1::{ControllerRevision, DaemonSet, Deployment, ReplicaSet, StatefulSet};
use k8s_openapi::api::batch::v1::Job;
use k8s_openapi::api::coordination::v1::Lease;
use k8s_openapi::api::core::v1::{Endpoints, Node, PersistentVolume, PersistentVolumeClaim, Pod, Service};
use k8s_openapi::api::discovery::v1::EndpointSlice;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::OwnerReference;
use kube::api::GetParams;
use kube::core::PartialObjectMeta;
pub use monitor::Monitor;
use plan::{Item, Observed, OwnerState};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use support::{Env, InjectedBug};

/// How often to recheck an object whose owner exists but isn't in the graph yet. Upstream also requeues it
/// (`processAttemptToDeleteWorker`, 1.36).
const UNSEEN_OWNER_RECHECK_INTERVAL: Duration = Duration::from_secs(10);
/// How many resources are listed concurrently to find the dependents to orphan.
const CONCURRENT_LISTS: usize = 16;

pub struct GarbageCollector {
    monitor: Arc<Monitor>,
    injected_bug: InjectedBug,
}

impl GarbageCollector {
    pub fn new(informers: &Informers, monitor: &Arc<Monitor>, env: &Env) -> Self {
        // Other controllers cache these kinds, which have many objects or change often.
        monitor.share(informers.of::<Pod>().store());
        monitor.share(informers.of::<Node>().store());
        monitor.share(informers.of::<Lease>().store());
        monitor.share(informers.of::<ReplicaSet>().store());
        monitor.share(informers.of::<Deployment>().store());
        monitor.share(informers.of::<StatefulSet>().store());
        monitor.share(informers.of::<DaemonSet>().store());
        monitor.share(informers.of::<ControllerRevision>().store());
        monitor.share(informers.of::<Job>().store());
        monitor.share(informers.of::<Service>().store());
        monitor.share(informers.of::<Endpoints>().store());
        monitor.share(informers.of::<EndpointSlice>().store());
        monitor.share(informers.of::<PersistentVolume>().store());
        monitor.share(informers.of::<PersistentVolumeClaim>().store());
        Self {
            monitor: Arc::clone(monitor),
            injected_bug: env.injected_bug,
        }
    }

    /// Determines the state of each owner. Owners that aren't in the graph are read from the API server,
    /// because a lagging watch must not cause the deletion of an object whose owner exists.
    async fn owners(
        &self,
        owner_refs: &[OwnerReference],
        namespace: &str,
        context: &Context,
    ) -> Result<BTreeMap<String, OwnerState>, SyncError> {
        let mut states = BTreeMap::new();
        for reference in owner_refs {
            let known = self.monitor.read(|graph| graph.state(&reference.uid));
            let state = match known {
                Some(state) => state,
                None => self.fetch_owner_state(reference, namespace, context).await?,
            };
            states.insert(reference.uid.clone(), state);
        }
        Ok(states)
    }

    async fn fetch_owner_state(
        &self,
        reference: &OwnerReference,
        namespace: &str,
        context: &Context,
    ) -> Result<OwnerState, SyncError> {
        let group = reference
            .api_version
            .split_once('/')
            .map_or("", |(group, _)| group);
        let Some(found) = self.monitor.resource_of(group, &reference.kind) else {
            return Err(SyncError::UnknownOwnerKind {
                api_version: reference.api_version.clone(),
                kind: reference.kind.clone(),
            });
        };
        if found.namespaced && namespace.is_empty() {
            // A cluster-scoped object names a namespaced owner, which can't be looked up. So keep the object.
            return Ok(OwnerState::Present);
        }
        let requests = found
            .resource
            .requests(if found.namespaced { namespace } else { "" });
        let request = requests.get_metadata(&path_segment(&reference.name)?, &GetParams::default())?;
        match context.client.request::<PartialObjectMeta>(request).await {
            Ok(owner) if owner.metadata.uid() == reference.uid => Ok(graph::state_of(&owner.metadata)),
            Ok(_) => Ok(OwnerState::Absent),
            Err(kube::Error::Api(status)) if status.code == 404 => Ok(OwnerState::Absent),
            Err(error) => Err(error.into()),
        }
    }

    /// Lists the dependents to orphan from the API server. A dependent that a watch hasn't delivered yet
    /// would otherwise be collected once its owner is gone. Upstream trusts its watches here.
    async fn dependents(&self, owner: &Item, context: &Context) -> Result<Vec<Item>, SyncError> {
        let uid = owner.meta.uid();
        let namespace = owner.meta.namespace();
        // A namespaced owner has no dependents outside its namespace.
        let resources = self.monitor.collected().into_iter();
        let resources = resources.filter(|found| found.namespaced || namespace.is_empty());
        let listed: Vec<Vec<Item>> = stream::iter(resources)
            .map(|found| async move {
                let resource = Arc::new(found.resource.clone());
                list_metadata(&context.client, &found, namespace, |object| {
                    let is_dependent = object.metadata.owners().iter().any(|owner| owner.uid == uid);
                    is_dependent.then(|| Item {
                        resource: Arc::clone(&resource),
                        meta: Arc::new(object).into(),
                    })
                })
                .await
            })
            .buffered(CONCURRENT_LISTS)
            .try_collect()
            .await?;
        Ok(listed.into_iter().flatten().collect())
    }
}

impl Controller for GarbageCollector {
    fn name(&self) -> &'static str {
        "garbage-collector-controller"
    }

    fn deletion_log_message(&self) -> Option<&'static str> {
        Some("garbage-collected an object whose owners are deleted")
    }

    fn watch(&self, watches: &mut Watches<'_>) {
        self.monitor.start(watches.queue());
    }

    fn is_obsolete(&self, key: &Key) -> bool {
        self.monitor.read(|graph| graph.state(&key.name).is_none())
    }

    fn sync<'a>(&'a self, key: &'a Key, context: &'a Context) -> BoxFuture<'a, Result<Plan, SyncError>> {
        Box::pin(async move {
            let is_complete = self.monitor.is_complete();
            if self.injected_bug.is(support::Bug::GarbageStays) {
                return Ok(Plan::nothing());
            }
            let Some((item, mut dependents)) =
                self.monitor.read(|graph| graph.item_with_dependents(&key.name))
            else {
                return Ok(Plan::nothing());
            };
            if plan::orphans_dependents(&item) {
                dependents = self.dependents(&item, context).await?;
            }
            let owners = self
                .owners(item.meta.owners(), item.meta.namespace(), context)
                .await?;
            let unseen = self.monitor.read(|graph| {
                let mut owners = owners.iter();
                owners.any(|(uid, state)| *state == OwnerState::Present && graph.state(uid).is_none())
            });
            let observed = Observed {
                item,
                dependents,
                owners,
            };
            // Wait for all informers to sync only if the decision depends on the full set of dependents.
            // Otherwise one unlistable resource would stop all garbage collection.
            if !is_complete && plan::needs_all_dependents(&observed) {
                return Err(SyncError::NotSynced);
            }
            let mut plan = plan::plan(&observed);
            if unseen {
                // The owner may be created and deleted before the watch shows it, and then no event would
                // requeue this object.
                plan.schedule_requeue(UNSEEN_OWNER_RECHECK_INTERVAL);
            }
            Ok(plan)
        })
    }

    fn workers(&self) -> usize {
        // Upstream also uses 20 workers.
        20
    }
}
