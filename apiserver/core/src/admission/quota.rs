//! Checks one write against one ResourceQuota, and computes the quota's new usage. `kuberules::quota` says
//! what an object uses. Follows `apiserver/pkg/admission/plugin/resourcequota` (Kubernetes 1.36).

mod limited;

pub use limited::{QuotaConfig, QuotaConfigError};

use apiserver_objects_core::group_resource::GroupResource;
use apiserver_objects_core::pod::{SpecResources, amounts};
use apiserver_objects_core::resource::Resource;
use apiserver_objects_core::status::ApiError;
use apiserver_objects_core::tree;
use jsontree::Value;
use k8s_openapi::api::core::v1::ResourceQuotaSpec;
use kuberules::quota::{Usage, applies_to, has_deadline};
use kuberules::resources::{Amounts, PodResources, Side, has_pod_level};
use kubeview::core_v1::{Pod, ResourceQuota, ResourceQuotaStatus};
use kubeview::{Object, View};
use std::collections::BTreeMap;

/// The quota entries that every container must specify, with the container's resource for each
/// (`validationSet`).
const REQUIRED_RESOURCES: [(&str, Side, &str); 6] = [
    ("cpu", Side::Requests, "cpu"),
    ("limits.cpu", Side::Limits, "cpu"),
    ("limits.memory", Side::Limits, "memory"),
    ("memory", Side::Requests, "memory"),
    ("requests.cpu", Side::Requests, "cpu"),
    ("requests.memory", Side::Requests, "memory"),
];

/// The quota usage of one write. The object itself isn't kept, because writes wait in a queue for
/// their quota update.
#[derive(Debug, Clone)]
pub struct QuotaCharge {
    resource: GroupResource,
    name: String,
    /// If the usage is unknown, every quota that limits the resource rejects the write.
    new: Result<Usage, ApiError>,
    old: Option<Usage>,
    /// For each required resource, the containers that don't specify it.
    unspecified: BTreeMap<&'static str, Vec<String>>,
}

impl QuotaCharge {
    /// Computes the charge for a write, or `None` if quotas ignore it.
    /// Updates are charged only for Services, PVCs, and pods that are resized or change their scope.
    pub fn for_write(
        resource: &Resource,
        subresource: &str,
        new: &Value,
        old: Option<&Value>,
    ) -> Option<Self> {
        let resource = resource.group_resource();
        let qualified = resource.to_string();
        let is_terminating = |pod| has_deadline(Pod::new(pod).spec().active_deadline_seconds());
        let counts = match (qualified.as_str(), subresource, old) {
            ("events" | "events.events.k8s.io", _, _) => false,
            (_, "", None) | ("pods", "resize", Some(_)) => true,
            ("pods", "", Some(old)) => is_terminating(old) != is_terminating(new),
            ("services" | "persistentvolumeclaims", "", Some(_)) => true,
            _ => false,
        };
        if !counts {
            return None;
        }
        let usage_of = |object| {
            let read = tree::pick(object, Usage::counted_fields(&qualified));
            Usage::from_json(&qualified, &read.to_string())
        };
        let usage = usage_of(new);
        // If the usage can't be computed, don't charge updates that keep the spec, so finalizers
        // can be removed.
        if usage.is_err() && old.is_some_and(|old| old["spec"] == new["spec"]) {
            return None;
        }
        let metadata = Object::new(new).metadata();
        let name = match metadata.name() {
            "" => metadata.generate_name(),
            name => name,
        };
        Some(Self {
            resource,
            name: name.to_owned(),
            new: usage.map_err(|error| ApiError::internal(format!("failed to compute quota usage: {error}"))),
            old: old.and_then(|old| usage_of(old).ok()),
            unspecified: match qualified.as_str() {
                "pods" => unspecified(&SpecResources(Pod::new(new).spec())),
                _ => BTreeMap::new(),
            },
        })
    }

    /// Returns the quota with this write added to `status.used`, or `None` if the write doesn't affect it.
    ///
    /// # Errors
    /// Returns 403 if the quota would be exceeded, limits resources that the object doesn't specify, or has
    /// no usage yet. Returns 500 if the object or the quota can't be decoded.
    pub fn add_to(&self, quota: &Value) -> Result<Option<Value>, ApiError> {
        let forbidden = |why: String| Err(ApiError::forbidden(&self.resource, &self.name, why));
        let view = ResourceQuota::new(quota);
        let quota_name = view.metadata().name();
        let hard = amounts(view.status().hard());
        let used = amounts(view.status().used());
        let resource = self.resource.to_string();
        let mut names: Vec<&str> = hard.keys().map(String::as_str).collect();
        names.retain(|name| applies_to(name, &resource));
        if names.is_empty() {
            return Ok(None);
        }
        let new = self.new.as_ref().map_err(ApiError::clone)?;
        let spec = spec_of(view)?;
        if !new.is_in_scope(&spec) {
            return Ok(None);
        }
        let missing: Vec<String> = names
            .iter()
            .filter_map(|name| Some(format!("{name} for: {}", self.unspecified.get(name)?.join(","))))
            .collect();
        if !missing.is_empty() {
            let missing = missing.join("; ");
            return forbidden(format!("failed quota: {quota_name}: must specify {missing}"));
        }
        if names.iter().any(|name| !used.contains_key(*name)) {
            let names = names.join(",");
            return forbidden(format!(
                "status unknown for quota: {quota_name}, resources: {names}"
            ));
        }
        let old = self.old.as_ref().filter(|old| old.is_in_scope(&spec));
        let mut next = quota.clone();
        let mut changed = false;
        let mut exceeded = [Vec::new(), Vec::new(), Vec::new()];
        for name in names {
            let of = |amounts: &Amounts| amounts.get(name).copied().unwrap_or_default();
            let more = of(&new.amounts) - old.map(|old| of(&old.amounts)).unwrap_or_default();
            // Decreases are left to the quota controller, which applies them once the resources
            // are really free.
            if more.is_zero() || more.is_negative() {
                continue;
            }
            let sum = of(&used) + more;
            if sum > of(&hard) {
                for (list, amount) in exceeded.iter_mut().zip([more, of(&used), of(&hard)]) {
                    list.push(format!("{name}={amount}"));
                }
            }
            changed = true;
            ResourceQuota::edit(&mut next)
                .status()
                .map_mut(ResourceQuotaStatus::USED)
                .insert(name.to_owned(), sum.to_string().into());
        }
        let [requested, used, limited] = exceeded.map(|list| list.join(","));
        if !requested.is_empty() {
            return forbidden(format!(
                "exceeded quota: {quota_name}, requested: {requested}, used: {used}, limited: {limited}"
            ));
        }
        Ok(changed.then_some(next))
    }
}

fn spec_of(quota: ResourceQuota<'_>) -> Result<ResourceQuotaSpec, ApiError> {
    let name = quota.metadata().name();
    let spec = quota.spec().raw().cloned();
    let spec = spec.map(jsontree::from_value::<ResourceQuotaSpec>).transpose();
    let spec = spec.map_err(|error| ApiError::internal(format!("failed to read quota {name}: {error}")))?;
    Ok(spec.unwrap_or_default())
}

/// Returns the containers that lack each required resource. With pod-level resources, containers need none.
fn unspecified(pod: &impl PodResources) -> BTreeMap<&'static str, Vec<String>> {
    let mut unspecified = BTreeMap::new();
    if has_pod_level(pod) {
        return unspecified;
    }
    for (name, side, resource) in REQUIRED_RESOURCES {
        let lacking = pod
            .containers(side)
            .filter(|container| !container.amounts.contains_key(resource));
        let mut containers: Vec<_> = lacking.map(|container| container.name.to_owned()).collect();
        containers.sort();
        if !containers.is_empty() {
            unspecified.insert(name, containers);
        }
    }
    unspecified
}

#[cfg(test)]
mod tests;
