//! Claims and volumes are bound one to one, neither goes while it is in use, and a pod runs where
//! its volume is.
//!
//! Source: `docs/concepts/storage/persistent-volumes` of Kubernetes, "Binding", "Storage Object in Use
//! Protection" and "Node Affinity".

use super::Judged as _;
use super::{Change, Objects, text};
use crate::fields::{phase, uid};
use chaos_store::Violation;
use serde_json::Value;

pub(super) const VOLUMES: &str = "/registry/persistentvolumes/";
const CLAIMS: &str = "/registry/persistentvolumeclaims/volumes/";
const PODS: &str = "/registry/pods/volumes/";
const NODE: &str = "/spec/nodeAffinity/required/nodeSelectorTerms/0/matchExpressions/0/values/0";

pub(super) fn check(changes: &[Change]) -> Result<(), Violation> {
    let mut objects = Objects::default();
    let is_concerned = |change: &&Change| [VOLUMES, CLAIMS, PODS].iter().any(|prefix| change.is_of(prefix));
    for change in changes.iter().filter(is_concerned) {
        objects.apply(change);
        let find =
            |prefix: &str, name: &str| objects.0.get(&format!("{prefix}{name}")).unwrap_or(&Value::Null);
        for (key, object) in &objects.0 {
            if key.starts_with(CLAIMS) && phase(object) == "Bound" {
                let volume = find(VOLUMES, text(object, "/spec/volumeName"));
                let is_its_own =
                    text(volume, "/spec/claimRef/uid") == uid(object) && phase(volume) != "Released";
                change.require(is_its_own, "a bound claim has a volume of its own")?;
            } else if key.starts_with(PODS) && phase(object) == "Running" {
                let claim = find(
                    CLAIMS,
                    text(object, "/spec/volumes/0/persistentVolumeClaim/claimName"),
                );
                change.require(!claim.is_null(), "a claim stays while a pod uses it")?;
                let volume = find(VOLUMES, text(claim, "/spec/volumeName"));
                change.require(
                    text(volume, NODE) == text(object, "/spec/nodeName"),
                    "a pod runs on the node of its volume",
                )?;
            }
        }
    }
    Ok(())
}
