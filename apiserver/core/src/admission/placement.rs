//! Optional plugins that restrict or widen the choice of nodes for pods.
//! Follows `plugin/pkg/admission/{podnodeselector,extendedresourcetoleration,antiaffinity}`.

use super::{Context, Outcome, Request};
use apiserver_objects_core::status::ApiError;
use apiserver_objects_core::{names, tree};
use jsontree::{Value, json};
use kubeview::View;
use kubeview::core_v1::{Pod, PodSpec};
use std::collections::{BTreeMap, BTreeSet};

const NODE_SELECTOR: &str = "scheduler.alpha.kubernetes.io/node-selector";
const HOSTNAME: &str = "kubernetes.io/hostname";

/// Adds the node selector of a new pod's namespace to the pod.
pub(super) fn select_nodes(request: &Request<'_>, pod: &mut Value, context: &mut Context<'_>) -> Outcome {
    for (key, value) in namespace_selector(request, pod, context)? {
        Pod::edit(pod)
            .spec()
            .map_mut(PodSpec::NODE_SELECTOR)
            .insert(key, value.into());
    }
    Ok(())
}

pub(super) fn validate_node_selector(
    request: &Request<'_>,
    object: Option<&Value>,
    context: &mut Context<'_>,
) -> Outcome {
    object.map_or(Ok(()), |pod| namespace_selector(request, pod, context).map(drop))
}

/// Returns the labels that the namespace requires of a new pod's node.
/// Fails if the pod asks for other values.
fn namespace_selector(
    request: &Request<'_>,
    pod: &Value,
    context: &Context<'_>,
) -> Result<BTreeMap<String, String>, ApiError> {
    if !request.creates("", "pods") {
        return Ok(BTreeMap::new());
    }
    let namespace = super::namespace_lifecycle::existing(request, context.objects)?;
    let required = labels(tree::annotation(&namespace, NODE_SELECTOR).unwrap_or_default())?;
    let given = Pod::new(pod).spec().node_selector();
    let conflicts = |(key, value): (&String, &String)| given.get(key).is_some_and(|given| given != value);
    if required.iter().any(conflicts) {
        return Err(
            request.forbidden("pod node label selector conflicts with its namespace node label selector")
        );
    }
    Ok(required)
}

/// Parses `key=value,key=value`.
fn labels(text: &str) -> Result<BTreeMap<String, String>, ApiError> {
    let label = |pair: &str| {
        let parts = pair
            .split_once('=')
            .map(|(key, value)| (key.trim(), value.trim()));
        parts
            .filter(|(key, value)| {
                names::qualified_name(key).is_empty() && names::label_value(value).is_empty()
            })
            .map(|(key, value)| (key.to_owned(), value.to_owned()))
            .ok_or_else(|| ApiError::internal(format!("invalid selector: [{pair}]")))
    };
    text.split(',').filter(|_| !text.is_empty()).map(label).collect()
}

/// Lets a pod that requests an extended resource, such as a GPU, tolerate the taint with that
/// resource's name.
pub(super) fn tolerate_extended_resources(
    request: &Request<'_>,
    pod: &mut Value,
    _: &mut Context<'_>,
) -> Outcome {
    if !request.is("", "pods") {
        return Ok(());
    }
    // Validation rejects any name in another domain that isn't that of an extended resource.
    let extended: BTreeSet<String> = Pod::new(pod)
        .spec()
        .all_containers()
        .flat_map(|container| container.resources().requests().keys())
        .filter(|name| !names::is_native_resource(name))
        .map(str::to_owned)
        .collect();
    let tolerated: BTreeSet<String> = Pod::new(pod)
        .spec()
        .tolerations()
        .iter()
        .filter(|it| (it.operator(), it.effect()) == ("Exists", "NoSchedule"))
        .map(|it| it.key().to_owned())
        .collect();
    for name in extended.difference(&tolerated) {
        let toleration = json!({"key": name, "operator": "Exists", "effect": "NoSchedule"});
        Pod::edit(pod)
            .spec()
            .list_mut(PodSpec::TOLERATIONS)
            .push(toleration);
    }
    Ok(())
}

/// Rejects a required anti-affinity that would keep other pods out of more than one node.
pub(super) fn validate_anti_affinity(
    request: &Request<'_>,
    object: Option<&Value>,
    _: &mut Context<'_>,
) -> Outcome {
    let Some(pod) = object.filter(|_| request.is("", "pods")) else {
        return Ok(());
    };
    let anti_affinity = Pod::new(pod).spec().affinity().pod_anti_affinity();
    let terms = anti_affinity.required_during_scheduling_ignored_during_execution();
    match terms.iter().map(|term| term.topology_key()).find(|key| *key != HOSTNAME) {
        None => Ok(()),
        Some(key) => Err(request.forbidden(format!(
            "affinity.PodAntiAffinity.RequiredDuringScheduling has TopologyKey {key} but only key {HOSTNAME} is allowed"
        ))),
    }
}
