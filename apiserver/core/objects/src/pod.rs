//! Facts about pods that validation, admission and authorization share.

pub mod app_armor;
mod references;
mod resources;

pub use references::{Kind, Location, Reference, references};
pub use resources::{SpecResources, amounts, qos_class};

use crate::tree;
use jsontree::Value;

/// The annotation that marks a mirror pod, the API object for a node's static pod.
pub const MIRROR: &str = "kubernetes.io/config.mirror";

pub fn is_mirror(pod: &Value) -> bool {
    tree::annotation(pod, MIRROR).is_some()
}

/// Returns the path of the pod template in objects of a resource, if they have one.
pub fn template_path(group: &str, resource: &str) -> Option<&'static [&'static str]> {
    match (group, resource) {
        ("", "podtemplates") => Some(&["template"]),
        ("", "replicationcontrollers")
        | ("apps", "replicasets" | "deployments" | "statefulsets" | "daemonsets")
        | ("batch", "jobs") => Some(&["spec", "template"]),
        ("batch", "cronjobs") => Some(&["spec", "jobTemplate", "spec", "template"]),
        _ => None,
    }
}
