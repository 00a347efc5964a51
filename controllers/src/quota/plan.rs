//! The status of one quota.
//! Source: `pkg/controller/resourcequota/resource_quota_controller.go` `syncResourceQuota` (1.36).

use super::usage::{Usage, covers, of_claim, of_device_claim, of_pod, of_service};
use crate::action::{Action, Plan};
use jiff::Timestamp;
use k8s_openapi::api::core::v1::{PersistentVolumeClaim, Pod, ResourceQuota, ResourceQuotaStatus, Service};
use k8s_openapi::api::resource::v1::ResourceClaim;
use k8s_openapi::apimachinery::pkg::api::resource::Quantity as Text;
use quantity::Quantity;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

pub struct Observed<'a> {
    pub quota: Arc<ResourceQuota>,
    pub pods: Vec<Arc<Pod>>,
    pub services: Vec<Arc<Service>>,
    pub claims: Vec<Arc<PersistentVolumeClaim>>,
    pub device_claims: Vec<Arc<ResourceClaim>>,
    /// The number of objects of a resource (`secrets`, `deployments.apps`); `None` while it is unknown.
    pub count: &'a dyn Fn(&str) -> Option<i64>,
    pub now: Timestamp,
}

pub fn plan(observed: &Observed<'_>) -> Plan {
    let quota = observed.quota.as_ref();
    let spec = quota.spec.clone().unwrap_or_default();
    let hard = spec.hard.clone().unwrap_or_default();
    let before = quota.status.clone().unwrap_or_default();
    let mut plan = Plan::nothing();
    let mut usage = Usage::new();
    for pod in observed.pods.iter().filter(|pod| covers(&spec, pod)) {
        let (used, until) = of_pod(pod, observed.now);
        add(&mut usage, used);
        if let Some(wait) =
            until.and_then(|until| Duration::try_from(until.duration_since(observed.now)).ok())
        {
            plan.schedule_requeue(wait + Duration::from_secs(1));
        }
    }
    let scoped =
        spec.scopes.as_ref().is_some_and(|scopes| !scopes.is_empty()) || spec.scope_selector.is_some();
    if !scoped {
        for service in &observed.services {
            add(&mut usage, of_service(service));
        }
        for claim in &observed.claims {
            add(&mut usage, of_claim(claim));
        }
        for claim in &observed.device_claims {
            add(&mut usage, of_device_claim(claim));
        }
    }
    let so_far = before.used.clone().unwrap_or_default();
    let mut used: BTreeMap<String, Text> = BTreeMap::new();
    for name in hard.keys() {
        let counted = usage.get(name).copied().or_else(|| {
            let resource = name.strip_prefix("count/").unwrap_or(name);
            let counts = name.starts_with("count/") || is_count(name);
            let count = if counts {
                (observed.count)(resource)
            } else {
                Some(0)
            };
            count.map(Quantity::from_int)
        });
        let text = match counted {
            Some(amount) => Text(amount.to_string()),
            None => so_far.get(name).cloned().unwrap_or(Text("0".to_owned())),
        };
        used.insert(name.clone(), text);
    }
    let same = before.hard.as_ref() == Some(&hard)
        && used.len() == so_far.len()
        && used.iter().all(|(name, amount)| {
            so_far
                .get(name)
                .is_some_and(|other| amounts(amount) == amounts(other))
        });
    if !same {
        let mut updated = quota.clone();
        updated.status = Some(ResourceQuotaStatus {
            hard: Some(hard),
            used: Some(used),
        });
        plan.push(Action::update_status(&updated));
    }
    plan
}

fn amounts(text: &Text) -> Option<Quantity> {
    text.0.parse().ok()
}

/// Whether `name` is an object count quota that is written without the `count/` prefix.
fn is_count(name: &str) -> bool {
    matches!(
        name,
        "configmaps" | "resourcequotas" | "replicationcontrollers" | "secrets"
    )
}

fn add(total: &mut Usage, more: Usage) {
    for (name, amount) in more {
        let sum = total.entry(name).or_insert(Quantity::from_int(0));
        *sum = *sum + amount;
    }
}
