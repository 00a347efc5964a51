//! Finds devices of one node for all claims of a pod.
//!
//! Claims, requests, alternatives and devices are tried in their order, and the first solution is taken. A
//! device that was chosen for one request isn't available to later ones, unless it is shared. If too few
//! devices are left for a request, their combinations aren't tried.

use super::pools::{Candidate, NodePool, PoolId, PoolState, Slice};
use super::requests::{Alternative, Amount, PendingClaim, base};
use super::shares::{amount, consumption, is_shared};
use super::{Devices, allocation};
use crate::diagnosis::Reason;
use k8s_openapi::api::resource::v1::{
    AllocationResult, Device, DeviceAttribute, DeviceTaint, DeviceToleration,
};
use kuberules::selector::Labels;
use kuberules::toleration::tolerates_device;
use quantity::Quantity;
use std::cell::Cell;
use std::collections::{BTreeMap, BTreeSet};

/// The most devices that one claim can have (`AllocationResultsMaxSize`).
const MAX_DEVICES: usize = 32;
/// The most devices for all claims of a pod. It bounds the recursion depth of the search.
const MAX_POD_DEVICES: usize = 256;
/// How many devices and alternatives are tried on one node before the search fails.
/// Upstream times out after 10 s.
const MAX_STEPS: u32 = 20_000;
/// The number of search steps per node that don't count against the budget that all nodes share.
/// A node with an easy solution is then found even if long searches on other nodes have used up the budget.
const FREE_STEPS: u32 = 64;
/// The search budget that all nodes share, counted in devices examined.
pub(super) const SHARED_EFFORT: usize = 2_000_000;

pub(super) struct Search<'a> {
    devices: &'a Devices,
    pending: &'a [PendingClaim<'a>],
    pools: Vec<NodePool<'a>>,
    chosen: Vec<Chosen<'a>>,
    steps: u32,
    effort: &'a Cell<usize>,
}

/// A device chosen for a request. `claim` is the index of the request's claim.
#[derive(Clone, Copy)]
pub(super) struct Chosen<'a> {
    pub(super) claim: usize,
    pub(super) alternative: &'a Alternative<'a>,
    pub(super) candidate: Candidate<'a>,
}

impl Chosen<'_> {
    fn is(&self, candidate: &Candidate<'_>) -> bool {
        self.candidate.pool == candidate.pool && self.candidate.device.name == candidate.device.name
    }
}

/// The position of the search: the index of a claim, and of a request in it.
#[derive(Clone, Copy)]
struct At {
    claim: usize,
    request: usize,
}

impl<'a> Search<'a> {
    pub(super) fn new(
        devices: &'a Devices,
        pending: &'a [PendingClaim<'a>],
        effort: &'a Cell<usize>,
        node: &str,
        labels: &Labels,
    ) -> Self {
        Self {
            devices,
            pending,
            pools: devices.pools.for_node(node, labels),
            chosen: Vec::new(),
            steps: 0,
            effort,
        }
    }

    /// Returns an allocation for each claim, in order.
    ///
    /// # Errors
    /// Returns the reason why the node can't satisfy the claims.
    pub(super) fn run(mut self, node: &str) -> Result<Vec<AllocationResult>, Reason> {
        if self.next(At { claim: 0, request: 0 })? {
            let claims = self.pending.iter().enumerate();
            return Ok(claims
                .map(|(index, pending)| {
                    let own = self.chosen.iter().filter(|chosen| chosen.claim == index);
                    allocation::result(pending, &own.copied().collect::<Vec<_>>(), node)
                })
                .collect());
        }
        if self.pools.iter().any(|pool| pool.state == PoolState::Invalid) {
            let text = "invalid resource pools were encountered";
            return Err(Reason::Devices(text.to_owned()));
        }
        Err(Reason::NoDevices)
    }

    fn next(&mut self, at: At) -> Result<bool, Reason> {
        let Some(pending) = self.pending.get(at.claim) else {
            return Ok(true);
        };
        let Some(request) = pending.requests.get(at.request) else {
            return self.next(At {
                claim: at.claim + 1,
                request: 0,
            });
        };
        for alternative in &request.options {
            self.step()?;
            let found = match alternative.amount {
                Amount::All => self.take_all(at, alternative)?,
                Amount::Exactly(count) if self.has_space(at, count) => {
                    self.pick(at, alternative, count, 0)?
                }
                Amount::Exactly(_) => false,
            };
            if found {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// Charges one pass over the node's devices to the search budget. Fails if the budget is exhausted.
    fn step(&mut self) -> Result<(), Reason> {
        self.steps += 1;
        if self.steps <= FREE_STEPS {
            return Ok(());
        }
        let devices: usize = self.pools.iter().map(|pool| pool.devices.len()).sum();
        self.effort.set(self.effort.get().saturating_sub(devices + 1));
        if self.steps > MAX_STEPS || self.effort.get() == 0 {
            return Err(Reason::Devices("timed out trying to allocate devices".to_owned()));
        }
        Ok(())
    }

    fn has_space(&self, at: At, count: usize) -> bool {
        let own = self.chosen.iter().filter(|chosen| chosen.claim == at.claim);
        own.count().saturating_add(count) <= MAX_DEVICES && self.chosen.len() + count <= MAX_POD_DEVICES
    }

    /// Chooses `left` more devices from the candidates at index `from` and later, then continues
    /// with the next request.
    fn pick(
        &mut self,
        at: At,
        alternative: &'a Alternative<'a>,
        left: usize,
        from: usize,
    ) -> Result<bool, Reason> {
        if left == 0 {
            return self.next(At {
                request: at.request + 1,
                ..at
            });
        }
        let mut possible = Vec::new();
        let complete = self.pools.iter().filter(|pool| pool.state == PoolState::Complete);
        let candidates = complete.flat_map(|pool| &pool.devices).enumerate().skip(from);
        for (index, candidate) in candidates {
            if self.is_free(at, alternative, candidate) && self.selects(at, alternative, candidate)? {
                possible.push((index, *candidate));
            }
        }
        for (number, &(index, candidate)) in possible.iter().enumerate() {
            if possible.len() - number < left {
                break;
            }
            self.step()?;
            self.chosen.push(Chosen {
                claim: at.claim,
                alternative,
                candidate,
            });
            if self.pick(at, alternative, left - 1, index + 1)? {
                return Ok(true);
            }
            self.chosen.pop();
        }
        Ok(false)
    }

    fn take_all(&mut self, at: At, alternative: &'a Alternative<'a>) -> Result<bool, Reason> {
        let doubtful = self.pools.iter().find(|pool| pool.state != PoolState::Complete);
        if let Some(pool) = doubtful {
            let what = match pool.state {
                PoolState::Incomplete => "being updated",
                _ => "invalid",
            };
            let PoolId { driver, pool } = pool.id;
            return Err(Reason::Devices(format!(
                "claim {}, request {}: asks for all devices, but resource pool {driver}/{pool} is currently {what}",
                self.pending[at.claim].key, alternative.name
            )));
        }
        let mut all = Vec::new();
        for candidate in self.pools.iter().flat_map(|pool| &pool.devices) {
            if self.selects(at, alternative, candidate)? && self.has_capacity(alternative, candidate) {
                all.push(*candidate);
            }
        }
        if all.is_empty() || !self.has_space(at, all.len()) {
            return Ok(false);
        }
        let before = self.chosen.len();
        for candidate in all {
            if !self.is_free(at, alternative, &candidate) {
                self.chosen.truncate(before);
                return Ok(false);
            }
            self.chosen.push(Chosen {
                claim: at.claim,
                alternative,
                candidate,
            });
        }
        let next = At {
            request: at.request + 1,
            ..at
        };
        if self.next(next)? {
            return Ok(true);
        }
        self.chosen.truncate(before);
        Ok(false)
    }

    /// Whether the class and the request select the device, even if it is in use.
    fn selects(
        &self,
        at: At,
        alternative: &Alternative<'_>,
        candidate: &Candidate<'_>,
    ) -> Result<bool, Reason> {
        let (slice, device) = candidate.at;
        for (class, index, expression) in alternative.selectors() {
            match self.devices.selectors.selects(expression, slice, device) {
                Ok(true) => {}
                Ok(false) => return Ok(false),
                Err(error) => {
                    let whose = match class {
                        Some(class) => {
                            format!("class {}", class.metadata.name.as_deref().unwrap_or_default())
                        }
                        None => format!("claim {}", self.pending[at.claim].key),
                    };
                    return Err(Reason::DeviceSelector(format!(
                        "{whose}: selector #{index}: {error}"
                    )));
                }
            }
        }
        Ok(true)
    }

    /// Whether the device can be used for the request in addition to everything that was already chosen.
    fn is_free(&self, at: At, alternative: &Alternative<'_>, candidate: &Candidate<'_>) -> bool {
        let device = candidate.device;
        let usage = &self.devices.usage;
        let mut earlier = self.chosen.iter().filter(|chosen| chosen.is(candidate));
        let is_taken = if alternative.admin {
            earlier.any(|chosen| chosen.claim == at.claim)
        } else if is_shared(candidate, alternative) {
            usage.is_taken(candidate.pool, &device.name)
        } else {
            earlier.next().is_some() || usage.is_used(candidate.pool, &device.name)
        };
        !is_taken
            && device
                .taints
                .iter()
                .flatten()
                .all(|taint| is_harmless(taint, alternative.tolerations))
            && self.has_capacity(alternative, candidate)
            && (alternative.admin || self.has_counters(candidate))
            && self.meets_constraints(at, alternative, candidate)
    }

    /// Whether the device is large enough for the request. Of a shared device, enough must be left.
    fn has_capacity(&self, alternative: &Alternative<'_>, candidate: &Candidate<'_>) -> bool {
        let (pool, device) = (candidate.pool, candidate.device);
        if !is_large_enough(device, pool, alternative) {
            return false;
        }
        if !is_shared(candidate, alternative) {
            return true;
        }
        let Some(wanted) = consumption(candidate, alternative) else {
            return false;
        };
        let earlier = self
            .chosen
            .iter()
            .filter(|chosen| chosen.is(candidate) && !chosen.alternative.admin);
        let mut shares: Vec<_> = earlier
            .filter_map(|chosen| consumption(candidate, chosen.alternative))
            .collect();
        shares.push(wanted);
        device.capacity.iter().flatten().all(|(name, capacity)| {
            let allocated = self.devices.usage.consumed(pool, &device.name, name);
            let more = shares.iter().filter_map(|share| share.get(name));
            more.fold(allocated, |sum, more| sum + *more) <= amount(&capacity.value.0)
        })
    }

    /// Whether the shared counters that the device consumes have enough capacity left.
    fn has_counters(&self, candidate: &Candidate<'_>) -> bool {
        let needs = candidate.device.consumes_counters.as_deref().unwrap_or_default();
        if needs.is_empty() {
            return true;
        }
        let Some(pool) = self.pools.iter().find(|pool| pool.id == candidate.pool) else {
            return false;
        };
        let slices = || pool.slices.iter().map(|slice| &slice.object.spec);
        let mut left: BTreeMap<(&str, &str), Quantity> = BTreeMap::new();
        for set in slices().flat_map(|spec| spec.shared_counters.iter().flatten()) {
            for (name, counter) in &set.counters {
                left.insert((&set.name, name), amount(&counter.value.0));
            }
        }
        let chosen = self.chosen.iter().filter(|chosen| !chosen.alternative.admin);
        let chosen = chosen.filter(|chosen| chosen.candidate.pool == candidate.pool);
        let chosen = chosen
            .map(|chosen| chosen.candidate.device)
            .chain([candidate.device]);
        let chosen: BTreeSet<&str> = chosen.map(|device| device.name.as_str()).collect();
        // A shared device consumes its counters once.
        let users = pool
            .slices
            .iter()
            .copied()
            .flat_map(Slice::devices)
            .filter(|device| {
                chosen.contains(device.name.as_str())
                    || self.devices.usage.is_used(candidate.pool, &device.name)
            });
        for used in users.flat_map(|device| device.consumes_counters.iter().flatten()) {
            for (name, counter) in &used.counters {
                if let Some(left) = left.get_mut(&(used.counter_set.as_str(), name.as_str())) {
                    *left = *left - amount(&counter.value.0);
                }
            }
        }
        let mut counters = needs.iter().flat_map(|need| {
            need.counters
                .keys()
                .map(|name| (need.counter_set.as_str(), name.as_str()))
        });
        counters.all(|counter| left.get(&counter).is_some_and(|left| !left.is_negative()))
    }

    fn meets_constraints(&self, at: At, alternative: &Alternative<'_>, candidate: &Candidate<'_>) -> bool {
        self.pending[at.claim].constraints().iter().all(|constraint| {
            let concerns = |name: &str| {
                let requests = constraint.requests.as_deref().unwrap_or_default();
                requests.is_empty()
                    || requests
                        .iter()
                        .any(|request| request == name || request == base(name))
            };
            if !concerns(&alternative.name) {
                return true;
            }
            let (name, same) = match (&constraint.match_attribute, &constraint.distinct_attribute) {
                (Some(name), _) => (name, true),
                (None, Some(name)) => (name, false),
                // An unknown constraint type, from a later Kubernetes release, matches nothing.
                (None, None) => return false,
            };
            let Some(value) = attribute(candidate, name) else {
                return false;
            };
            let others = self.chosen.iter().filter(|chosen| chosen.claim == at.claim);
            let mut others = others.filter(|chosen| concerns(&chosen.alternative.name));
            others.all(|chosen| (attribute(&chosen.candidate, name) == Some(value)) == same)
        })
    }
}

/// Looks up an attribute by its qualified name, or by its bare name if the domain is the driver's.
fn attribute<'a>(candidate: &Candidate<'a>, name: &str) -> Option<&'a DeviceAttribute> {
    let attributes = candidate.device.attributes.as_ref()?;
    attributes.get(name).or_else(|| {
        let (domain, id) = name.split_once('/')?;
        attributes.get(id).filter(|_| domain == candidate.pool.driver)
    })
}

/// Whether a taint permits allocating the device: its effect doesn't forbid that, or it is tolerated.
fn is_harmless(taint: &DeviceTaint, tolerations: &[DeviceToleration]) -> bool {
    let tolerates = |toleration| tolerates_device(toleration, taint);
    !matches!(taint.effect.as_str(), "NoSchedule" | "NoExecute") || tolerations.iter().any(tolerates)
}

fn is_large_enough(device: &Device, pool: &PoolId, alternative: &Alternative<'_>) -> bool {
    let asked = alternative.capacity.iter();
    let mut asked = asked.flat_map(|capacity| capacity.requests.iter().flatten());
    asked.all(|(name, least)| {
        let capacity = device.capacity.as_ref();
        let has = capacity.and_then(|capacity| {
            capacity.get(name).or_else(|| {
                let (domain, id) = name.split_once('/')?;
                capacity.get(id).filter(|_| domain == pool.driver)
            })
        });
        has.is_some_and(|has| amount(&has.value.0) >= amount(&least.0))
    })
}
