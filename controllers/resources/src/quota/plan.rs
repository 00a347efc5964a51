//! The status of one quota.
//! Source: `pkg/controller/resourcequota/resource_quota_controller.go` `syncResourceQuota` (1.36).

use controllers_runtime::action::{Action, Plan};
use controllers_runtime::trimming::with_containers;
use jiff::Timestamp;
use k8s_openapi::api::core::v1::{PersistentVolumeClaim, Pod, ResourceQuota, ResourceQuotaStatus, Service};
use k8s_openapi::api::resource::v1::ResourceClaim;
use k8s_openapi::apimachinery::pkg::api::resource::Quantity as Text;
use kuberules::quota::{Usage, applies_to, counted_resource, expiry, is_scoped};
use kuberules::resources::{Amounts, add};
use quantity::Quantity;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

/// How often a quota is planned while one of its counts is unknown.
/// No event tells when a count of zero has become known.
const UNKNOWN_COUNT_RECHECK_INTERVAL: Duration = Duration::from_secs(5);
/// The resources whose full objects [`Observed`] holds, so that its `count` function isn't needed for them.
const LISTED: [&str; 4] = [
    "pods",
    "services",
    "persistentvolumeclaims",
    "resourceclaims.resource.k8s.io",
];

pub struct Observed<'a> {
    pub quota: Arc<ResourceQuota>,
    pub pods: PodUsage,
    pub services: Vec<Arc<Service>>,
    pub claims: Vec<Arc<PersistentVolumeClaim>>,
    pub device_claims: Vec<Arc<ResourceClaim>>,
    /// The number of objects of a resource (`secrets`, `deployments.apps`); `None` while it is unknown.
    pub count: &'a dyn Fn(&str) -> Option<i64>,
}

/// What the pods in a quota's scope use.
#[derive(Default)]
pub struct PodUsage {
    amounts: Amounts,
    /// The time until the next terminating pod stops counting.
    next_expiry: Option<Duration>,
}

impl PodUsage {
    pub fn add(&mut self, quota: &ResourceQuota, pods: &[Arc<Pod>], now: Timestamp) {
        let spec = quota.spec.clone().unwrap_or_default();
        for pod in pods {
            let usage = Usage::for_pod(&with_containers(pod), Some(now));
            if usage.is_in_scope(&spec) {
                add(&mut self.amounts, usage.amounts);
                let wait = expiry(pod).and_then(|expiry| Duration::try_from(expiry.duration_since(now)).ok());
                self.next_expiry = self.next_expiry.into_iter().chain(wait).min();
            }
        }
    }
}

pub fn plan(observed: &Observed<'_>) -> Plan {
    let quota = observed.quota.as_ref();
    let spec = quota.spec.clone().unwrap_or_default();
    let hard = spec.hard.clone().unwrap_or_default();
    let before = quota.status.clone().unwrap_or_default();
    let mut plan = Plan::nothing();
    if let Some(wait) = observed.pods.next_expiry {
        plan.schedule_requeue(wait + Duration::from_secs(1));
    }
    let mut total = observed.pods.amounts.clone();
    let mut count = |usage: Usage| {
        if usage.is_in_scope(&spec) {
            add(&mut total, usage.amounts);
        }
    };
    for service in &observed.services {
        count(Usage::for_service(service));
    }
    for claim in &observed.claims {
        count(Usage::for_claim(claim));
    }
    for claim in &observed.device_claims {
        count(Usage::for_device_claim(claim));
    }
    let so_far = before.used.clone().unwrap_or_default();
    let mut used: BTreeMap<String, Text> = BTreeMap::new();
    for name in hard.keys() {
        let counted = if LISTED.iter().any(|resource| applies_to(name, resource)) {
            Some(total.get(name).copied().unwrap_or_default())
        } else if let Some(resource) = counted_resource(name) {
            let objects = if is_scoped(&spec) {
                Some(0)
            } else {
                (observed.count)(resource)
            };
            if objects.is_none() {
                plan.schedule_requeue(UNKNOWN_COUNT_RECHECK_INTERVAL);
            }
            objects.map(Quantity::from_int)
        } else {
            None
        };
        // An unknown usage keeps its last value. Without one, admission refuses new objects.
        let text = counted.map(|amount| Text(amount.to_string()));
        if let Some(text) = text.or_else(|| so_far.get(name).cloned()) {
            used.insert(name.clone(), text);
        }
    }
    let same = before.hard.unwrap_or_default() == hard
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
