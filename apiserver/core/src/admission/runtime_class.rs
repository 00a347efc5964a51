//! Applies the overhead and the scheduling constraints of a pod's RuntimeClass.
//! Follows `plugin/pkg/admission/runtimeclass/admission.go`.

use super::pod_resources::amounts;
use super::service_account::push;
use super::{Context, Request};
use crate::status::ApiError;
use crate::tree;
use serde_json::Value;
use std::sync::Arc;

const OF_POD: [&str; 2] = ["spec", "overhead"];
const OF_CLASS: [&str; 2] = ["overhead", "podFixed"];

pub(super) fn mutate(
    request: &Request<'_>,
    pod: &mut Value,
    context: &mut Context<'_>,
) -> Result<(), ApiError> {
    if !request.creates("", "pods") {
        return Ok(());
    }
    let Some(class) = class_of(request, pod, context)? else {
        return Ok(());
    };
    if tree::at(pod, &OF_POD).is_none_or(tree::is_empty)
        && let Some(overhead) = tree::at(&class, &OF_CLASS)
    {
        tree::set(pod, &OF_POD, overhead.clone());
    }
    for (key, value) in tree::strings(&class, &["scheduling", "nodeSelector"]) {
        match tree::at(pod, &["spec", "nodeSelector", key]).and_then(Value::as_str) {
            Some(given) if given != value => {
                return Err(request.forbidden(format!(
                    "conflict: runtimeClass.scheduling.nodeSelector[{key}] = {value}; pod.spec.nodeSelector[{key}] = {given}"
                )));
            }
            _ => tree::set(pod, &["spec", "nodeSelector", key], value),
        }
    }
    for toleration in tree::list(&class, &["scheduling", "tolerations"]) {
        if !tree::list(pod, &["spec", "tolerations"]).contains(toleration)
            && let Some(spec) = tree::at_mut(pod, &["spec"])
        {
            push(spec, "tolerations", toleration.clone());
        }
    }
    Ok(())
}

/// Rejects a pod whose overhead differs from that of its RuntimeClass.
pub(super) fn validate(
    request: &Request<'_>,
    object: Option<&Value>,
    context: &mut Context<'_>,
) -> Result<(), ApiError> {
    let Some(pod) = object.filter(|_| request.creates("", "pods")) else {
        return Ok(());
    };
    let class = class_of(request, pod, context)?;
    let defined = class.map(|class| amounts(&class, &OF_CLASS)).unwrap_or_default();
    if amounts(pod, &OF_POD) == defined {
        return Ok(());
    }
    Err(request.forbidden(if defined.is_empty() {
        "pod rejected: Pod Overhead set without corresponding RuntimeClass defined Overhead"
    } else {
        "pod rejected: Pod's Overhead doesn't match RuntimeClass's defined Overhead"
    }))
}

/// Looks up the pod's RuntimeClass. Returns `None` if the pod names none.
fn class_of(
    request: &Request<'_>,
    pod: &Value,
    context: &Context<'_>,
) -> Result<Option<Arc<Value>>, ApiError> {
    let name = tree::text(pod, &["spec", "runtimeClassName"]);
    if name.is_empty() {
        return Ok(None);
    }
    match context.objects.get("node.k8s.io", "runtimeclasses", "", name) {
        None => Err(request.forbidden(format!("pod rejected: RuntimeClass \"{name}\" not found"))),
        found => Ok(found),
    }
}
