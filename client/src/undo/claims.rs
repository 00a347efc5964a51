//! PersistentVolumeClaims. One is back only if it has its former volume, because that holds the data.

use super::manifest::{built_in_kind, for_creation, is_terminating, uid};
use super::step::{Action, Step};
use crate::history::difference::remove;
use crate::subject::items;
use kuberules::folder_volumes::{FINALIZER, NODE, PROVISIONER, USED};
use serde_json::{Value, json};

const POLICY: &str = "persistentVolumeReclaimPolicy";

/// The PersistentVolume of a deleted claim.
pub enum Volume {
    /// Not even the history has it.
    Gone,
    Unreadable,
    Found(Value),
    /// Its last state, and what has become of its data.
    Deleted(Value, Files),
}

#[derive(Debug, PartialEq, Eq)]
pub enum Files {
    Present,
    /// The node has set them aside.
    Kept,
    Missing,
    /// This says why.
    Unknown(String),
}

/// A claim that has taken the name of a deleted one.
pub enum Successor {
    /// It has another volume, as when a StatefulSet has replaced the claim. This says what is lost.
    Stranger(String),
    /// It waits for the former volume, as after an undo by a user who may not change volumes.
    Waiting,
}

fn volume_of(object: &Value) -> Option<&str> {
    let name = object["spec"]["volumeName"].as_str();
    name.filter(|name| !name.is_empty() && built_in_kind(object) == "PersistentVolumeClaim")
}

/// Returns `None` unless `present` is a new claim that lacks the volume of `earlier`.
pub fn successor(earlier: &Value, present: &Value) -> Option<Successor> {
    let name = volume_of(earlier)?;
    if earlier["metadata"]["uid"] == present["metadata"]["uid"] || is_terminating(present) {
        return None;
    }
    if volume_of(present) == Some(name) {
        return (present["status"]["phase"] != "Bound").then_some(Successor::Waiting);
    }
    Some(Successor::Stranger(format!(
        "a new claim has this name, but not the volume {name}. If its data still exists, stop what \
         creates the claim, delete the new one, and undo the first deletion with --change"
    )))
}

/// Returns the node that has the directory of a volume of the built-in provisioner.
pub fn node_of(volume: &Value) -> Option<&str> {
    let annotations = &volume["metadata"]["annotations"];
    annotations[NODE]
        .as_str()
        .filter(|_| annotations["pv.kubernetes.io/provisioned-by"] == PROVISIONER)
}

pub fn is_retained(volume: &Value) -> bool {
    volume["spec"][POLICY] == "Retain"
}

/// A directory is created at the first mount, so an unused volume has no files to lose.
pub fn is_unused(volume: &Value) -> bool {
    node_of(volume).is_some() && volume["metadata"]["annotations"][USED].is_null()
}

/// Returns what is written to create a volume again.
fn revived(volume: &Value) -> Value {
    let mut manifest = for_creation(volume);
    // The provisioner takes its finalizer off before it deletes the volume.
    let mut finalizers: Vec<_> = items(&volume["metadata"]["finalizers"])
        .filter_map(Value::as_str)
        .collect();
    if node_of(volume).is_some() && !finalizers.contains(&FINALIZER) {
        finalizers.push(FINALIZER);
        manifest["metadata"]["finalizers"] = json!(finalizers);
    }
    manifest
}

impl Step {
    /// Returns the volume that a claim is to be bound to again.
    pub fn volume(&self) -> Option<&str> {
        volume_of(&self.object).filter(|_| matches!(self.action, Action::Create | Action::Bind))
    }

    pub fn creates_volume(&self) -> bool {
        self.action == Action::Create && built_in_kind(&self.object) == "PersistentVolume"
    }

    /// Whether the volume's last claim was this one. After an earlier undo, that had another UID.
    pub fn had(&self, volume: &Value) -> bool {
        let holder = &volume["spec"]["claimRef"];
        // Only a provisioned volume is known to have served no stranger of the same name.
        let has_same_name = node_of(volume).is_some()
            && holder["name"] == self.name()
            && holder["namespace"] == self.namespace();
        !holder.is_object() || holder["uid"] == uid(&self.earlier) || has_same_name
    }

    /// Whether the volume is on its way out because this claim was deleted.
    pub fn has_doomed(&self, volume: &Value) -> bool {
        let holder = &volume["spec"]["claimRef"]["uid"];
        self.had(volume)
            && holder != uid(&self.object)
            && (is_terminating(volume) || holder.is_string() && !is_retained(volume))
    }

    /// Decides whether a claim gets its volume, waits for it, or asks for a new one. Returns what isn't back.
    ///
    /// In doubt it waits, because a pending claim keeps a StatefulSet from starting with an empty volume.
    pub fn settle_volume(&mut self, volume: &Volume) -> Option<String> {
        let name = self.volume()?.to_owned();
        let data = format!("the data of {}", self.label);
        let fate = match volume {
            Volume::Unreadable => {
                return Some(format!(
                    "{data}: you may not read its volume {name}, so the claim stays pending. If the data still exists, an \
                     administrator brings it back with the same command. If not, replace the claim"
                ));
            }
            Volume::Gone => "is gone",
            Volume::Found(volume) if volume["spec"]["claimRef"]["uid"] == uid(&self.object) => return None,
            Volume::Found(volume) | Volume::Deleted(volume, _) if !self.had(volume) => {
                "has gone to another claim"
            }
            Volume::Found(volume) if !self.has_doomed(volume) => return None,
            Volume::Found(volume) if node_of(volume).is_some() || is_retained(volume) => {
                return Some(format!(
                    "{data}: its volume {name} is still being deleted, so the claim stays pending. Repeat the command when \
                     the volume is gone"
                ));
            }
            Volume::Found(_) => "is being deleted",
            Volume::Deleted(volume, Files::Missing) if !is_unused(volume) => "is gone with its files",
            Volume::Deleted(volume, files) => {
                self.deleted_volume = Some(revived(volume));
                let Files::Unknown(reason) = files else {
                    return None;
                };
                return Some(format!("{data}, unless its node still has the files: {reason}"));
            }
        };
        let consequence = if self.action == Action::Bind {
            "stays pending until you replace it"
        } else {
            remove(&mut self.object, "/spec", "volumeName");
            "asks for a new one"
        };
        Some(format!(
            "{data}: its volume {name} {fate}, so the claim {consequence}"
        ))
    }

    /// Keeps a volume that returns without its claim from being reclaimed at once. Returns what the user must know.
    pub fn retain_volume(&mut self) -> Option<String> {
        self.object = revived(&self.earlier);
        (self.object["spec"]["claimRef"]["uid"].is_string() && !is_retained(&self.object)).then(|| {
            self.object["spec"][POLICY] = json!("Retain");
            format!(
                "{} gets the reclaim policy Retain, so that it isn't deleted again.",
                self.label
            )
        })
    }
}
