//! Rewrites a response so that `k8s-openapi` can deserialize it.

use super::check::fits;
use super::slot::Slot;
use super::{UNREADABLE, Unreadable, stand_ins, tree};
use kubeschema::Scalar;
use std::borrow::Cow;

/// Rewrites a response. Returns `None` if it needs no change.
pub(super) fn adapt(json: &str, slot: Slot, unreadable: &mut Vec<Unreadable>) -> Option<String> {
    if fits(json, slot) {
        return None;
    }
    let mut members = tree::members(json)?;
    match slot {
        // Any request may return a Status, which needs no change.
        _ if members.get("kind").is_some_and(|kind| kind == "\"Status\"") => return None,
        Slot::Event(root) => {
            let object = members.get_mut("object")?;
            *object = adapt(object, Slot::root(root), unreadable)?.into();
        }
        Slot::List(root) => {
            let items = members.get_mut("items")?;
            let adapted = tree::items(items)?.map(|item| object(item, Slot::root(root), unreadable));
            *items = tree::array(adapted).into();
        }
        _ => return Some(object(json, slot, unreadable).into_owned()),
    }
    Some(tree::object(&members))
}

fn object<'a>(json: &'a str, slot: Slot, unreadable: &mut Vec<Unreadable>) -> Cow<'a, str> {
    let mut walk = Walk::default();
    let adapted = walk.value(json, slot, "").unwrap_or(Cow::Borrowed("{}"));
    let Some(field) = walk.lost else {
        return adapted;
    };
    let marked = tree::with_string_at(&adapted, &["metadata", "annotations", UNREADABLE], &field);
    let object = tree::name_of(json);
    unreadable.push(Unreadable { object, field });
    marked.into()
}

#[derive(Default)]
struct Walk {
    /// The field path of the first value that was dropped because it didn't fit the schema.
    lost: Option<String>,
}

impl Walk {
    /// Rewrites one JSON value to fit its expected type.
    /// Returns `None` if the value can't fit and has to be dropped.
    fn value<'a>(&mut self, json: &'a str, slot: Slot, path: &str) -> Option<Cow<'a, str>> {
        if fits(json, slot) {
            return Some(json.into());
        }
        let replacement = self.replacement(json, slot, path);
        if replacement.is_none() {
            self.lost.get_or_insert_with(|| path.to_owned());
        }
        replacement.map(Cow::Owned)
    }

    fn replacement(&mut self, json: &str, slot: Slot, path: &str) -> Option<String> {
        match slot {
            Slot::ApiVersion(kind) => Some(tree::quoted(&kind.api_version())),
            Slot::Kind(kind) => Some(tree::quoted(&kind.kind)),
            Slot::Opaque { .. } => Some(stand_ins::wrap(json)),
            Slot::Revision => Some(revision(json).unwrap_or_else(|| stand_ins::wrap(json))),
            Slot::Scalar(Scalar::Time | Scalar::MicroTime) => stand_ins::for_time(json),
            // Go writes an empty slice in a map as `null`.
            Slot::Scalar(Scalar::Bytes) if json == "null" => Some("\"\"".to_owned()),
            Slot::Array(_) if json == "null" => Some("[]".to_owned()),
            _ if slot.has_members() => self.members(json, slot, path),
            _ => {
                let slot = slot.item()?;
                let items = tree::items(json)?;
                Some(tree::array(items.filter_map(|item| self.value(item, slot, path))))
            }
        }
    }

    fn members(&mut self, json: &str, slot: Slot, path: &str) -> Option<String> {
        let members = tree::members(json)?;
        let mut adapted = tree::Members::new();
        for (key, member) in &members {
            let member = match slot {
                _ if member == "null" && slot.is_optional(key) => Some(member.clone()),
                // The keys of a map are the user's data, so they are left out of the path that is logged.
                Slot::Map(_) => self.value(member, slot.member(key), path),
                _ => self.value(member, slot.member(key), &format!("{path}.{key}")),
            };
            adapted.extend(member.map(|member| (key.clone(), member)));
        }
        if let Some(key) = slot.required_time() {
            adapted
                .entry(key.to_owned())
                .or_insert(stand_ins::ZERO_TIME.into());
        }
        Some(tree::object(&adapted))
    }
}

/// Adapts the pod template in a ControllerRevision's data. It gets the same placeholder values as the
/// template of the revision's owner, so that the two templates compare as equal. Returns `None` if the data
/// isn't a template.
fn revision(json: &str) -> Option<String> {
    // Look for reserved keys in the adapted JSON, because the original JSON may hide them behind
    // escape sequences.
    let has_reserved_key = |adapted: &str| {
        let [_, of_serde] = stand_ins::RESERVED_KEYS;
        adapted.contains(&format!("\"{of_serde}\":")) || stand_ins::unwrap(adapted).is_some()
    };
    let mut walk = Walk::default();
    let adapted = walk.members(json, Slot::Revision, "")?;
    (walk.lost.is_none() && !has_reserved_key(&adapted)).then_some(adapted)
}
