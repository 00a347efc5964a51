//! Reads the cluster's list of the built-in parts that are turned off.

use controllers_runtime::object::Key;
use controllers_runtime::runner::Cache;
use k8s_openapi::api::core::v1::Namespace;
use kuberules::built_in::{Disabled, NAMESPACE, Part};

/// Whether a part is turned on, if that is known.
pub fn runs(namespaces: &Cache<Namespace>, part: Part) -> Option<bool> {
    let namespace = namespaces.get(&Key::cluster(NAMESPACE))?;
    Some(!Disabled::from_namespace(&namespace.metadata).ok()?.contains(part))
}
