//! Migration from client-side to server-side apply: `kubectl` may take over fields that still match its
//! last-applied annotation, and the annotation is kept up to date.
//!
//! Follows `managedfields/internal/{lastappliedmanager,lastappliedupdater}.go`.

use apiserver_objects_core::tree;
use jsontree::Value;
use kubeschema::Schema;

use super::compare::compare;
use super::typed::{Node, to_field_set};
use super::updater::Conflicts;
use super::{canonical, filled};

const ANNOTATION: &str = "kubectl.kubernetes.io/last-applied-configuration";

/// Drops the conflicts on fields that still match the live object's last-applied annotation, and
/// returns the rest.
pub(super) fn without_allowed(
    schema: Option<Schema<'_>>,
    live: &Value,
    conflicts: Conflicts,
    api_version: &str,
) -> Conflicts {
    let node = Node::new(schema);
    let text = tree::annotation(live, ANNOTATION).unwrap_or_default();
    let Ok(mut applied) = jsontree::parse(text.as_bytes()) else {
        return conflicts;
    };
    if let Some(rewritten) = schema.and_then(|schema| canonical(&applied, schema)) {
        applied = rewritten;
    }
    if tree::text(&applied, &["apiVersion"]) != api_version {
        return conflicts;
    }
    let [before, after] = filled(&applied, live, schema);
    let changes = compare(&before, &after, node);
    let allowed = to_field_set(&applied, node)
        .difference(&changes.modified)
        .difference(&changes.added)
        .difference(&changes.removed);
    conflicts
        .into_iter()
        .map(|(key, set)| (key, set.difference(&allowed)))
        .filter(|(_, set)| !set.is_empty())
        .collect()
}

/// Writes the configuration into the last-applied annotation, if the live object has that annotation.
pub(super) fn refresh(object: &mut Value, live: &Value, config: &Value) {
    /// A larger last-applied annotation is omitted, because the total size of annotations is limited.
    const MAX_BYTES: usize = 262_144;
    if tree::annotation(live, ANNOTATION).is_none_or(str::is_empty) {
        return;
    }
    let mut applied = config.clone();
    tree::remove(&mut applied, &["metadata", "annotations", ANNOTATION]);
    tree::remove(&mut applied, &["metadata", "managedFields"]);
    let text = format!("{applied}\n");
    if text.len() <= MAX_BYTES {
        tree::set(object, &["metadata", "annotations", ANNOTATION], text);
    } else {
        tree::remove(object, &["metadata", "annotations", ANNOTATION]);
    }
}
