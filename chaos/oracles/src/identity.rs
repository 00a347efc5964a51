//! A deleted UID is never seen again, and an object keeps its UID.
//!
//! Source: `docs/concepts/overview/working-with-objects/names` of Kubernetes: a UID is assigned once.

use crate::fields::text;
use crate::{Breach, Change};
use std::collections::BTreeMap;

pub fn check(changes: &[Change]) -> Result<(), Breach> {
    let mut dead: BTreeMap<String, (String, i64)> = BTreeMap::new();
    for change in changes {
        let uid = |object: &Option<serde_json::Value>| {
            let uid = object
                .as_ref()
                .map(|object| text(object, "/metadata/uid").to_owned());
            uid.filter(|uid| !uid.is_empty())
        };
        let before = uid(&change.before);
        let after = uid(&change.after);
        if let Some(uid) = &after
            && let Some((key, revision)) = dead.get(uid)
        {
            return Err(Breach::new(
                "a deleted UID is never seen again",
                format!(
                    "{} at revision {}: {key} was deleted at {revision}",
                    change.key, change.revision
                ),
            ));
        }
        if let (Some(before), Some(after)) = (&before, &after)
            && before != after
        {
            return Err(Breach::new(
                "an object keeps its UID",
                format!(
                    "{} at revision {}: {before} became {after}",
                    change.key, change.revision
                ),
            ));
        }
        if let (Some(uid), None) = (before, after) {
            dead.insert(uid, (change.key.clone(), change.revision));
        }
    }
    Ok(())
}
