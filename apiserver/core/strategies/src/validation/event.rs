//! Validates Events (`pkg/apis/core/validation/events.go`).
//!
//! `events.k8s.io` has stricter rules than the core group.
//! As in upstream, its errors name the fields of the core group.

use apiserver_objects_core::field_error::{ErrorList, FieldError, FieldPath};
use jsontree::Value;
use kubeview::View;
use kubeview::core_v1::Event as CoreEvent;
use kubeview::events_v1::Event;

use super::check;

const MAX_NAME: usize = 128;
const MAX_NOTE: usize = 1024;

/// Runs the checks that apply to creates and updates in both groups (`legacyValidateEvent`).
pub(super) fn event(group: &str, object: &Value) -> ErrorList {
    let event = Event::new(object);
    let core = CoreEvent::new(object);
    let (subject, note, controller, controller_field) = match group {
        "" => (
            core.involved_object(),
            core.message(),
            core.reporting_component(),
            "reportingComponent",
        ),
        _ => (
            event.regarding(),
            event.note(),
            event.reporting_controller(),
            "reportingController",
        ),
    };
    let is_timed = event.event_time().is_some();
    let fits = match (subject.namespace(), event.metadata().namespace()) {
        ("", own) => own == "default" || (is_timed && own == "kube-system"),
        (other, own) => is_timed || other == own,
    };
    let mut errors = ErrorList::new();
    if !fits {
        let path = FieldPath::new("involvedObject.namespace");
        errors.push(FieldError::invalid(
            &path,
            subject.namespace(),
            "does not match event.namespace",
        ));
    }
    if !is_timed {
        return errors;
    }
    let root = FieldPath::default();
    let path = FieldPath::new(controller_field);
    errors.extend(controller.is_empty().then(|| FieldError::required(&path, "")));
    errors.extend(check::qualified_name(controller, &path));
    let too_long = |text: &str, field: &str, max: usize| {
        (text.len() > max).then(|| invalid(field, &format!("can have at most {max} characters")))
    };
    for field in [Event::REPORTING_INSTANCE, Event::ACTION, Event::REASON] {
        errors.extend(check::required(event, field, &root));
        errors.extend(too_long(event.get_as(field), field.name(), MAX_NAME));
    }
    errors.extend(too_long(note, "message", MAX_NOTE));
    errors
}

fn invalid(field: &str, why: &str) -> FieldError {
    FieldError::invalid(&FieldPath::new(field), "", why)
}

/// Validates a new Event of `events.k8s.io`.
pub(super) fn create(object: &Value) -> ErrorList {
    let event = Event::new(object);
    let mut errors = series(event);
    if event.event_time().is_none() {
        errors.push(FieldError::required(&FieldPath::new("eventTime"), ""));
    }
    if !matches!(event.type_(), "Normal" | "Warning") {
        errors.push(invalid("type", &format!("has invalid value: {}", event.type_())));
    }
    let source = event.deprecated_source();
    for (field, is_set) in [
        ("firstTimestamp", event.deprecated_first_timestamp().is_some()),
        ("lastTimestamp", event.deprecated_last_timestamp().is_some()),
        ("count", event.deprecated_count() != 0),
        (
            "source",
            !source.component().is_empty() || !source.host().is_empty(),
        ),
    ] {
        errors.extend(is_set.then(|| invalid(field, "needs to be unset")));
    }
    errors
}

fn series(event: Event<'_>) -> ErrorList {
    let mut errors = ErrorList::new();
    if let Some(series) = event.series().present() {
        if series.count() < 2 {
            errors.push(invalid("series.count", "should be at least 2"));
        }
        if series.last_observed_time().is_none() {
            errors.push(FieldError::required(
                &FieldPath::new("series.lastObservedTime"),
                "",
            ));
        }
    }
    errors
}

/// Validates an update of an Event of `events.k8s.io`. Only its series and its metadata may change.
pub(super) fn update(new: &Value, old: &Value) -> ErrorList {
    let (new, old) = (Event::new(new), Event::new(old));
    let mut errors = if check::changed(new, old, Event::SERIES) {
        series(new)
    } else {
        ErrorList::new()
    };
    for (field, name) in [
        (Event::REGARDING, "involvedObject"),
        (Event::REASON, "reason"),
        (Event::NOTE, "message"),
        (Event::DEPRECATED_SOURCE, "source"),
        (Event::DEPRECATED_FIRST_TIMESTAMP, "firstTimestamp"),
        (Event::DEPRECATED_LAST_TIMESTAMP, "lastTimestamp"),
        (Event::DEPRECATED_COUNT, "count"),
        (Event::TYPE, "type"),
        (Event::EVENT_TIME, "eventTime"),
        (Event::ACTION, "action"),
        (Event::RELATED, "related"),
        (Event::REPORTING_CONTROLLER, "reportingController"),
        (Event::REPORTING_INSTANCE, "reportingInstance"),
    ] {
        if check::changed(new, old, field) {
            errors.push(FieldError::invalid(
                &FieldPath::new(name),
                new.get(field).cloned(),
                check::IMMUTABLE,
            ));
        }
    }
    errors
}
