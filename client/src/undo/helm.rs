//! Helm's records of its releases. They are a history with one deployed revision, so they return only if Helm has
//! written none since.

use crate::subject::text;
use serde_json::Value;
use std::collections::BTreeMap;

pub const LEFT_ALONE: &str = "it is part of Helm's history; use `helm rollback`";

/// Returns the release if this is the name of a Secret or a ConfigMap with one of its revisions.
pub fn release_of(record: &str) -> Option<&str> {
    Some(record.strip_prefix("sh.helm.release.v1.")?.rsplit_once(".v")?.0)
}

/// Whether the release of `record` has a record now that it didn't have earlier. The objects are given by name.
pub fn is_superseded(
    record: &str,
    earlier: &BTreeMap<String, Value>,
    present: &BTreeMap<String, Value>,
) -> bool {
    release_of(record).is_some_and(|release| {
        let mut records = present
            .iter()
            .filter(|(name, _)| release_of(name) == Some(release));
        records.any(|(name, now)| earlier.get(name).is_none_or(|then| then["data"] != now["data"]))
    })
}

/// Tells how Helm returns to the revision of this record, if that was deployed.
pub fn rollback(record: &Value) -> Option<String> {
    let metadata = &record["metadata"];
    let release = release_of(text(&metadata["name"]))?;
    (metadata["labels"]["status"] == "deployed").then(|| {
        let revision = text(&metadata["labels"]["version"]);
        let namespace = text(&metadata["namespace"]);
        format!("Helm's history stays as it is. `helm rollback {release} {revision} -n {namespace}` returns to the revision of that time.")
    })
}

/// Warns of an update of an object that belongs to a release.
pub fn reminder(object: &Value) -> Option<String> {
    let annotations = &object["metadata"]["annotations"];
    let release = annotations["meta.helm.sh/release-name"].as_str()?;
    let namespace = text(&annotations["meta.helm.sh/release-namespace"]);
    Some(format!(
        "Helm doesn't learn of this undo. To take back an upgrade, prefer `helm rollback {release} -n {namespace}`."
    ))
}
