//! Checks one write against one ResourceQuota, and computes the quota's new usage.

use super::{OF_CLASS, OF_DEVICES, QuotaUsage, count_name, plain_name, quota_usage};
use crate::admission::pod_resources::{amounts, has_pod_level_resources};
use crate::group_resource::GroupResource;
use crate::pod::qos_class;
use crate::resource::Resource;
use crate::status::ApiError;
use crate::tree;
use quantity::Quantity;
use serde_json::Value;
use std::collections::{BTreeMap, BTreeSet};

/// Resources that every container must specify when a quota limits them (`validationSet`).
const REQUIRED_RESOURCES: [&str; 6] = [
    "cpu",
    "limits.cpu",
    "limits.memory",
    "memory",
    "requests.cpu",
    "requests.memory",
];

/// The quota usage of one write. It doesn't hold the object, because writes are queued until their quotas are updated.
#[derive(Debug, Clone)]
pub struct QuotaCharge {
    resource: GroupResource,
    name: String,
    counted: String,
    plain: Option<String>,
    new: ObjectUsage,
    old: Option<ObjectUsage>,
    /// For each required resource, the containers that don't specify it.
    unspecified: BTreeMap<&'static str, Vec<String>>,
}

/// An object's quota usage, and the properties that quota scopes match on.
#[derive(Debug, Clone, Default)]
struct ObjectUsage {
    usage: QuotaUsage,
    scopes: BTreeSet<&'static str>,
    /// The object's class names for each scope, which `scopeSelector` matches against.
    classes: BTreeMap<&'static str, Vec<String>>,
}

impl ObjectUsage {
    fn new(resource: &Resource, object: &Value) -> Self {
        let mut measured = Self {
            usage: quota_usage(resource, object),
            ..Self::default()
        };
        if !resource.gvr.group.is_empty() {
            return measured;
        }
        match resource.gvr.resource.as_str() {
            "pods" => {
                let (scopes, classes) = (&mut measured.scopes, &mut measured.classes);
                scopes.insert(if is_terminating(object) {
                    "Terminating"
                } else {
                    "NotTerminating"
                });
                let best_effort = qos_class(object) == "BestEffort";
                scopes.insert(if best_effort {
                    "BestEffort"
                } else {
                    "NotBestEffort"
                });
                let class = tree::text(object, &["spec", "priorityClassName"]);
                if !class.is_empty() {
                    scopes.insert("PriorityClass");
                }
                let class = Some(class.to_owned()).filter(|class| !class.is_empty());
                classes.insert("PriorityClass", class.into_iter().collect());
                if has_cross_namespace_affinity(object) {
                    scopes.insert("CrossNamespacePodAffinity");
                }
            }
            "persistentvolumeclaims" => {
                let names: BTreeSet<String> = [
                    &["spec", "volumeAttributesClassName"][..],
                    &["status", "currentVolumeAttributesClassName"],
                    &["status", "modifyVolumeStatus", "targetVolumeAttributesClassName"],
                ]
                .into_iter()
                .map(|path| tree::text(object, path).to_owned())
                .filter(|name| !name.is_empty())
                .collect();
                if !names.is_empty() {
                    measured.scopes.insert("VolumeAttributesClass");
                }
                let names = names.into_iter().collect();
                measured.classes.insert("VolumeAttributesClass", names);
            }
            _ => {}
        }
        measured
    }

    /// Whether the object matches all scopes of the quota.
    fn is_in_scope(&self, quota: &Value) -> bool {
        let scopes = tree::list(quota, &["spec", "scopes"]);
        let selectors = tree::list(quota, &["spec", "scopeSelector", "matchExpressions"]);
        let holds = |scope: &Value| scope.as_str().is_some_and(|scope| self.scopes.contains(scope));
        scopes.iter().all(holds) && selectors.iter().all(|selector| self.is_selected(selector))
    }

    fn is_selected(&self, selector: &Value) -> bool {
        let scope = tree::text(selector, &["scopeName"]);
        let operator = tree::text(selector, &["operator"]);
        let Some(classes) = self.classes.get(scope) else {
            return operator == "Exists" && self.scopes.contains(scope);
        };
        let values = tree::list(selector, &["values"]);
        let named = |class: &String| values.iter().any(|value| value == class.as_str());
        match operator {
            "Exists" => self.scopes.contains(scope),
            "DoesNotExist" => classes.is_empty(),
            "In" => classes.iter().any(named),
            // A pod without a class matches `NotIn`.
            "NotIn" => classes.is_empty() || classes.iter().any(|class| !named(class)),
            _ => false,
        }
    }
}

fn is_terminating(pod: &Value) -> bool {
    tree::int(pod, &["spec", "activeDeadlineSeconds"]).is_some_and(|seconds| seconds >= 0)
}

fn has_cross_namespace_affinity(pod: &Value) -> bool {
    let reaches_out = |term: &Value| {
        !tree::list(term, &["namespaces"]).is_empty() || tree::at(term, &["namespaceSelector"]).is_some()
    };
    ["podAffinity", "podAntiAffinity"].into_iter().any(|kind| {
        let affinity = tree::at(pod, &["spec", "affinity", kind]).unwrap_or(&Value::Null);
        let required = tree::list(affinity, &["requiredDuringSchedulingIgnoredDuringExecution"]);
        let preferred = tree::list(affinity, &["preferredDuringSchedulingIgnoredDuringExecution"]);
        let weighted = preferred.iter().filter_map(|term| term.get("podAffinityTerm"));
        required.iter().chain(weighted).any(reaches_out)
    })
}

impl QuotaCharge {
    /// Computes the charge for a write, or `None` if quotas ignore it. Updates are charged only for Services, PVCs, and
    /// pods that are resized or change their scope.
    pub fn of(resource: &Resource, subresource: &str, new: &Value, old: Option<&Value>) -> Option<Self> {
        let core = resource.gvr.group.is_empty();
        let counts = match (resource.gvr.resource.as_str(), subresource, old) {
            (_, "", None) => true,
            ("pods", "resize", Some(_)) => core,
            ("pods", "", Some(old)) => core && is_terminating(old) != is_terminating(new),
            ("services" | "persistentvolumeclaims", "", Some(_)) => core,
            _ => false,
        };
        if !counts {
            return None;
        }
        let name = match tree::name(new) {
            "" => tree::text(new, &["metadata", "generateName"]),
            name => name,
        };
        let is_pod = core && resource.gvr.resource == "pods";
        Some(Self {
            resource: resource.group_resource(),
            name: name.to_owned(),
            counted: count_name(resource),
            plain: plain_name(resource).map(str::to_owned),
            new: ObjectUsage::new(resource, new),
            old: old.map(|old| ObjectUsage::new(resource, old)),
            unspecified: if is_pod && !has_pod_level_resources(new) {
                unspecified(new)
            } else {
                BTreeMap::new()
            },
        })
    }

    /// Whether the quota resource `name` applies to objects of this kind (`MatchingResources`).
    fn concerns(&self, name: &str) -> bool {
        if name == self.counted || Some(name) == self.plain.as_deref() {
            return true;
        }
        if !self.resource.group.is_empty() {
            return self.resource.resource == "resourceclaims" && name.ends_with(OF_DEVICES);
        }
        match self.resource.resource.as_str() {
            "pods" => {
                let amount = name
                    .strip_prefix("requests.")
                    .or_else(|| name.strip_prefix("limits."))
                    .unwrap_or(name);
                let extended = name.starts_with("requests.") && amount.contains('/');
                matches!(amount, "cpu" | "memory" | "ephemeral-storage")
                    || name == "pods"
                    || (amount.starts_with("hugepages-") && !name.starts_with("limits."))
                    || (extended && !name.contains(OF_CLASS))
            }
            "services" => matches!(name, "services" | "services.nodeports" | "services.loadbalancers"),
            "persistentvolumeclaims" => {
                let what = name.split_once(OF_CLASS).map_or(name, |(_, what)| what);
                matches!(what, "persistentvolumeclaims" | "requests.storage")
            }
            _ => false,
        }
    }

    /// Returns the quota with this write added to `status.used`, or `None` if the write doesn't affect it.
    ///
    /// # Errors
    /// Returns 403 if the quota would be exceeded, limits resources that the object doesn't specify, or has no usage
    /// yet.
    pub fn add_to(&self, quota: &Value) -> Result<Option<Value>, ApiError> {
        let forbidden = |why: String| Err(ApiError::forbidden(&self.resource, &self.name, why));
        let (hard, used) = (
            amounts(quota, &["status", "hard"]),
            amounts(quota, &["status", "used"]),
        );
        let names: Vec<&String> = hard.keys().filter(|name| self.concerns(name)).collect();
        if names.is_empty() || !self.new.is_in_scope(quota) {
            return Ok(None);
        }
        let quota_name = tree::name(quota);
        let missing: Vec<String> = names
            .iter()
            .filter_map(|name| {
                let containers = self.unspecified.get(name.as_str())?;
                Some(format!("{name} for: {}", containers.join(",")))
            })
            .collect();
        if !missing.is_empty() {
            let missing = missing.join("; ");
            return forbidden(format!("failed quota: {quota_name}: must specify {missing}"));
        }
        if names.iter().any(|name| !used.contains_key(*name)) {
            let names: Vec<&str> = names.iter().map(|name| name.as_str()).collect();
            return forbidden(format!(
                "status unknown for quota: {quota_name}, resources: {}",
                names.join(",")
            ));
        }
        let counted_before = self.old.as_ref().filter(|old| old.is_in_scope(quota));
        let nothing = Quantity::from_int(0);
        let of = |usage: &QuotaUsage, name: &str| usage.get(name).copied().unwrap_or(nothing);
        let mut next = quota.clone();
        let (mut changed, mut exceeded) = (false, [Vec::new(), Vec::new(), Vec::new()]);
        for name in names {
            let before = counted_before.map_or(nothing, |old| of(&old.usage, name));
            let more = of(&self.new.usage, name) - before;
            // Decreases are left to the quota controller, which applies them once the resources are really free.
            if more.is_zero() || more.is_negative() {
                continue;
            }
            let (so_far, most) = (of(&used, name), of(&hard, name));
            let sum = so_far + more;
            if sum > most {
                for (list, amount) in exceeded.iter_mut().zip([more, so_far, most]) {
                    list.push(format!("{name}={amount}"));
                }
            }
            changed = true;
            tree::set(&mut next, &["status", "used", name.as_str()], sum.to_string());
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

fn unspecified(pod: &Value) -> BTreeMap<&'static str, Vec<String>> {
    let mut unspecified: BTreeMap<&'static str, Vec<String>> = BTreeMap::new();
    for container in ["containers", "initContainers"]
        .into_iter()
        .flat_map(|list| tree::list(pod, &["spec", list]))
    {
        for name in REQUIRED_RESOURCES {
            let (side, amount) = name.split_once('.').unwrap_or(("requests", name));
            if tree::at(container, &["resources", side, amount]).is_none() {
                let container = tree::text(container, &["name"]).to_owned();
                unspecified.entry(name).or_default().push(container);
            }
        }
    }
    for containers in unspecified.values_mut() {
        containers.sort();
    }
    unspecified
}

#[cfg(test)]
mod tests;
