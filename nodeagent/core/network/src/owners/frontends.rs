//! Decides which Service gets an address and port.
//! The result doesn't depend on the order of the claims, so all nodes agree on it.

use super::{Frontend, Owner, Reservations};
use jiff::Timestamp;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// Why a Service claims a frontend. An earlier variant beats a later one.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Basis {
    /// A cluster IP or a node port, which the API server gives to only one Service.
    Allocated,
    /// A load balancer's controller has assigned it.
    Assigned,
    /// One of `externalIPs`, which the Service's author chooses freely.
    External,
    /// A new port at a load balancer's address, which its controller hasn't confirmed yet.
    Requested,
}

/// What one Service claims.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Claims {
    pub created_at: Option<Timestamp>,
    pub frontends: Vec<(Frontend, Basis)>,
}

/// The frontends that a Service doesn't get.
pub type Refusals = BTreeMap<Frontend, Owner>;

/// The `namespace/name` of a Service.
type ServiceKey = Arc<str>;
type Claimant = (Basis, Option<Timestamp>, ServiceKey);

#[derive(Debug, Clone, Default)]
pub struct FrontendOwners {
    pub reserved: Reservations,
    claims: BTreeMap<ServiceKey, Claims>,
    /// The Services that want each frontend, sorted. The first is its owner.
    claimants: BTreeMap<Frontend, Vec<Claimant>>,
}

impl FrontendOwners {
    /// Replaces the reservations. Returns the Services that this may affect.
    /// A Node that joins or leaves affects only those that claim its address.
    pub fn reserve(&mut self, reserved: Reservations) -> BTreeSet<ServiceKey> {
        let mut old = std::mem::replace(&mut self.reserved, reserved);
        let before = old.nodes.take();
        let now = self.reserved.nodes.take();
        let moved = before.as_ref().zip(now.as_ref()).filter(|_| old == self.reserved);
        let moved = moved.map(|(before, now)| before ^ now);
        self.reserved.nodes = now;
        let Some(moved) = moved else {
            return self.claims.keys().cloned().collect();
        };
        let claimed = moved.into_iter().map(Some).flat_map(|address| {
            let first = Frontend {
                address,
                protocol: "",
                port: 0,
            };
            self.claimants
                .range(first..)
                .take_while(move |(frontend, _)| frontend.address == address)
        });
        claimed
            .flat_map(|(_, all)| all)
            .map(|(_, _, service)| Arc::clone(service))
            .collect()
    }

    /// Replaces the claims of a Service. Returns the Services for which the owner of a frontend
    /// may have changed.
    pub fn claim(&mut self, service: &ServiceKey, claims: Claims) -> BTreeSet<ServiceKey> {
        let mut affected = BTreeSet::new();
        if self.claims.get(service) == Some(&claims) {
            return affected;
        }
        let mut note = |position: usize, others: &[Claimant]| {
            if position == 0 {
                affected.extend(others.iter().map(|(_, _, other)| Arc::clone(other)));
            }
        };
        let old = self.claims.remove(service).unwrap_or_default();
        for (frontend, basis) in old.frontends {
            let all = self.claimants.entry(frontend).or_default();
            if let Ok(position) = all.binary_search(&(basis, old.created_at, Arc::clone(service))) {
                all.remove(position);
                note(position, all);
            }
            if all.is_empty() {
                self.claimants.remove(&frontend);
            }
        }
        for (frontend, basis) in &claims.frontends {
            let claimant = (*basis, claims.created_at, Arc::clone(service));
            let all = self
                .claimants
                .entry(*frontend)
                .or_insert_with(|| Vec::with_capacity(1));
            let position = all.partition_point(|other| *other < claimant);
            note(position, all);
            all.insert(position, claimant);
        }
        if !claims.frontends.is_empty() {
            self.claims.insert(Arc::clone(service), claims);
        }
        affected
    }

    /// Whether a load balancer, such as MetalLB, has given the API's shared address to one of the
    /// operator's Services.
    fn balances_api(&self, service: &str, frontend: Frontend, basis: Basis) -> bool {
        basis == Basis::Assigned
            && matches!(service.split_once('/'), Some(("default" | "kube-system", _)))
            && self.reserved.is_shared_endpoint(frontend)
    }

    pub fn refusals(&self, service: &str) -> Refusals {
        let rival = |frontend: &Frontend, basis: Basis| {
            let (best, _, owner) = self.claimants.get(frontend)?.first()?;
            let may_share = match best {
                Basis::Allocated => basis == Basis::Allocated,
                _ => owner.split('/').next() == service.split('/').next(),
            };
            (!may_share).then_some(Owner::Service)
        };
        let claims = self
            .claims
            .get(service)
            .into_iter()
            .flat_map(|claims| &claims.frontends);
        let refused = claims.filter_map(|(frontend, basis)| {
            let owner = self.reserved.frontend_owner(*frontend, *basis);
            let owner = owner.filter(|owner| {
                *owner != Owner::ControlPlane || !self.balances_api(service, *frontend, *basis)
            });
            Some((*frontend, owner.or_else(|| rival(frontend, *basis))?))
        });
        refused.collect()
    }
}
