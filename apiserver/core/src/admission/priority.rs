//! Sets the priority of a pod from its class. Follows `plugin/pkg/admission/priority/admission.go`.

use super::{Context, Operation, Outcome, Request};
use jsontree::Value;
use kubeview::core_v1::{Pod, PodSpec};
use kubeview::scheduling_v1::PriorityClass;
use kubeview::{Edit, View};

const GROUP: &str = "scheduling.k8s.io";
const CLASSES: &str = "priorityclasses";

pub(super) fn mutate(request: &Request<'_>, pod: &mut Value, context: &mut Context<'_>) -> Outcome {
    if !request.is("", "pods") || request.old.is_some_and(|old| old["spec"].shares(&pod["spec"])) {
        return Ok(());
    }
    let mut pod = Pod::edit(pod);
    let mut spec = pod.spec();
    if let Some(old) = request.old {
        keep_omitted(spec, Pod::new(old).spec());
        return Ok(());
    }
    let named = spec.view().priority_class_name().to_owned();
    let class = if named.is_empty() {
        default_class(context)
    } else {
        let found = context.objects.get(GROUP, CLASSES, "", &named);
        Some(
            found
                .ok_or_else(|| request.forbidden(format!("no PriorityClass with name {named} was found")))?,
        )
    };
    let class = class.as_deref().map(PriorityClass::new).unwrap_or_default();
    let value = class.value();
    if let Some(given) = spec.view().priority()
        && given != value
    {
        return Err(request.forbidden(format!(
            "the integer value of priority ({given}) must not be provided in pod spec; priority admission \
             controller computed {value} from the given PriorityClass name"
        )));
    }
    if named.is_empty() && class.is_set() {
        spec.priority_class_name().set(class.metadata().name());
    }
    spec.priority().set(value);
    let policy = class.preemption_policy().filter(|policy| !policy.is_empty());
    let policy = policy.unwrap_or("PreemptLowerPriority");
    match spec.view().preemption_policy() {
        None => spec.preemption_policy().set(policy),
        Some(given) if given != policy => {
            return Err(request.forbidden(format!(
                "the string value of PreemptionPolicy ({given}) must not be provided in pod spec; priority \
                 admission controller computed {policy} from the given PriorityClass name"
            )));
        }
        _ => {}
    }
    Ok(())
}

/// Keeps the fields that this plugin has set, if an update omits them. A manifest usually does.
fn keep_omitted(mut spec: Edit<'_, PodSpec<'static>>, old: PodSpec<'_>) {
    for field in [PodSpec::PRIORITY, PodSpec::PREEMPTION_POLICY] {
        if spec.view().raw().is_none_or(|spec| spec[field.name()].is_null()) {
            spec.copy_from(old, field);
        }
    }
}

pub(super) fn validate(request: &Request<'_>, object: Option<&Value>, context: &mut Context<'_>) -> Outcome {
    let Some(class) = object.filter(|_| request.is(GROUP, CLASSES) && request.operation != Operation::Delete)
    else {
        return Ok(());
    };
    let class = PriorityClass::new(class);
    if !class.global_default() {
        return Ok(());
    }
    let others = context.objects.list(GROUP, CLASSES, "");
    match others
        .iter()
        .map(|other| PriorityClass::new(other))
        .find(|other| other.global_default() && other.metadata().name() != class.metadata().name())
    {
        None => Ok(()),
        Some(other) => Err(request.forbidden(format!(
            "PriorityClass {} is already marked as default. Only one default can exist",
            other.metadata().name()
        ))),
    }
}

/// Returns the default PriorityClass. If a race between API servers created several, the lowest value wins.
fn default_class(context: &Context<'_>) -> Option<std::sync::Arc<Value>> {
    let classes = context.objects.list(GROUP, CLASSES, "");
    classes
        .into_iter()
        .filter(|class| PriorityClass::new(class).global_default())
        .min_by_key(|class| PriorityClass::new(class).value())
}

#[cfg(test)]
mod tests {
    use jsontree::json;

    use super::*;

    #[test]
    fn an_update_keeps_the_priority_only_if_it_omits_it() {
        let old = json!({"priority": 5, "preemptionPolicy": "Never"});
        let mut new = json!({"priority": 6});
        keep_omitted(PodSpec::edit(&mut new), PodSpec::new(&old));
        assert_eq!(new, json!({"priority": 6, "preemptionPolicy": "Never"}));
        let complete = new.clone();
        keep_omitted(PodSpec::edit(&mut new), PodSpec::new(&old));
        assert!(new.shares(&complete));
    }
}
