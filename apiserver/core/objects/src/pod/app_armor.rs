//! The deprecated annotations that set the AppArmor profiles of containers.

use jsontree::{Value, json};
use kubeview::View;
use kubeview::core_v1::{Container, PodTemplateSpec};

/// The prefix of the annotation. The container's name follows it.
pub const ANNOTATION: &str = "container.apparmor.security.beta.kubernetes.io/";
/// The longest name of a profile on the node, which is the longest file path.
pub const MAX_NAME: usize = 4095;

/// Returns the container's annotation, unless the container has an `appArmorProfile`, or the pod has one that
/// is equal to the annotation (`applyAppArmorVersionSkew`).
pub fn deciding_annotation<'a>(pod: PodTemplateSpec<'a>, container: Container<'_>) -> Option<&'a str> {
    let annotations = pod.metadata().annotations();
    if annotations.is_empty() || container.security_context().app_armor_profile().is_set() {
        return None;
    }
    let annotation = annotations.get(&[ANNOTATION, container.name()].concat())?;
    let pod_profile = pod.spec().security_context().app_armor_profile().raw();
    (pod_profile.is_none() || pod_profile != profile(annotation).as_ref()).then_some(annotation)
}

/// Converts an annotation to an `appArmorProfile`, if that would be valid.
pub fn profile(annotation: &str) -> Option<Value> {
    match annotation {
        "unconfined" => Some(json!({"type": "Unconfined"})),
        "runtime/default" => Some(json!({"type": "RuntimeDefault"})),
        _ => {
            let name = annotation.strip_prefix("localhost/")?;
            let is_valid = (1..=MAX_NAME).contains(&name.len()) && name.trim() == name;
            is_valid.then(|| json!({"type": "Localhost", "localhostProfile": name}))
        }
    }
}
