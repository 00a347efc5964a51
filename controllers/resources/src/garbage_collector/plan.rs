//! Decides whether to delete one object, orphan its dependents or remove its finalizer. Source:
//! `pkg/controller/garbagecollector/garbagecollector.go` `attemptToDeleteItem`, `attemptToOrphan` (1.36).
//!
//! Invariants:
//! - An object is deleted only if each of its owners is gone or in foreground deletion. The request has a
//!   resourceVersion precondition, so it fails if the object has gained an owner.
//! - An owner deleted with `orphan` disappears only when no dependent refers to it any more, or when it is
//!   among the [`OrphanedOwners`]. Their dependents are never deleted.

use super::graph::{FOREGROUND, ORPHAN};
use super::orphaned_owners::OrphanedOwners;
use controllers_runtime::action::{Action, Deletion, Event, Plan, Propagation, Target};
use controllers_runtime::compacting::is_replica;
use controllers_runtime::object::{Key, MetaView, ResourceType};
use k8s_openapi::api::core::v1::ObjectReference;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{ObjectMeta, OwnerReference};
use serde_json::{Value, json};
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Deref;
use std::sync::Arc;
use std::time::Duration;

/// How often an orphaning deletion is tried while the list of orphaned owners is full.
const ORPHAN_RETRY_INTERVAL: Duration = Duration::from_secs(60);

#[derive(Clone)]
pub struct Item {
    pub resource: Arc<ResourceType>,
    pub meta: SharedMeta,
}

impl Item {
    /// Whether this object can own objects in `namespace`, which is empty for cluster-scoped ones.
    pub fn may_own_in(&self, namespace: &str) -> bool {
        let own = self.meta.namespace();
        own.is_empty() || own == namespace
    }
}

/// The metadata of an object of any kind. It points to the object in its informer's cache, unless the cache
/// may [compact](controllers_runtime::compacting) that object. A pointer would keep it whole.
#[derive(Clone)]
pub struct SharedMeta(Arc<dyn HasMeta>);

trait HasMeta: Send + Sync {
    fn object_meta(&self) -> &ObjectMeta;
}

impl<K: kube::Resource + Send + Sync> HasMeta for K {
    fn object_meta(&self) -> &ObjectMeta {
        self.meta()
    }
}

struct Copied(ObjectMeta);

impl HasMeta for Copied {
    fn object_meta(&self) -> &ObjectMeta {
        &self.0
    }
}

/// Keeps only the metadata that the graph needs, to avoid storing every label and annotation in the cluster.
pub fn relevant(meta: &ObjectMeta) -> ObjectMeta {
    ObjectMeta {
        name: meta.name.clone(),
        namespace: meta.namespace.clone(),
        uid: meta.uid.clone(),
        resource_version: meta.resource_version.clone(),
        deletion_timestamp: meta.deletion_timestamp.clone(),
        finalizers: meta.finalizers.clone(),
        owner_references: meta.owner_references.clone(),
        ..ObjectMeta::default()
    }
}

impl<K: kube::Resource + Send + Sync + 'static> From<Arc<K>> for SharedMeta {
    fn from(object: Arc<K>) -> Self {
        if is_replica(K::meta(&object)) {
            return Self(Arc::new(Copied(relevant(K::meta(&object)))));
        }
        Self(object)
    }
}

impl Deref for SharedMeta {
    type Target = ObjectMeta;

    fn deref(&self) -> &ObjectMeta {
        self.0.as_ref().object_meta()
    }
}

/// An earlier state outweighs a later one.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum OwnerState {
    Present,
    /// The owner is being deleted in the foreground.
    WaitsForDependents,
    Absent,
}

pub struct Observed {
    pub item: Item,
    /// The object's dependents: from the API server if [`orphans_dependents`] is true, otherwise
    /// from the graph.
    pub dependents: Vec<Item>,
    /// The resources in which further dependents to orphan may be, because they couldn't be listed.
    pub unlisted: BTreeSet<String>,
    /// The state of each of the object's owners, by uid. It is empty for a terminating object.
    pub owners: BTreeMap<String, OwnerState>,
    /// It is read only if `unlisted` isn't empty, or if the object may be a dependent of one of them.
    pub orphaned_owners: OrphanedOwners,
}

/// Whether the object is being deleted with the `orphan` finalizer. Its plan then needs all its dependents.
pub fn orphans_dependents(item: &Item) -> bool {
    item.meta.is_terminating() && item.meta.has_finalizer(ORPHAN)
}

/// Whether the decision for this object requires that the graph has all its dependents.
/// Only foreground deletions do.
pub fn needs_all_dependents(observed: &Observed) -> bool {
    let meta = &observed.item.meta;
    let waits = meta.is_terminating() && meta.has_finalizer(FOREGROUND);
    waits
        || observed
            .owners
            .values()
            .any(|state| *state == OwnerState::WaitsForDependents)
}

pub fn plan(observed: &Observed) -> Plan {
    let item = &observed.item;
    if item.meta.is_terminating() {
        return if orphans_dependents(item) {
            orphan(observed)
        } else if item.meta.has_finalizer(FOREGROUND) {
            foreground(observed).into()
        } else {
            Plan::nothing()
        };
    }
    let state = |owner: &OwnerReference| {
        observed
            .owners
            .get(&owner.uid)
            .copied()
            .unwrap_or(OwnerState::Present)
    };
    let owners = item.meta.owners();
    let kept: Vec<_> = owners
        .iter()
        .filter(|owner| state(owner) == OwnerState::Present)
        .collect();
    if kept.len() == owners.len() {
        return Plan::nothing();
    }
    let is_orphan = owners
        .iter()
        .any(|owner| observed.orphaned_owners.contains(&owner.uid));
    if is_orphan || !kept.is_empty() {
        // The object stays, and loses only its references to deleted owners.
        return vec![with_owners(item, &kept)].into();
    }
    let is_awaited = owners
        .iter()
        .any(|owner| state(owner) == OwnerState::WaitsForDependents);
    let propagation = if is_awaited && !observed.dependents.is_empty() {
        let circular = observed
            .dependents
            .iter()
            .any(|dependent| dependent.meta.is_terminating() && dependent.meta.has_finalizer(FOREGROUND));
        if circular
            && owners
                .iter()
                .any(|owner| owner.block_owner_deletion == Some(true))
        {
            // Break a possible cycle of foreground deletions: this object stops blocking its owners.
            let mut owners = owners.to_vec();
            for owner in &mut owners {
                owner.block_owner_deletion = Some(false);
            }
            return vec![patch(item, json!({"ownerReferences": owners}))].into();
        }
        Propagation::Foreground
    } else if item.meta.has_finalizer(ORPHAN) {
        Propagation::Orphan
    } else if item.meta.has_finalizer(FOREGROUND) {
        Propagation::Foreground
    } else {
        Propagation::Background
    };
    let deletion = Deletion {
        target: target(item),
        propagation: Some(propagation),
        grace_seconds: None,
        resource_version: Some(item.meta.resource_version().to_owned()),
    };
    vec![Action::Delete(deletion)].into()
}

/// Removes the owner reference from each dependent, then the `orphan` finalizer from the owner.
fn orphan(observed: &Observed) -> Plan {
    let owner = &observed.item;
    let uid = owner.meta.uid();
    let mut plan = Plan::nothing();
    plan.actions.sweep(observed.dependents.iter().map(|dependent| {
        let all = dependent.meta.owners().iter();
        let kept: Vec<&OwnerReference> = all.filter(|reference| reference.uid != uid).collect();
        with_owners(dependent, &kept)
    }));
    if !observed.unlisted.is_empty() {
        let Some(addition) = observed.orphaned_owners.add(uid, &observed.unlisted) else {
            let names = observed
                .unlisted
                .iter()
                .map(String::as_str)
                .collect::<Vec<_>>()
                .join(", ");
            plan.push(warning(owner, "FailedOrphan", format!("failed to list {names}")));
            plan.schedule_requeue(ORPHAN_RETRY_INTERVAL);
            return plan;
        };
        plan.push(addition);
    }
    // The finalizer goes last. Once the owner is gone, a dependent that still refers to it is garbage.
    plan.push(without_finalizer(owner, ORPHAN));
    plan
}

/// Removes the `foregroundDeletion` finalizer once no blocking dependent is left.
fn foreground(observed: &Observed) -> Vec<Action> {
    let owner = &observed.item;
    let blocks = |dependent: &&Item| {
        owner.may_own_in(dependent.meta.namespace())
            && dependent.meta.owners().iter().any(|reference| {
                reference.uid == owner.meta.uid() && reference.block_owner_deletion == Some(true)
            })
    };
    if observed.dependents.iter().any(|dependent| blocks(&dependent)) {
        // Each dependent is checked separately, and its deletion triggers another check of this object.
        return Vec::new();
    }
    vec![without_finalizer(owner, FOREGROUND)]
}

/// The event for a reference to an owner in another namespace. Source: `reportInvalidNamespaceOwnerRef`.
pub fn invalid_namespace(item: &Item, owner: &OwnerReference) -> Action {
    let namespace = item.meta.namespace();
    let message = format!(
        "ownerRef [{}/{}, namespace: {namespace}, name: {}, uid: {}] does not exist in namespace {namespace:?}",
        owner.api_version, owner.kind, owner.name, owner.uid
    );
    warning(item, "OwnerRefInvalidNamespace", message)
}

fn warning(item: &Item, reason: &'static str, message: String) -> Action {
    Action::Record(Event {
        regarding: ObjectReference {
            api_version: Some(item.resource.api_version()),
            kind: Some(item.resource.kind.clone()),
            name: item.meta.name.clone(),
            namespace: item.meta.namespace.clone(),
            uid: item.meta.uid.clone(),
            ..ObjectReference::default()
        },
        warning: true,
        reason: reason.into(),
        message,
    })
}

fn with_owners(item: &Item, owners: &[&OwnerReference]) -> Action {
    let owners = Some(owners).filter(|all| !all.is_empty());
    patch(item, json!({"ownerReferences": owners}))
}

fn without_finalizer(item: &Item, finalizer: &str) -> Action {
    let mut finalizers = item.meta.finalizers.clone().unwrap_or_default();
    finalizers.retain(|have| have != finalizer);
    patch(item, json!({"finalizers": finalizers}))
}

fn patch(item: &Item, mut metadata: Value) -> Action {
    metadata["uid"] = json!(item.meta.uid());
    metadata["resourceVersion"] = json!(item.meta.resource_version());
    Action::Patch {
        target: target(item),
        patch: json!({"metadata": metadata}),
        subresource: None,
    }
}

fn target(item: &Item) -> Target {
    Target {
        resource: ResourceType::clone(&item.resource),
        key: Key::from_meta(&item.meta),
        uid: item.meta.uid().to_owned(),
    }
}
