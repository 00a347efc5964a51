//! Computes an object's ResourceQuota usage, and which quotas' scopes it matches. Admission and the quota
//! controller both write `status.used`, so they must agree. Source: `pkg/quota/v1/evaluator/core`.
//!
//! A resource is named with its group, as in `pods` or `deployments.apps`.

mod scopes;
#[cfg(test)]
mod tests;

pub use scopes::{has_deadline, is_scoped};

use crate::resources::{self, Amounts, Options, add, is_huge_page, parse, raise};
use crate::status::is_pod_terminal;
use k8s_openapi::api::core::v1::{PersistentVolumeClaim, Pod, ResourceQuotaSpec, Service};
use k8s_openapi::api::resource::v1::ResourceClaim;
use k8s_openapi::jiff::{SignedDuration, Timestamp};
use kubekinds::Decode as _;
use quantity::Quantity;
use scopes::Scopes;

const PODS: &str = "pods";
const SERVICES: &str = "services";
const CLAIMS: &str = "persistentvolumeclaims";
const DEVICE_CLAIMS: &str = "resourceclaims.resource.k8s.io";
/// The resources whose object count a quota can also limit by the plain name, without the prefix `count/`.
const LEGACY_COUNTS: [&str; 6] = [
    "configmaps",
    CLAIMS,
    "replicationcontrollers",
    "resourcequotas",
    "secrets",
    SERVICES,
];
/// The infix of quotas by storage class: `gold.storageclass.storage.k8s.io/requests.storage`.
const STORAGE_CLASS: &str = ".storageclass.storage.k8s.io/";
/// The suffix of quotas by device class: `gpu.deviceclass.resource.k8s.io/devices`.
const DEVICE_CLASS: &str = ".deviceclass.resource.k8s.io/devices";
/// `allocationMode: All` is charged as the most devices that a claim can have.
const ALL_DEVICES: usize = 32;

/// The quota usage of one object.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Usage {
    /// The amounts by their names in a quota, such as `requests.cpu` or `count/pods`.
    pub amounts: Amounts,
    scopes: Scopes,
}

impl Usage {
    /// Returns the usage of an object that counts only towards an object count quota.
    pub fn for_object(resource: &str) -> Self {
        let mut amounts = Amounts::from([(format!("count/{resource}"), number(1))]);
        if LEGACY_COUNTS.contains(&resource) {
            amounts.insert(resource.to_owned(), number(1));
        }
        let scopes = Scopes::None;
        Self { amounts, scopes }
    }

    /// Returns the paths of the fields that [`Self::from_json`] needs. Most kinds are only counted, and have none.
    pub fn counted_fields(resource: &str) -> &'static [&'static [&'static str]] {
        match resource {
            PODS | CLAIMS => &[&["metadata", "annotations"], &["spec"], &["status"]],
            SERVICES | DEVICE_CLAIMS => &[&["spec"]],
            _ => &[],
        }
    }

    /// Returns the usage of an object in JSON.
    ///
    /// # Errors
    /// Fails if the object doesn't fit its type in `k8s-openapi`.
    pub fn from_json(resource: &str, json: &str) -> Result<Self, serde_json::Error> {
        Ok(match resource {
            PODS => Self::for_pod(&Pod::from_json(json)?, None),
            SERVICES => Self::for_service(&Service::from_json(json)?),
            CLAIMS => Self::for_claim(&PersistentVolumeClaim::from_json(json)?),
            DEVICE_CLAIMS => Self::for_device_claim(&ResourceClaim::from_json(json)?),
            _ => Self::for_object(resource),
        })
    }

    /// Returns the usage of a pod. A pod that has finished, or whose [`expiry`] is before `now`, uses only
    /// `count/pods`.
    pub fn for_pod(pod: &Pod, now: Option<Timestamp>) -> Self {
        let mut usage = Self::for_object(PODS);
        usage.scopes = Scopes::for_pod(pod);
        let has_expired = expiry(pod).zip(now).is_some_and(|(expiry, now)| expiry < now);
        if is_pod_terminal(pod) || has_expired {
            return usage;
        }
        usage.set(PODS, number(1));
        let options = Options {
            use_status: true,
            ..Options::default()
        };
        for (name, amount) in resources::requests(pod, options) {
            usage.set(format!("requests.{name}"), amount);
            // Extended resources are tracked only under names with the prefix `requests.`.
            if is_compute(&name) || is_huge_page(&name) {
                usage.set(name, amount);
            }
        }
        for (name, amount) in resources::limits(pod, options) {
            if is_compute(&name) {
                usage.set(format!("limits.{name}"), amount);
            }
        }
        usage
    }

    pub fn for_service(service: &Service) -> Self {
        let mut usage = Self::for_object(SERVICES);
        let Some(spec) = &service.spec else { return usage };
        let ports = spec.ports.iter().flatten();
        match spec.type_.as_deref() {
            Some("NodePort") => usage.set("services.nodeports", number(ports.count())),
            Some("LoadBalancer") => {
                let allocates = spec.allocate_load_balancer_node_ports != Some(false);
                let ports = ports.filter(|port| allocates || port.node_port.is_some_and(|port| port != 0));
                usage.set("services.nodeports", number(ports.count()));
                usage.set("services.loadbalancers", number(1));
            }
            _ => {}
        }
        usage
    }

    pub fn for_claim(claim: &PersistentVolumeClaim) -> Self {
        let mut usage = Self::for_object(CLAIMS);
        usage.scopes = Scopes::for_claim(claim);
        let storage = storage(claim);
        if let Some(storage) = storage {
            usage.set("requests.storage", storage);
        }
        let annotations = claim.metadata.annotations.as_ref();
        let class = annotations
            .and_then(|annotations| annotations.get("volume.beta.kubernetes.io/storage-class"))
            .or_else(|| claim.spec.as_ref()?.storage_class_name.as_ref());
        if let Some(class) = class.filter(|class| !class.is_empty()) {
            usage.set(format!("{class}{STORAGE_CLASS}{CLAIMS}"), number(1));
            if let Some(storage) = storage {
                usage.set(format!("{class}{STORAGE_CLASS}requests.storage"), storage);
            }
        }
        usage
    }

    /// Returns the usage of a ResourceClaim: the number of devices in each class.
    /// If a request has alternatives, each class is charged the largest count that any alternative asks for.
    pub fn for_device_claim(claim: &ResourceClaim) -> Self {
        let mut usage = Self::for_object(DEVICE_CLAIMS);
        let devices = claim.spec.devices.iter();
        for request in devices.flat_map(|devices| devices.requests.iter().flatten()) {
            let exactly = request.exactly.iter();
            let exactly = exactly.map(|one| (&one.device_class_name, &one.allocation_mode, one.count));
            let others = request.first_available.iter().flatten();
            let others = others.map(|one| (&one.device_class_name, &one.allocation_mode, one.count));
            let counts = exactly.chain(others).map(|(class, mode, count)| {
                let count = match mode.as_deref() {
                    Some("All") => number(ALL_DEVICES),
                    _ => Quantity::from_int(count.unwrap_or(0)),
                };
                (format!("{class}{DEVICE_CLASS}"), count)
            });
            let mut most = Amounts::new();
            raise(&mut most, counts);
            add(&mut usage.amounts, most);
        }
        usage
    }

    /// Whether the object matches all scopes of the quota.
    pub fn is_in_scope(&self, quota: &ResourceQuotaSpec) -> bool {
        self.scopes.match_quota(quota)
    }

    fn set(&mut self, name: impl Into<String>, amount: Quantity) {
        self.amounts.insert(name.into(), amount);
    }
}

/// Returns when a terminating pod stops counting towards quotas, so that a stuck pod doesn't
/// block its replacement.
pub fn expiry(pod: &Pod) -> Option<Timestamp> {
    let deleted = pod.metadata.deletion_timestamp.as_ref()?.0;
    let grace = SignedDuration::from_secs(pod.metadata.deletion_grace_period_seconds?);
    deleted.checked_add(grace).ok()
}

/// If the quota entry `name` is an object count, such as `count/pods`, returns the resource that it counts.
pub fn counted_resource(name: &str) -> Option<&str> {
    name.strip_prefix("count/")
        .or(LEGACY_COUNTS.contains(&name).then_some(name))
}

/// Whether the quota's entry `name` limits objects of `resource` (`MatchingResources`).
pub fn applies_to(name: &str, resource: &str) -> bool {
    counted_resource(name) == Some(resource)
        || match resource {
            PODS => match name.split_once('.') {
                Some(("requests", name)) => {
                    let is_extended = name.contains('/') && !name.contains(STORAGE_CLASS);
                    is_compute(name) || is_huge_page(name) || is_extended
                }
                Some(("limits", name)) => is_compute(name),
                _ => name == PODS || is_compute(name) || is_huge_page(name),
            },
            SERVICES => matches!(name, "services.nodeports" | "services.loadbalancers"),
            CLAIMS => {
                let name = name.split_once(STORAGE_CLASS).map_or(name, |(_, name)| name);
                matches!(name, CLAIMS | "requests.storage")
            }
            DEVICE_CLAIMS => name.ends_with(DEVICE_CLASS),
            _ => false,
        }
}

/// Returns a claim's size in whole bytes. A claim that is reduced after a failed expansion keeps
/// its allocated size.
fn storage(claim: &PersistentVolumeClaim) -> Option<Quantity> {
    let requests = claim.spec.as_ref()?.resources.as_ref()?.requests.as_ref();
    let requested = parse(requests).remove("storage")?;
    let allocated = claim
        .status
        .as_ref()
        .and_then(|status| status.allocated_resources.as_ref());
    let most = parse(allocated)
        .remove("storage")
        .unwrap_or_default()
        .max(requested);
    Some(if most.is_integer() {
        most
    } else {
        Quantity::from_int(most.value())
    })
}

fn is_compute(name: &str) -> bool {
    matches!(name, "cpu" | "memory" | "ephemeral-storage")
}

fn number(count: usize) -> Quantity {
    Quantity::from_int(i64::try_from(count).unwrap_or(i64::MAX))
}
