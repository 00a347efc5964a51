//! PersistentVolumeClaims. One is back only if it has its former volume, because that holds the data.

use super::manifest::{built_in_kind, is_terminating};
use super::plan::Step;
use crate::history::difference::remove;
use serde_json::Value;

/// The PersistentVolume of a deleted claim.
pub enum Volume {
    Gone,
    Unreadable,
    Found(Value),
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
pub fn successor(label: &str, earlier: &Value, present: &Value) -> Option<Successor> {
    let name = volume_of(earlier)?;
    if earlier["metadata"]["uid"] == present["metadata"]["uid"] || is_terminating(present) {
        return None;
    }
    if volume_of(present) == Some(name) {
        return (present["status"]["phase"] != "Bound").then_some(Successor::Waiting);
    }
    Some(Successor::Stranger(format!(
        "the data of {label}: a new claim has this name, but not the volume {name}. If that volume was retained, stop what \
         creates the claim, delete the new one, and undo the first deletion with --change"
    )))
}

impl Step {
    /// Returns the volume that a claim is to be bound to again.
    pub fn volume(&self) -> Option<&str> {
        volume_of(&self.object).filter(|_| self.present.is_none() || self.only_binds())
    }

    /// Whether the claim exists and stays as it is.
    pub fn only_binds(&self) -> bool {
        self.present.as_ref() == Some(&self.object)
    }

    /// Lets a claim that is created ask for a new volume if it can't have its own. Returns what is lost.
    pub fn settle_volume(&mut self, volume: &Volume) -> Option<String> {
        let claim = self.label();
        let name = self.volume()?.to_owned();
        let fate = match volume {
            // A pending claim keeps a StatefulSet from starting with an empty volume.
            Volume::Unreadable => {
                return Some(format!(
                    "the data of {claim}: you may not read its volume {name}, so the claim stays pending. If the volume was \
                     retained, an administrator binds it with the same command. If not, the data is lost: replace the claim"
                ));
            }
            Volume::Gone => "is gone",
            Volume::Found(volume) => {
                let holder = &volume["spec"]["claimRef"];
                let spec = &volume["spec"];
                let is_holder = |claim: &Value| holder["uid"] == claim["metadata"]["uid"];
                if self.present.as_ref().is_some_and(is_holder) {
                    return None;
                } else if holder.is_object() && !is_holder(&self.earlier) {
                    "belongs to another claim now"
                } else if is_terminating(volume)
                    || holder.is_object() && spec["persistentVolumeReclaimPolicy"] != "Retain"
                {
                    "is being deleted"
                } else {
                    return None;
                }
            }
        };
        let consequence = if self.only_binds() {
            "stays pending until you replace it"
        } else {
            remove(&mut self.object, "/spec", "volumeName");
            "asks for a new one"
        };
        Some(format!(
            "the data of {claim}: its volume {name} {fate}, so the claim {consequence}"
        ))
    }
}
