//! Validates PriorityClasses and RuntimeClasses (`pkg/apis/{scheduling,node}/validation`).

use std::collections::BTreeSet;

use apiserver_objects_core::field_error::{ErrorList, FieldError, FieldPath};
use apiserver_objects_core::object_meta;
use jsontree::Value;
use kubeview::View;
use kubeview::node_v1::RuntimeClass;
use kubeview::scheduling_v1::PriorityClass;

use super::{check, pod};

const SYSTEM_PREFIX: &str = "system-";
const MAX_USER_PRIORITY: i64 = 1_000_000_000;
const SYSTEM_CLASSES: [(&str, i64); 2] = [
    ("system-node-critical", 2_000_001_000),
    ("system-cluster-critical", 2_000_000_000),
];

pub(super) fn priority_class(object: &Value) -> ErrorList {
    let mut errors = ErrorList::new();
    let class = PriorityClass::new(object);
    let root = FieldPath::default();
    let name = class.metadata().name();
    let value = class.value();
    if name.starts_with(SYSTEM_PREFIX) {
        let problem = match SYSTEM_CLASSES.iter().find(|(known, _)| *known == name) {
            None => Some(format!("{name} is not a known system priority class")),
            Some((_, wanted)) if *wanted != value => {
                Some(format!("value of {name} PriorityClass must be {wanted}"))
            }
            Some(_) if class.global_default() => {
                Some(format!("globalDefault of {name} PriorityClass must be false"))
            }
            Some(_) => None,
        };
        if let Some(problem) = problem {
            let why = format!(
                "priority class names with '{SYSTEM_PREFIX}' prefix are reserved for system use only. error: {problem}"
            );
            errors.push(FieldError::forbidden(&FieldPath::new("metadata.name"), why));
        }
    } else if value > MAX_USER_PRIORITY {
        let why = format!("maximum allowed value of a user defined priority is {MAX_USER_PRIORITY}");
        errors.push(FieldError::forbidden(&FieldPath::new("value"), why));
    }
    let policies = ["PreemptLowerPriority", "Never"];
    errors.extend(check::one_of(
        class,
        PriorityClass::PREEMPTION_POLICY,
        &root,
        &policies,
    ));
    errors
}

pub(super) fn priority_class_update(new: &Value, old: &Value) -> ErrorList {
    let (new, old, root) = (
        PriorityClass::new(new),
        PriorityClass::new(old),
        FieldPath::default(),
    );
    let mut errors = ErrorList::new();
    if new.value() != old.value() {
        let why = "may not be changed in an update.";
        errors.push(FieldError::forbidden(&root.child("value"), why));
    }
    errors.extend(check::immutable(
        new,
        old,
        &[PriorityClass::PREEMPTION_POLICY],
        &root,
    ));
    errors
}

pub(super) fn runtime_class(object: &Value) -> ErrorList {
    let class = RuntimeClass::new(object);
    let mut errors = check::non_empty(class.handler(), &FieldPath::new("handler"), check::label);
    errors.extend(pod::overhead(
        class.overhead().pod_fixed(),
        &FieldPath::new("overhead"),
    ));
    let scheduling = class.scheduling();
    errors.extend(object_meta::validate_labels(
        scheduling.node_selector(),
        &FieldPath::new("scheduling.nodeSelector"),
    ));
    let path = FieldPath::new("scheduling.tolerations");
    errors.extend(pod::tolerations(scheduling.tolerations(), &path));
    let mut seen = BTreeSet::new();
    for (one, path) in check::items(scheduling.tolerations(), &path) {
        if !seen.insert([one.key(), one.operator(), one.value(), one.effect()]) {
            errors.push(FieldError::duplicate(&path, one.raw().cloned()));
        }
    }
    errors
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::validation::tests::texts;
    use jsontree::json;

    #[test]
    fn names_and_values_of_the_system_are_reserved() {
        let class = |name: &str, value: i64| {
            texts(priority_class(
                &json!({"metadata": {"name": name}, "value": value, "preemptionPolicy": "Never"}),
            ))
        };
        assert_eq!(class("high", 1_000_000_000), Vec::<String>::new());
        assert_eq!(class("system-node-critical", 2_000_001_000), Vec::<String>::new());
        assert_eq!(
            class("high", 1_000_000_001),
            ["value: Forbidden: maximum allowed value of a user defined priority is 1000000000"]
        );
        assert_eq!(
            class("system-x", 1),
            [
                "metadata.name: Forbidden: priority class names with 'system-' prefix are reserved for system use \
                 only. error: system-x is not a known system priority class"
            ]
        );
    }
}
