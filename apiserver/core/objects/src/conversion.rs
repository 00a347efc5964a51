//! Converts built-in objects between API versions that share the same storage.
//!
//! Two pairs exist in 1.36: `events` (core and events.k8s.io) and `horizontalpodautoscalers` (v1 and v2).
//! Follows `pkg/apis/events/v1/conversion.go` and `pkg/apis/autoscaling/v1/conversion.go`.

pub mod autoscaler;

use jsontree::Value;
use kubeview::{Field, Object, View, core_v1, events_v1};

use crate::GroupVersionKind;

/// Converts an object in place. Always sets `apiVersion` and `kind`, even if no other field differs.
pub fn convert(object: &mut Value, to: &GroupVersionKind) {
    let given = Object::new(object);
    let from = GroupVersionKind::from_api_version(given.api_version(), given.kind());
    match (
        from.group.as_str(),
        from.version.as_str(),
        to.group.as_str(),
        to.version.as_str(),
        to.kind.as_str(),
    ) {
        ("", _, "events.k8s.io", _, "Event") => event_to_new(object),
        ("events.k8s.io", _, "", _, "Event") => event_to_core(object),
        ("autoscaling", "v1", "autoscaling", "v2", _) => autoscaler::to_v2(object),
        ("autoscaling", "v2", "autoscaling", "v1", _) => autoscaler::to_v1(object),
        _ => {}
    }
    let mut object = Object::edit(object);
    object.api_version().set(to.api_version());
    object.kind().set(to.kind.as_str());
}

/// The Event fields that are named differently in the core group and in `events.k8s.io`.
const EVENT_FIELDS: [(Field<core_v1::Event>, Field<events_v1::Event>); 7] = {
    use {core_v1::Event as Core, events_v1::Event as New};
    [
        (Core::INVOLVED_OBJECT, New::REGARDING),
        (Core::MESSAGE, New::NOTE),
        (Core::SOURCE, New::DEPRECATED_SOURCE),
        (Core::FIRST_TIMESTAMP, New::DEPRECATED_FIRST_TIMESTAMP),
        (Core::LAST_TIMESTAMP, New::DEPRECATED_LAST_TIMESTAMP),
        (Core::COUNT, New::DEPRECATED_COUNT),
        (Core::REPORTING_COMPONENT, New::REPORTING_CONTROLLER),
    ]
};

fn event_to_new(event: &mut Value) {
    for (core, new) in EVENT_FIELDS {
        core_v1::Event::edit(event).rename(core, new);
    }
}

fn event_to_core(event: &mut Value) {
    for (core, new) in EVENT_FIELDS {
        events_v1::Event::edit(event).rename(new, core);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use jsontree::json;

    #[test]
    fn an_event_is_the_same_in_both_groups() {
        let core = json!({"apiVersion": "v1", "kind": "Event", "involvedObject": {"name": "a"}, "message": "m",
            "reportingComponent": "c", "reason": "r", "count": 2});
        let mut new = core.clone();
        convert(&mut new, &GroupVersionKind::new("events.k8s.io", "v1", "Event"));
        assert_eq!(
            new,
            json!({"apiVersion": "events.k8s.io/v1", "kind": "Event", "regarding": {"name": "a"}, "note": "m",
                "reportingController": "c", "reason": "r", "deprecatedCount": 2})
        );
        convert(&mut new, &GroupVersionKind::new("", "v1", "Event"));
        assert_eq!(new, core);
    }
}
