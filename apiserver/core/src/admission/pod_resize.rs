//! Rejects a resize that the pod's node can never perform. Follows `plugin/pkg/admission/podresize`.

use apiserver_objects_core::pod::{SpecResources, amounts};
use apiserver_objects_core::status::Cause;
use jsontree::Value;
use kuberules::resources::{Options, requests};
use kubeview::View;
use kubeview::core_v1::{Node, Pod};
use quantity::Quantity;

use super::{Context, Outcome, Request};

pub(super) fn validate(request: &Request<'_>, object: Option<&Value>, context: &mut Context<'_>) -> Outcome {
    if request.subresource != "resize" || !request.concerns("", "pods") {
        return Ok(());
    }
    let [pod, old] = [object, request.old].map(|pod| pod.map(Pod::new).unwrap_or_default());
    let name = pod.spec().node_name();
    if name.is_empty() || pod.metadata().generation() == old.metadata().generation() {
        return Ok(());
    }
    let Some(node) = context.objects.get("", "nodes", "", name) else {
        return Err(request.forbidden(format!("node {name:?} not found")));
    };
    obstacle(pod, Node::new(&node)).map_or(Ok(()), |(reason, why)| {
        Err(request.forbidden(why).with_cause(Cause {
            reason: reason.to_owned(),
            message: String::new(),
            field: String::new(),
        }))
    })
}

/// Returns the type of the cause and the message, if the resized pod can't run on the node.
fn obstacle(pod: Pod<'_>, node: Node<'_>) -> Option<(&'static str, String)> {
    let system = node.metadata().labels().get("kubernetes.io/os");
    if let Some(system) = system.filter(|system| *system != "linux") {
        let name = node.metadata().name();
        let why = format!("pod resize is only supported on linux nodes, node {name:?} is {system:?}");
        return Some(("UnsupportedPlatform", why));
    }
    let sides = [
        requests(&SpecResources(pod.spec()), Options::default()),
        amounts(node.status().allocatable()),
    ];
    let lacking = |name: &str, unit: fn(&Quantity) -> i64| {
        let [wanted, there] = sides
            .each_ref()
            .map(|side| side.get(name).copied().unwrap_or_default());
        (wanted > there).then(|| {
            format!(
                "{name}, requested: {}, allocatable: {}",
                unit(&wanted),
                unit(&there)
            )
        })
    };
    let lacking = [
        lacking("cpu", Quantity::milli_value),
        lacking("memory", Quantity::value),
    ];
    let list = lacking.into_iter().flatten().collect::<Vec<_>>().join("; ");
    (!list.is_empty()).then(|| {
        (
            "NodeCapacity",
            format!("node didn't have enough allocatable resources: {list}"),
        )
    })
}

#[cfg(test)]
mod tests {
    use jsontree::json;

    use super::*;

    #[test]
    fn a_resized_pod_must_fit_on_an_empty_linux_node() {
        let verdict = |cpu: &str, system: &str| {
            let pod =
                json!({"spec": {"containers": [{"resources": {"requests": {"cpu": cpu, "memory": "1Gi"}}}]}});
            let node = json!({"metadata": {"name": "n", "labels": {"kubernetes.io/os": system}},
                "status": {"allocatable": {"cpu": "2", "memory": "1Gi"}}});
            obstacle(Pod::new(&pod), Node::new(&node))
        };
        assert_eq!(verdict("2", "linux"), None);
        let why = "node didn't have enough allocatable resources: cpu, requested: 2001, allocatable: 2000";
        assert_eq!(verdict("2001m", "linux"), Some(("NodeCapacity", why.to_owned())));
        assert_eq!(verdict("1", "windows").unwrap().0, "UnsupportedPlatform");
    }
}
