//! The graph of owners and dependents, by uid.

use super::plan::{Item, OwnerState};
use crate::object::{MetaView, ResourceType};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{ObjectMeta, OwnerReference};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

pub const FOREGROUND: &str = "foregroundDeletion";
pub const ORPHAN: &str = "orphan";

#[derive(Default)]
pub struct Graph {
    items: BTreeMap<String, Item>,
    /// The uids of each owner's dependents, by the owner's uid. The owner itself need not be in the graph.
    dependents: BTreeMap<String, BTreeSet<String>>,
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

    /// Returns the object with this uid and its dependents.
    pub fn item_with_dependents(&self, uid: &str) -> Option<(Item, Vec<Item>)> {
        let item = self.items.get(uid)?.clone();
        let uids = self.dependents.get(uid).into_iter().flatten();
        let dependents = uids.filter_map(|uid| self.items.get(uid));
        Some((item, dependents.cloned().collect()))
    }

    /// Adds or updates an object. Returns the uids of the objects that the collector must recheck. Source:
    /// `graph_builder.go` `processGraphChanges` (1.36).
    pub fn apply(&mut self, resource: &ResourceType, meta: Arc<ObjectMeta>) -> Vec<String> {
        let uid = meta.uid().to_owned();
        let before = self.items.get(&uid).map(|item| Arc::clone(&item.meta));
        let old_owners = before
            .as_ref()
            .map(|meta| meta.owners().to_vec())
            .unwrap_or_default();
        let mut affected = Vec::new();
        if old_owners != meta.owners() {
            for owner in &old_owners {
                self.unlink(&owner.uid, &uid);
                // An owner in foreground deletion may have been waiting for the removal of this reference.
                affected.extend(self.waiting(owner));
            }
            for owner in meta.owners() {
                self.dependents
                    .entry(owner.uid.clone())
                    .or_default()
                    .insert(uid.clone());
                affected.extend(self.waiting(owner));
            }
            // If an owner is unknown or being deleted, this object may have to be deleted.
            let doubtful = |owner: &OwnerReference| self.state(&owner.uid) != Some(OwnerState::Present);
            if meta.owners().iter().any(doubtful) {
                affected.push(uid.clone());
            }
        }
        let was_leaving = before.as_ref().is_some_and(|meta| meta.is_terminating());
        let has_hold = meta.has_finalizer(FOREGROUND) || meta.has_finalizer(ORPHAN);
        if meta.is_terminating() && has_hold {
            affected.push(uid.clone());
            if !was_leaving && meta.has_finalizer(FOREGROUND) {
                affected.extend(self.dependents.get(&uid).into_iter().flatten().cloned());
            }
        }
        let item = Item {
            resource: resource.clone(),
            meta,
        };
        self.items.insert(uid, item);
        affected
    }

    /// Removes an object. Returns the uids to recheck: its dependents, and its owners that are in foreground deletion.
    pub fn remove(&mut self, uid: &str) -> Vec<String> {
        let Some(item) = self.items.remove(uid) else {
            return Vec::new();
        };
        let mut affected: Vec<String> = self.dependents.get(uid).into_iter().flatten().cloned().collect();
        for owner in item.meta.owners() {
            self.unlink(&owner.uid, uid);
            affected.extend(self.waiting(owner));
        }
        affected
    }

    fn waiting(&self, owner: &OwnerReference) -> Option<String> {
        (self.state(&owner.uid) == Some(OwnerState::WaitsForDependents)).then(|| owner.uid.clone())
    }

    fn unlink(&mut self, owner: &str, dependent: &str) {
        if let Some(all) = self.dependents.get_mut(owner) {
            all.remove(dependent);
            if all.is_empty() {
                self.dependents.remove(owner);
            }
        }
    }
}
