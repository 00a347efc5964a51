//! Admission: the built-in plugins, as functions over the request, the object and other objects
//! in the cluster.
//!
//! Mutating plugins run first, in upstream's order; validating plugins then see the final object. Plugins do
//! no I/O: they look up other objects through [`Objects`], which the server backs with its caches. On a cache
//! miss, the server reads the object from the store and runs the plugins again. Follows
//! `pkg/kubeapiserver/options/plugins.go` and `plugin/pkg/admission` of Kubernetes 1.36.

mod always_pull;
mod certificates;
mod declared_features;
mod defaults;
mod devices;
mod expressions;
mod external_ips;
mod hold;
mod limit_ranger;
mod mountable_secrets;
mod namespace_lifecycle;
mod node_restriction;
mod owner_references;
mod placement;
mod plugins;
mod pod_resize;
mod pod_security;
pub mod policy;
mod priority;
mod quota;
mod reinvocation;
mod review;
mod runtime_class;
mod selection;
mod service_account;
mod storage;
mod tolerations;
mod topology_labels;
pub mod webhook;

pub use expressions::Inputs;
pub use plugins::{Plugin, PluginError, Plugins};
pub use pod_security::{PodSecurityConfig, PodSecurityConfigError, PodSecurityFinding};
pub use quota::{QuotaCharge, QuotaConfig, QuotaConfigError};
pub use reinvocation::Reinvocation;
pub use review::{Matched, Review, User};
pub use selection::Equivalents;
pub use service_account::TOKEN_VOLUME_PREFIX;
pub use tolerations::DefaultTolerations;
pub use topology_labels::TOPOLOGY_LABELS;

use crate::authorization::{Attributes, Subject};
use crate::registry::Registry;
use apiserver_objects_core::resource::Resource;
use apiserver_objects_core::status::ApiError;
use jsontree::Value;
use std::sync::Arc;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Operation {
    Create,
    Update,
    Delete,
    Connect,
}

/// A write request under admission. `old` is the stored object for an update or a delete.
#[derive(Debug, Clone, Copy)]
pub struct Request<'a> {
    pub operation: Operation,
    pub resource: &'a Resource,
    pub subresource: &'a str,
    pub namespace: &'a str,
    /// The object's name, or its `generateName` while it has none.
    pub name: &'a str,
    pub user: Subject<'a>,
    pub old: Option<&'a Value>,
}

impl Request<'_> {
    fn is(&self, group: &str, resource: &str) -> bool {
        self.subresource.is_empty() && self.concerns(group, resource)
    }

    fn concerns(&self, group: &str, resource: &str) -> bool {
        self.resource.gvr.group == group && self.resource.gvr.resource == resource
    }

    fn creates(&self, group: &str, resource: &str) -> bool {
        self.operation == Operation::Create && self.is(group, resource)
    }

    fn forbidden(&self, why: impl std::fmt::Display) -> ApiError {
        ApiError::forbidden(&self.resource.group_resource(), self.name, why)
    }
}

/// Gives plugins read access to the cluster's objects. `None` means that the object doesn't exist.
pub trait Objects {
    fn get(&self, group: &str, resource: &str, namespace: &str, name: &str) -> Option<Arc<Value>>;
    /// Like [`Objects::get`], for an object that is so often absent that the store shouldn't be asked.
    fn cached(&self, group: &str, resource: &str, namespace: &str, name: &str) -> Option<Arc<Value>> {
        self.get(group, resource, namespace, name)
    }
    /// Lists the objects of a resource in name order. An empty `namespace` means all namespaces.
    fn list(&self, group: &str, resource: &str, namespace: &str) -> Vec<Arc<Value>>;
    fn authorized(&self, attributes: &Attributes<'_>) -> bool;
}

/// The dependencies of the admission plugins, and the warnings that they emit.
pub struct Context<'a> {
    pub objects: &'a dyn Objects,
    pub registry: &'a Registry,
    pub plugins: Plugins,
    /// Returns a random five-character suffix for a generated name.
    pub suffix: &'a mut dyn FnMut() -> String,
    pub tolerations: DefaultTolerations,
    pub pod_security: &'a PodSecurityConfig,
    /// What PodSecurity has found, for the metrics.
    pub findings: Vec<PodSecurityFinding>,
    pub warnings: Vec<String>,
    /// The annotations for the audit log, or `None` if the request isn't audited.
    pub annotations: Option<Vec<(String, String)>>,
}

/// An error rejects the request.
type Outcome = Result<(), ApiError>;
type Mutation = fn(&Request<'_>, &mut Value, &mut Context<'_>) -> Outcome;
type Validation = fn(&Request<'_>, Option<&Value>, &mut Context<'_>) -> Outcome;

const MUTATIONS: &[(Plugin, Mutation)] = &[
    (Plugin::LimitRanger, limit_ranger::mutate),
    (Plugin::ServiceAccount, service_account::mutate),
    (Plugin::NodeRestriction, node_restriction::validate_early),
    (Plugin::TaintNodesByCondition, tolerations::taint_new_node),
    (Plugin::AlwaysPullImages, always_pull::mutate),
    (Plugin::PodNodeSelector, placement::select_nodes),
    (Plugin::Priority, priority::mutate),
    (Plugin::DefaultTolerationSeconds, tolerations::mutate),
    (
        Plugin::ExtendedResourceToleration,
        placement::tolerate_extended_resources,
    ),
    (Plugin::DefaultStorageClass, storage::default_class),
    (Plugin::StorageObjectInUseProtection, storage::protect_in_use),
    (Plugin::RuntimeClass, runtime_class::mutate),
    (Plugin::DefaultIngressClass, defaults::ingress_class),
    (Plugin::PodTopologyLabels, topology_labels::mutate),
];

const VALIDATIONS: &[(Plugin, Validation)] = &[
    (Plugin::NamespaceExists, namespace_lifecycle::validate_exists),
    (
        Plugin::LimitPodHardAntiAffinityTopology,
        placement::validate_anti_affinity,
    ),
    (Plugin::LimitRanger, limit_ranger::validate),
    (Plugin::ServiceAccount, service_account::validate),
    (Plugin::NodeRestriction, node_restriction::validate),
    (Plugin::AlwaysPullImages, always_pull::validate),
    (Plugin::PodSecurity, pod_security::validate),
    (Plugin::PodNodeSelector, placement::validate_node_selector),
    (Plugin::Priority, priority::validate),
    (
        Plugin::OwnerReferencesPermissionEnforcement,
        owner_references::validate,
    ),
    (Plugin::PersistentVolumeClaimResize, storage::validate_resize),
    (Plugin::RuntimeClass, runtime_class::validate),
    (Plugin::CertificateApproval, certificates::validate_approval),
    (Plugin::CertificateSigning, certificates::validate_signing),
    (
        Plugin::CertificateSubjectRestriction,
        certificates::validate_subject,
    ),
    (Plugin::DenyServiceExternalIPs, external_ips::validate),
    (Plugin::NodeDeclaredFeatureValidator, declared_features::validate),
    (Plugin::PodResizeValidator, pod_resize::validate),
];

/// Runs the mutating plugins on an object that is to be created or updated.
///
/// # Errors
/// Returns the error of the first plugin that rejects the request.
pub fn mutate(request: &Request<'_>, object: &mut Value, context: &mut Context<'_>) -> Outcome {
    let plugins = context.plugins;
    if plugins.has(Plugin::NamespaceLifecycle) {
        namespace_lifecycle::check(request, context.objects)?;
    }
    MUTATIONS
        .iter()
        .filter(|(plugin, _)| plugins.has(*plugin))
        .try_for_each(|(_, mutate)| mutate(request, object, context))
}

/// Runs the validating plugins; `object` is absent for a delete.
///
/// # Errors
/// Returns the error of the first plugin that rejects the request.
pub fn validate(request: &Request<'_>, object: Option<&Value>, context: &mut Context<'_>) -> Outcome {
    let plugins = context.plugins;
    if request.operation == Operation::Delete && plugins.has(Plugin::NamespaceLifecycle) {
        namespace_lifecycle::check(request, context.objects)?;
    }
    VALIDATIONS
        .iter()
        .filter(|(plugin, _)| plugins.has(*plugin))
        .try_for_each(|(_, validate)| validate(request, object, context))?;
    hold::validate(request, object, context)?;
    // Upstream checks this in the registry, so it isn't a plugin that could be disabled.
    devices::validate(request, object, context)
}

#[cfg(test)]
mod tests;
