//! What the node's images and the pod's pull secrets say about a failed pull.

use crate::context::{Context, metadata};
use crate::kind;
use crate::source::Lookup;
use crate::words::list;
use jsontree::Value;
use kubeview::View;
use kubeview::core_v1::{Container, Node, Pod, Secret};

/// The last part of an image's repository, such as `nginx`.
pub(super) fn program(image: &str) -> &str {
    let last = image.rsplit('/').next().unwrap_or(image);
    last.split([':', '@']).next().unwrap_or(last)
}

/// An image's name without the parts that are defaults.
fn short(image: &str) -> &str {
    image
        .trim_start_matches("docker.io/")
        .trim_start_matches("library/")
        .trim_end_matches(":latest")
}

/// Returns a sentence that adds to the cause, and one that comes first in the remedy.
pub(super) fn explain(
    context: &Context<'_>,
    pod: &Value,
    container: Container<'_>,
) -> Option<(String, &'static str)> {
    pull_secret(context, pod).or_else(|| on_node(context, pod, container))
}

fn pull_secret(context: &Context<'_>, pod: &Value) -> Option<(String, &'static str)> {
    Pod::new(pod).spec().image_pull_secrets().iter().find_map(|secret| {
        let name = secret.name();
        match context.source.get(&kind::SECRET.named(metadata(pod).namespace(), name)) {
            Lookup::Absent => Some((
                format!("Its pull secret {name} doesn't exist."),
                "Create that Secret in the pod's namespace, or correct imagePullSecrets.",
            )),
            Lookup::Found(found) if !Secret::new(&found).type_().starts_with("kubernetes.io/docker") => Some((
                format!("Its pull secret {name} is ignored, because its type isn't kubernetes.io/dockerconfigjson."),
                "Create it again with `kubectl create secret docker-registry`.",
            )),
            Lookup::Found(_) | Lookup::Unknown => None,
        }
    })
}

fn on_node(context: &Context<'_>, pod: &Value, container: Container<'_>) -> Option<(String, &'static str)> {
    let image = container.image();
    let mut similar = versions(context, pod, image);
    if similar.iter().any(|name| name == short(image)) {
        return (container.image_pull_policy() == "Always").then(|| {
            (
                "The node has the image, but imagePullPolicy is Always, which is the default for the tag latest.".to_owned(),
                "Set imagePullPolicy to IfNotPresent to use the node's copy.",
            )
        });
    }
    similar.retain(|name| !name.contains('@'));
    (!similar.is_empty()).then(|| {
        (
            format!("The node has {}.", list(similar)),
            "Compare the names and the tags.",
        )
    })
}

/// Whether the pod's node is known to have the image. A Node lists only its largest ones.
pub(super) fn is_on_node(context: &Context<'_>, pod: &Value, image: &str) -> bool {
    versions(context, pod, image)
        .iter()
        .any(|name| name == short(image))
}

/// The short names under which the pod's node has the image's program.
fn versions(context: &Context<'_>, pod: &Value, image: &str) -> Vec<String> {
    let node = context
        .find(&kind::NODE.named("", Pod::new(pod).spec().node_name()))
        .unwrap_or(Value::Null);
    let names = Node::new(&node)
        .status()
        .images()
        .iter()
        .flat_map(|one| one.names());
    names
        .filter(|name| program(name) == program(image))
        .map(|name| short(name).to_owned())
        .collect()
}
