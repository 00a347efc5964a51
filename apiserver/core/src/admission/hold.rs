//! Lets nothing start in a held namespace. Its pods exist, but get no node.

use super::{Context, Outcome, Request};
use jsontree::Value;
use kuberules::hold;
use kubeview::core_v1::Pod;
use kubeview::{Object, View};

pub(super) fn validate(request: &Request<'_>, object: Option<&Value>, context: &Context<'_>) -> Outcome {
    if !object.is_some_and(|object| starts_work(request, object)) {
        return Ok(());
    }
    match context.objects.get("", "namespaces", "", request.namespace) {
        Some(namespace)
            if Object::new(&namespace)
                .metadata()
                .labels()
                .get(hold::LABEL)
                .is_some() =>
        {
            Err(request.forbidden(hold::reason(request.namespace)))
        }
        _ => Ok(()),
    }
}

fn starts_work(request: &Request<'_>, object: &Value) -> bool {
    let metadata = Object::new(object).metadata();
    if request.creates("", "pods") {
        // A mirror pod only shows what a node runs from its own files.
        let is_mirror = metadata
            .annotations()
            .get("kubernetes.io/config.mirror")
            .is_some()
            && request.user.name.starts_with("system:node:");
        return !Pod::new(object).spec().node_name().is_empty() && !is_mirror;
    }
    if request.creates("batch", "jobs") {
        // They would pile up, and all run at the release.
        return metadata
            .owner_references()
            .iter()
            .any(|owner| owner.kind() == "CronJob");
    }
    // Plugins see every kind of binding as an update of the pod.
    request.concerns("", "pods") && request.subresource == "binding"
}
