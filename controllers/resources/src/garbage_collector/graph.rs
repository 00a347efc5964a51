//! The graph of owners and dependents, by uid.
//!
//! For each object, it holds the uid once, and pointers to the resource and to the metadata.

use super::orphaned_owners;
use super::plan::{Item, OwnerState, SharedMeta};
use controllers_runtime::object::{Key, MetaView, ResourceType};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{ObjectMeta, OwnerReference};
use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;

pub const FOREGROUND: &str = "foregroundDeletion";
pub const ORPHAN: &str = "orphan";

#[derive(Default)]
pub struct Graph {
    items: HashMap<Arc<str>, Item>,
    /// The uids of each owner's dependents, by the owner's uid. The owner itself need not be in the graph.
    dependents: HashMap<String, BTreeSet<Arc<str>>>,
    /// The owners whose deletion a watch has reported, for as long as they have dependents.
    deleted: HashMap<String, Item>,
}

pub fn state_of(owner: &ObjectMeta) -> OwnerState {
    if owner.is_terminating() && owner.has_finalizer(FOREGROUND) {
        OwnerState::WaitsForDependents
    } else {
        OwnerState::Present
    }
}

impl Graph {
    pub fn state(&self, uid: &str) -> Option<OwnerState> {
        self.items.get(uid).map(|item| state_of(&item.meta))
    }

    /// The state of the owner that an object in `namespace` names.
    /// `None` unless the graph has its uid, in that namespace or in none.
    pub fn owner_state(&self, reference: &OwnerReference, namespace: &str) -> Option<OwnerState> {
        let owner = self.items.get(reference.uid.as_str())?;
        owner.may_own_in(namespace).then(|| state_of(&owner.meta))
    }

    /// The state of an owner whose kind isn't served, such as one that was deleted with its CRD.
    pub fn unserved_owner_state(&self, reference: &OwnerReference, namespace: &str) -> Option<OwnerState> {
        let owner = self.deleted.get(&reference.uid)?;
        owner.may_own_in(namespace).then_some(OwnerState::Absent)
    }

    /// Whether the object with this uid exists, but can't own objects in `namespace`.
    pub fn is_outside(&self, uid: &str, namespace: &str) -> bool {
        self.items
            .get(uid)
            .is_some_and(|owner| !owner.may_own_in(namespace))
    }

    /// The key under which an object is queued: its namespace, if known, and its uid.
    pub fn key(&self, uid: &str) -> Key {
        Key::new(self.items.get(uid).map_or("", |item| item.meta.namespace()), uid)
    }

    /// Returns the object with this uid and its dependents.
    pub fn item_with_dependents(&self, uid: &str) -> Option<(Item, Vec<Item>)> {
        let item = self.items.get(uid)?.clone();
        let uids = self.dependents.get(uid).into_iter().flatten();
        let dependents = uids.filter_map(|uid| self.items.get(uid));
        Some((item, dependents.cloned().collect()))
    }

    /// Adds or updates an object. Returns the uids of the objects that the collector must recheck. Source:
    /// `graph_builder.go` `processGraphChanges` (1.36).
    pub fn apply(&mut self, resource: &Arc<ResourceType>, meta: SharedMeta) -> Vec<String> {
        let (uid, before) = match self.items.get_key_value(meta.uid()) {
            Some((uid, item)) => (Arc::clone(uid), Some(item.meta.clone())),
            None => (Arc::from(meta.uid()), None),
        };
        if before.is_none() {
            self.deleted.remove(meta.uid());
        }
        let old_owners = before.as_ref().map(|meta| meta.owners()).unwrap_or_default();
        let mut affected = Vec::new();
        if old_owners != meta.owners() {
            for owner in old_owners {
                self.unlink(&owner.uid, &uid);
                // An owner in foreground deletion may have been waiting for the removal of this reference.
                affected.extend(self.waiting(owner));
            }
            for owner in meta.owners() {
                self.dependents
                    .entry(owner.uid.clone())
                    .or_default()
                    .insert(Arc::clone(&uid));
                affected.extend(self.waiting(owner));
            }
            // If an owner is unknown or being deleted, this object may have to be deleted.
            let doubtful = |owner: &OwnerReference| {
                self.owner_state(owner, meta.namespace()) != Some(OwnerState::Present)
            };
            if meta.owners().iter().any(doubtful) {
                affected.push(uid.to_string());
            }
        }
        let was_waiting = before
            .as_ref()
            .is_some_and(|meta| state_of(meta) == OwnerState::WaitsForDependents);
        let has_hold = meta.has_finalizer(FOREGROUND) || meta.has_finalizer(ORPHAN);
        if meta.is_terminating() && has_hold {
            affected.push(uid.to_string());
            if !was_waiting && meta.has_finalizer(FOREGROUND) {
                affected.extend(self.dependents_of(&uid));
            }
        } else if orphaned_owners::is_their_map(resource, &meta) {
            affected.push(uid.to_string());
        }
        let item = Item {
            resource: Arc::clone(resource),
            meta,
        };
        self.items.insert(uid, item);
        affected
    }

    /// Removes a deleted object. Returns the uids to recheck: its dependents, and its owners that are in
    /// foreground deletion.
    pub fn remove(&mut self, uid: &str) -> Vec<String> {
        if self.dependents.contains_key(uid)
            && let Some(item) = self.items.get(uid)
        {
            self.deleted.insert(uid.to_owned(), item.clone());
        }
        self.forget(uid)
    }

    /// Like [`Graph::remove`], for an object that may still exist.
    pub fn forget(&mut self, uid: &str) -> Vec<String> {
        let Some(item) = self.items.remove(uid) else {
            return Vec::new();
        };
        let mut affected = self.dependents_of(uid);
        for owner in item.meta.owners() {
            self.unlink(&owner.uid, uid);
            affected.extend(self.waiting(owner));
        }
        affected
    }

    /// The objects of one resource, in the order of their uids. This visits all objects.
    pub fn for_resource(&self, resource: &ResourceType) -> Vec<SharedMeta> {
        let items = self.items.values().filter(|item| *item.resource == *resource);
        let mut found: Vec<SharedMeta> = items.map(|item| item.meta.clone()).collect();
        found.sort_by(|a, b| a.uid().cmp(b.uid()));
        found
    }

    fn dependents_of(&self, uid: &str) -> Vec<String> {
        let uids = self.dependents.get(uid).into_iter().flatten();
        uids.map(ToString::to_string).collect()
    }

    fn waiting(&self, owner: &OwnerReference) -> Option<String> {
        (self.state(&owner.uid) == Some(OwnerState::WaitsForDependents)).then(|| owner.uid.clone())
    }

    fn unlink(&mut self, owner: &str, dependent: &str) {
        if let Some(all) = self.dependents.get_mut(owner) {
            all.remove(dependent);
            if all.is_empty() {
                self.dependents.remove(owner);
                self.deleted.remove(owner);
            }
        }
    }
}
