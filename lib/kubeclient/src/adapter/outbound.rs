//! Converts the placeholder values (stand-ins) in a request body back to the values that the API server sent.

use super::slot::Slot;
use super::stand_ins::{self, SHIFTED_DAYS, VERBATIM, ZERO_MICRO_TIME, ZERO_TIME};
use super::{UNREADABLE, Unreadable, tree};
use kubeschema::Scalar;
use std::borrow::Cow;

/// Restores the original values in an object or a merge patch. Returns `None` if it needs no change.
///
/// # Errors
/// When fields were dropped from the object as it was read.
/// Writing the object back would delete those fields.
pub(super) fn restore(json: &str, slot: Slot) -> Result<Option<String>, Unreadable> {
    if json.contains(UNREADABLE)
        && let Some(field) = tree::string_at(json, &["metadata", "annotations", UNREADABLE])
    {
        let object = tree::name_of(json);
        return Err(Unreadable { object, field });
    }
    Ok(value(json, slot))
}

fn value(json: &str, slot: Slot) -> Option<String> {
    if ![SHIFTED_DAYS, VERBATIM, ZERO_TIME, ZERO_MICRO_TIME]
        .iter()
        .any(|sign| json.contains(sign))
    {
        return None;
    }
    match slot {
        Slot::Scalar(Scalar::Time | Scalar::MicroTime) => stand_ins::original_time(json),
        Slot::Opaque { .. } => stand_ins::unwrap(json),
        Slot::Revision => stand_ins::unwrap(json).or_else(|| members(json, slot)),
        _ if slot.has_members() => members(json, slot),
        _ => {
            let slot = slot.item()?;
            let items = tree::items(json)?;
            Some(tree::array(
                items.map(|item| value(item, slot).map_or(item.into(), Cow::Owned)),
            ))
        }
    }
}

fn members(json: &str, slot: Slot) -> Option<String> {
    let mut members = tree::members(json)?;
    members.retain(|key, member| {
        slot.required_time() != Some(key) || !matches!(&**member, ZERO_TIME | ZERO_MICRO_TIME)
    });
    for (key, member) in &mut members {
        if let Some(original) = value(member, slot.member(key)) {
            *member = original.into();
        }
    }
    Some(tree::object(&members))
}
