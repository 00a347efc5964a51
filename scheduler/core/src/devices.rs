//! DynamicResources: the devices that drivers publish, and the claims of pods on them.
//!
//! Follows upstream's `dynamicresources/dynamicresources.go` and the allocator in `dynamic-resource-allocation/structured`
//! (1.36). A claim that has devices restricts its pods to the nodes that reach them. For a claim without any, devices are
//! searched on every node, and those of the chosen node are allocated before the pod is bound.
//!
//! Invariants:
//! - A device has one claim, except for claims with admin access, which use devices without taking them.
//! - What was decided counts as allocated until it is known whether it was written.
//! - An older version of a claim never replaces a newer one.
//!
//! Not supported, and never allocated: devices with binding conditions. A device that several claims could share has one.

mod allocation;
mod pools;
mod search;
mod selectors;
mod wants;
mod writing;

pub use writing::{ClaimAction, ClaimWrite};

use crate::cluster::NodeInfo;
use crate::diagnosis::Reason;
use crate::pod_info::{DeviceClaim, PodInfo};
use crate::selector::NodeTerms;
use k8s_openapi::api::resource::v1::{AllocationResult, DeviceClass, ResourceClaim, ResourceSlice};
use pools::{PoolId, Pools};
use search::{SHARED_EFFORT, Search};
use selectors::Selectors;
use std::cell::Cell;
use std::collections::BTreeMap;
use std::sync::Arc;
use wants::Wanted;

/// Keeps a claim from being deleted while it has devices.
pub(crate) const DEVICE_FINALIZER: &str = "resource.kubernetes.io/delete-protection";

/// The unallocated claims of one pod and their requests, together. The search recurses for each of them.
const MAX_REQUESTS: usize = 256;

/// Everything about devices that scheduling reads.
#[derive(Debug, Default)]
pub struct Devices {
    /// By `namespace/name`.
    claims: BTreeMap<String, Arc<ResourceClaim>>,
    classes: BTreeMap<String, Arc<DeviceClass>>,
    pools: Pools,
    selectors: Selectors,
    /// How many allocations have each device, by pool and name.
    in_use: BTreeMap<PoolId, BTreeMap<String, usize>>,
    /// Allocations that were decided and may not be written yet, by claim.
    assumed: BTreeMap<String, AllocationResult>,
}

/// Why the claims of a pod keep it from every node.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct NotReady {
    pub(crate) message: String,
    /// Whether every new pod goes through this state, so that it isn't worth reporting.
    pub(crate) is_usual: bool,
}

impl NotReady {
    fn because(message: String) -> Self {
        Self {
            message,
            is_usual: false,
        }
    }
}

/// The claims of one pod, looked up once.
#[derive(Debug)]
pub(crate) struct DeviceNeeds<'a> {
    devices: &'a Devices,
    /// Where the claims that have devices can be used.
    places: Vec<NodeTerms>,
    wanted: Vec<Wanted<'a>>,
    /// What is left for long searches, on all nodes together.
    effort: Cell<usize>,
}

impl Devices {
    /// Updates a class. `None` removes it.
    pub fn set_class(&mut self, name: &str, class: Option<Arc<DeviceClass>>) {
        match class {
            Some(class) => drop(self.classes.insert(name.to_owned(), class)),
            None => drop(self.classes.remove(name)),
        }
    }

    /// Updates a list of devices that a driver published. `None` removes it.
    pub fn set_slice(&mut self, name: &str, slice: Option<Arc<ResourceSlice>>) {
        self.selectors.forget(name);
        self.pools.set(name, slice);
    }

    /// Updates a claim, unless a newer version is known. Returns whether the claim was updated.
    pub fn observe_claim(&mut self, key: &str, claim: &Arc<ResourceClaim>) -> bool {
        if let Some(known) = self.claims.get(key)
            && (version(known) > version(claim) || known == claim)
        {
            return false;
        }
        if let Some(allocation) = allocation_of(claim) {
            count(&mut self.in_use, allocation, true);
        }
        let old = self.claims.insert(key.to_owned(), Arc::clone(claim));
        if let Some(allocation) = old.as_deref().and_then(allocation_of) {
            count(&mut self.in_use, allocation, false);
        }
        true
    }

    /// Removes a deleted claim, unless another one with the same name exists.
    pub fn remove_claim(&mut self, key: &str, uid: Option<&str>) {
        if let Some(known) = self.claims.get(key)
            && known.metadata.uid.as_deref() == uid
            && let Some(old) = self.claims.remove(key)
            && let Some(allocation) = allocation_of(&old)
        {
            count(&mut self.in_use, allocation, false);
        }
    }

    /// Evaluates the selectors of a pod's claims for all devices, as far as this hasn't been done. Must be called
    /// before [`Devices::needs`].
    pub(crate) fn prepare(&mut self, pod: &PodInfo) {
        if pod.device_claims.is_empty() {
            return;
        }
        let Self {
            claims,
            classes,
            pools,
            selectors,
            ..
        } = self;
        let open = claims_of(claims, pod).filter(|claim| allocation_of(claim).is_none());
        selectors.judge(open.flat_map(|claim| wants::expressions(claim, classes)), pools);
    }

    /// # Errors
    /// What about the pod's claims prevents scheduling on any node.
    pub(crate) fn needs(&self, pod: &PodInfo) -> Result<DeviceNeeds<'_>, NotReady> {
        let mut needs = DeviceNeeds {
            devices: self,
            places: Vec::new(),
            wanted: Vec::new(),
            effort: Cell::new(SHARED_EFFORT),
        };
        let mut requests = 0;
        for reference in &pod.device_claims {
            let (name, is_generated) = match reference {
                DeviceClaim::Named(name) => (name, false),
                DeviceClaim::Generated(name) => (name, true),
                DeviceClaim::Missing => {
                    return Err(NotReady {
                        message: format!("pod \"{}\": ResourceClaim not created yet", pod.key),
                        is_usual: true,
                    });
                }
            };
            let key = format!("{}/{name}", pod.namespace);
            let Some(claim) = self.claims.get(&key) else {
                return Err(NotReady {
                    message: format!("resourceclaim \"{name}\" not found"),
                    // The pod's status names the claim before the list of claims contains it.
                    is_usual: is_generated,
                });
            };
            if claim.metadata.deletion_timestamp.is_some() {
                let message = format!("resourceclaim \"{name}\" is being deleted");
                return Err(NotReady::because(message));
            }
            if is_generated && !is_controlled_by(claim, &pod.uid) {
                return Err(NotReady::because(format!(
                    "ResourceClaim {key} was not created for Pod {} (Pod is not owner)",
                    pod.key
                )));
            }
            if let Some(allocation) = allocation_of(claim) {
                let selector = allocation.node_selector.as_ref();
                needs
                    .places
                    .extend(selector.map(|selector| NodeTerms::compile(&selector.node_selector_terms)));
                continue;
            }
            if self.assumed.contains_key(&key) {
                let message = format!("resource claim {key} is in the process of being allocated");
                return Err(NotReady::because(message));
            }
            let wanted = Wanted::new(key, claim, &self.classes).map_err(NotReady::because)?;
            requests += 1 + wanted.requests.len();
            if requests > MAX_REQUESTS {
                let message = format!("pod has more than {MAX_REQUESTS} resource claims and device requests");
                return Err(NotReady::because(message));
            }
            needs.wanted.push(wanted);
        }
        Ok(needs)
    }

    /// What must be written before `pod` is bound to `node`: allocations, and the reservation of every claim for the pod.
    pub fn actions(&self, pod: &PodInfo, node: &str, info: &NodeInfo) -> Vec<ClaimAction> {
        if pod.device_claims.is_empty() {
            return Vec::new();
        }
        let found = self.needs(pod).ok().and_then(|needs| {
            let allocations = needs.allocate(node, info).ok()?;
            let keys = needs.wanted.iter().map(|wanted| wanted.key.clone());
            Some(keys.zip(allocations).collect())
        });
        let mut allocations: BTreeMap<String, AllocationResult> = found.unwrap_or_default();
        let keys = pod.device_claims.iter().filter_map(DeviceClaim::name);
        let mut actions: Vec<ClaimAction> = Vec::new();
        for key in keys.map(|name| format!("{}/{name}", pod.namespace)) {
            let Some(claim) = self.claims.get(&key) else {
                continue;
            };

            actions.push(ClaimAction {
                uid: claim.metadata.uid.clone().unwrap_or_default(),
                allocation: allocations.remove(&key),
                claim: key,
            });
        }
        actions
    }

    /// Counts a decision before the API shows it, so that no other pod gets the same device.
    pub fn assume(&mut self, actions: &[ClaimAction]) {
        for action in actions {
            if let Some(allocation) = &action.allocation {
                count(&mut self.in_use, allocation, true);
                self.assumed.insert(action.claim.clone(), allocation.clone());
            }
        }
    }

    /// Reverts an assumption: either the written claims are known by now, or nothing was written.
    pub fn forget(&mut self, actions: &[ClaimAction]) {
        for action in actions.iter().filter(|action| action.allocation.is_some()) {
            if let Some(allocation) = self.assumed.remove(&action.claim) {
                count(&mut self.in_use, &allocation, false);
            }
        }
    }

    /// A claim of `pod` that nobody uses and whose devices keep the pod from some nodes. Without them it can get others.
    /// Source: `PostFilter` (1.36).
    pub fn misplaced(&self, pod: &PodInfo) -> Option<&Arc<ResourceClaim>> {
        let claims = pod.device_claims.iter().filter_map(DeviceClaim::name);
        let mut claims = claims.filter_map(|name| self.claims.get(&format!("{}/{name}", pod.namespace)));
        claims.find(|claim| {
            let restricts = allocation_of(claim).is_some_and(|allocation| allocation.node_selector.is_some());
            restricts && Self::without_devices(claim, pod).is_some()
        })
    }

    /// The claim without its devices, unless others than `pod` use it.
    pub fn without_devices(claim: &ResourceClaim, pod: &PodInfo) -> Option<ResourceClaim> {
        let mut next = claim.clone();
        let status = next.status.as_mut()?;
        let mut users = status.reserved_for.take().into_iter().flatten();
        if users.any(|user| user.uid != pod.uid) {
            return None;
        }
        status.allocation.take()?;
        status.devices = None;
        Some(next)
    }
}

impl DeviceNeeds<'_> {
    /// # Errors
    /// Why the claims can't be used on the node.
    pub(crate) fn check(&self, name: &str, node: &NodeInfo) -> Result<(), Reason> {
        if !self.places.iter().all(|place| place.matches(name, &node.labels)) {
            return Err(Reason::ClaimElsewhere);
        }
        if self.wanted.is_empty() {
            return Ok(());
        }
        self.allocate(name, node).map(drop)
    }

    /// Devices of the node for all claims that have none, in their order.
    fn allocate(&self, name: &str, node: &NodeInfo) -> Result<Vec<AllocationResult>, Reason> {
        Search::new(self.devices, &self.wanted, &self.effort, name, &node.labels).run()
    }

    /// Whether one of the claims has a request with alternatives in order of preference.
    pub(crate) fn has_preferences(&self) -> bool {
        self.wanted.iter().any(Wanted::has_preferences)
    }

    /// How close the node's devices are to what the claims prefer. Source: `computeScore` (1.36).
    pub(crate) fn score(&self, name: &str, node: &NodeInfo) -> i64 {
        let allocations = self.allocate(name, node).unwrap_or_default();
        let scores = self.wanted.iter().zip(&allocations);
        scores.map(|(wanted, allocation)| wanted.score(allocation)).sum()
    }
}

fn claims_of<'a>(
    claims: &'a BTreeMap<String, Arc<ResourceClaim>>,
    pod: &'a PodInfo,
) -> impl Iterator<Item = &'a Arc<ResourceClaim>> {
    let names = pod.device_claims.iter().filter_map(DeviceClaim::name);
    names.filter_map(|name| claims.get(&format!("{}/{name}", pod.namespace)))
}

fn allocation_of(claim: &ResourceClaim) -> Option<&AllocationResult> {
    claim.status.as_ref()?.allocation.as_ref()
}

fn is_controlled_by(claim: &ResourceClaim, uid: &str) -> bool {
    let mut owners = claim.metadata.owner_references.iter().flatten();
    owners.any(|owner| owner.controller == Some(true) && owner.uid == uid)
}

fn version(claim: &ResourceClaim) -> u64 {
    let version = claim.metadata.resource_version.as_deref();
    version.and_then(|version| version.parse().ok()).unwrap_or(0)
}

/// Adds the devices of an allocation to those in use, or takes them out.
fn count(in_use: &mut BTreeMap<PoolId, BTreeMap<String, usize>>, allocation: &AllocationResult, more: bool) {
    let results = allocation
        .devices
        .iter()
        .flat_map(|devices| devices.results.iter().flatten());
    for result in results.filter(|result| result.admin_access != Some(true)) {
        let pool = PoolId::new(&result.driver, &result.pool);
        if more {
            *in_use
                .entry(pool)
                .or_default()
                .entry(result.device.clone())
                .or_default() += 1;
            continue;
        }
        let Some(devices) = in_use.get_mut(&pool) else {
            continue;
        };
        if let Some(users) = devices.get_mut(&result.device) {
            *users -= 1;
            if *users == 0 {
                devices.remove(&result.device);
            }
        }
        if devices.is_empty() {
            in_use.remove(&pool);
        }
    }
}
