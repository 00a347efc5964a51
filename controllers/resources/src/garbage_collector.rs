//! Garbage collector: deletes objects whose owners no longer exist.
//!
//! Follows every deletable resource, keeps the graph of owner references, and plans for one object at a
//! time. Keys are uids.

mod counts;
mod graph;
mod monitor;
mod orphaned_owners;
mod plan;
mod survey;
#[cfg(test)]
mod tests;

use crate::discovery::group_of_version;
use controllers_runtime::action::Plan;
use controllers_runtime::object::{Key, MetaView};
use controllers_runtime::path_segment::valid_name;
use controllers_runtime::runner::{Context, Controller, Informers, SyncError, Watches};
use futures::future::BoxFuture;
use k8s_openapi::api::apps::v1::{ControllerRevision, DaemonSet, Deployment, ReplicaSet, StatefulSet};
use k8s_openapi::api::batch::v1::Job;
use k8s_openapi::api::coordination::v1::Lease;
use k8s_openapi::api::core::v1::{Endpoints, Node, PersistentVolume, PersistentVolumeClaim, Pod, Service};
use k8s_openapi::api::discovery::v1::EndpointSlice;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::OwnerReference;
use kube::api::GetParams;
use kube::core::PartialObjectMeta;
use kube::core::response::reason::NOT_FOUND;
pub use monitor::Monitor;
use orphaned_owners::OrphanedOwners;
use plan::{Item, Observed, OwnerState};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;
use support::{Env, InjectedBug};
use survey::{Scope, Survey};

/// How often to recheck an object whose owner exists but isn't in the graph yet. Upstream also requeues it
/// (`processAttemptToDeleteWorker`, 1.36).
const UNSEEN_OWNER_RECHECK_INTERVAL: Duration = Duration::from_secs(10);
/// How often a foreground deletion checks whether the graph has the first lists.
const GRAPH_RECHECK_INTERVAL: Duration = Duration::from_millis(250);

pub struct GarbageCollector {
    monitor: Arc<Monitor>,
    injected_bug: InjectedBug,
}

impl GarbageCollector {
    pub fn new(informers: &Informers, monitor: &Arc<Monitor>, env: &Env) -> Self {
        // Other controllers cache these kinds, which have many objects or change often.
        monitor.share::<Pod>(informers);
        monitor.share::<Node>(informers);
        monitor.share::<Lease>(informers);
        monitor.share::<ReplicaSet>(informers);
        monitor.share::<Deployment>(informers);
        monitor.share::<StatefulSet>(informers);
        monitor.share::<DaemonSet>(informers);
        monitor.share::<ControllerRevision>(informers);
        monitor.share::<Job>(informers);
        monitor.share::<Service>(informers);
        monitor.share::<Endpoints>(informers);
        monitor.share::<EndpointSlice>(informers);
        monitor.share::<PersistentVolume>(informers);
        monitor.share::<PersistentVolumeClaim>(informers);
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
        let mut states: BTreeMap<String, OwnerState> = BTreeMap::new();
        for reference in owner_refs {
            let known = self.monitor.read(|graph| graph.owner_state(reference, namespace));
            let state = match known {
                Some(state) => state,
                None => self.fetch_owner_state(reference, namespace, context).await?,
            };
            // Several references may have one uid, and only some of them the right name.
            let merged = states.entry(reference.uid.clone()).or_insert(state);
            *merged = state.min(*merged);
        }
        Ok(states)
    }

    async fn fetch_owner_state(
        &self,
        reference: &OwnerReference,
        namespace: &str,
        context: &Context,
    ) -> Result<OwnerState, SyncError> {
        let group = group_of_version(&reference.api_version);
        let Some(found) = self.monitor.resource_of(group, &reference.kind).await? else {
            let known = self
                .monitor
                .read(|graph| graph.unserved_owner_state(reference, namespace));
            return known.ok_or_else(|| SyncError::UnknownOwnerKind {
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
        let request = requests.get_metadata(valid_name(&reference.name)?, &GetParams::default())?;
        match context.client.request::<PartialObjectMeta>(request).await {
            Ok(owner) if owner.metadata.uid() == reference.uid => Ok(graph::state_of(&owner.metadata)),
            Ok(_) => Ok(OwnerState::Absent),
            // The code alone could be that of a proxy's error page.
            Err(kube::Error::Api(status)) if status.reason == NOT_FOUND => Ok(OwnerState::Absent),
            Err(error) => Err(error.into()),
        }
    }

    async fn observe(
        &self,
        item: Item,
        dependents: Vec<Item>,
        context: &Context,
    ) -> Result<Observed, SyncError> {
        let mut observed = Observed {
            item: item.clone(),
            dependents,
            unlisted: BTreeSet::new(),
            owners: BTreeMap::new(),
            orphaned_owners: OrphanedOwners::default(),
        };
        let namespace = item.meta.namespace();
        let mut needs_orphaned_owners = false;
        if plan::orphans_dependents(&item) {
            let uids = BTreeSet::from([item.meta.uid().to_owned()]);
            let survey = Survey::take(&context.client, &uids, Scope::Namespace(namespace)).await?;
            // The deletion waits for the kinds that all controllers need. So their many objects can be
            // collected without reading the orphaned owners.
            let shared = self.monitor.shared_names();
            if let Some(name) = shared.iter().find(|name| survey.lacks(name)) {
                return Err(SyncError::Unlisted(name.clone()));
            }
            needs_orphaned_owners = !survey.unlisted.is_empty();
            observed.dependents = survey.dependents;
            observed.unlisted = survey.unlisted;
        } else if !item.meta.is_terminating() {
            observed.owners = self.owners(item.meta.owners(), namespace, context).await?;
            let has_lost_owner = observed.owners.values().any(|state| *state == OwnerState::Absent);
            needs_orphaned_owners = has_lost_owner && !self.monitor.is_shared(&item.resource);
        }
        // This comes last, because an owner is added before it disappears.
        if needs_orphaned_owners {
            observed.orphaned_owners = OrphanedOwners::read(&context.client).await?;
        }
        Ok(observed)
    }
}

async fn prune_orphaned_owners(context: &Context) -> Result<Plan, SyncError> {
    let owners = OrphanedOwners::read(&context.client).await?;
    let (uids, resources) = (owners.uids(), owners.resources());
    let survey = Survey::take(&context.client, &uids, Scope::Resources(&resources)).await?;
    Ok(owners.prune(&survey))
}

impl Controller for GarbageCollector {
    fn name(&self) -> &'static str {
        "garbage-collector-controller"
    }

    fn deletion_log_message(&self) -> Option<&'static str> {
        Some("garbage-collected an object whose owners are deleted")
    }

    fn watch(&self, watches: &mut Watches<'_>) {
        self.monitor.report_to(watches.queue());
        self.monitor.start();
    }

    fn is_obsolete(&self, key: &Key) -> bool {
        self.monitor.read(|graph| graph.state(&key.name).is_none())
    }

    fn sync<'a>(&'a self, key: &'a Key, context: &'a Context) -> BoxFuture<'a, Result<Plan, SyncError>> {
        Box::pin(async move {
            let is_ready = self.monitor.is_ready();
            if self.injected_bug.is(support::Bug::GarbageStays) {
                return Ok(Plan::nothing());
            }
            let Some((item, dependents)) = self.monitor.read(|graph| graph.item_with_dependents(&key.name))
            else {
                return Ok(Plan::nothing());
            };
            if orphaned_owners::is_their_map(&item.resource, &item.meta) && !item.meta.is_terminating() {
                return prune_orphaned_owners(context).await;
            }
            let observed = self.observe(item, dependents, context).await?;
            if !is_ready && plan::needs_all_dependents(&observed) {
                return Ok(Plan::wait(GRAPH_RECHECK_INTERVAL));
            }
            let mut plan = plan::plan(&observed);
            let item = &observed.item;
            for owner in item.meta.owners() {
                let Some(state) = observed.owners.get(&owner.uid) else {
                    continue;
                };
                if self
                    .monitor
                    .read(|graph| graph.is_outside(&owner.uid, item.meta.namespace()))
                {
                    plan.actions.prepend([plan::invalid_namespace(item, owner)]);
                }
                if *state == OwnerState::Present
                    && self.monitor.read(|graph| graph.state(&owner.uid).is_none())
                {
                    // The owner may be created and deleted before the watch shows it, and then no event would
                    // requeue this object.
                    plan.schedule_requeue(UNSEEN_OWNER_RECHECK_INTERVAL);
                }
            }
            Ok(plan)
        })
    }

    fn workers(&self) -> usize {
        // Upstream also uses 20 workers.
        20
    }
}
