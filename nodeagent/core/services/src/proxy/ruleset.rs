//! The rules of one address family, updated with the cluster, and their text for `nft -f`.
//!
//! Invariants:
//! - A ruleset depends on the known objects, not on the order in which they were added.
//! - The cost of a change depends on the affected Services only, however many others there are.

use super::backends::Backend;
use super::clients::ClientMap;
use super::detours;
use super::flows::{UdpEndpoints, UdpFrontends};
use super::frame::{TABLE, frame};
use super::frontends::{claims, connection_targets, part, proxied_service, udp_endpoints};
use super::health::{HealthCheck, health_check, health_port};
use super::limits::{ServiceLimitError, ServiceSizes};
use super::part::{Part, Value};
use super::settings::ProxySettings;
use super::structure::{AffinityTimeouts, Structure};
use ipnet::IpNet;
use k8s_openapi::api::core::v1::Service;
use k8s_openapi::api::discovery::v1::EndpointSlice;
use netlink::nftables::{Batch, Tuple};
use nodeagent_network_core::{Family, Frontend, FrontendOwners, Refusals, Reservations};
use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write as _;
use std::net::IpAddr;
use std::sync::{Arc, OnceLock};

/// The maximum number of elements in one statement. It keeps lines and nft's parser stack short.
const BATCH: usize = 200;
/// The maximum number of unused chains that are kept for reuse.
/// If there are more, all unused chains are removed.
const MAX_UNUSED_CHAINS: usize = 256;

/// The `namespace/name` of a Service.
type ServiceKey = Arc<str>;

/// A Service and its endpoints.
#[derive(Debug, Clone, Default)]
struct Inputs {
    service: Option<Arc<Service>>,
    /// The Service's EndpointSlices by `namespace/name`.
    slices: BTreeMap<String, Arc<EndpointSlice>>,
    refused: Refusals,
    avoided: Arc<[IpNet]>,
}

#[derive(Debug, Clone, Default)]
struct TrackedService {
    now: Inputs,
    /// The versions of the objects from which the current elements were generated.
    merged: Inputs,
}

/// The Services that need one map element, each with the value that it needs. There can be
/// several, because Services can share pods, and within a namespace also external addresses. The
/// Service whose name sorts last wins.
type Claims = Vec<(ServiceKey, Value)>;

/// The changed elements by map or set, each with its previous value.
type Touched = BTreeMap<String, BTreeMap<Tuple, Option<Value>>>;

/// The rules that should be in the kernel.
#[derive(Debug, Clone, Default)]
pub struct Ruleset {
    settings: ProxySettings,
    timeouts: AffinityTimeouts,
    services: BTreeMap<ServiceKey, TrackedService>,
    /// Services whose object or EndpointSlices have changed since the elements were last generated.
    changed: BTreeSet<ServiceKey>,
    /// The Services that have a `healthCheckNodePort`, each with that port.
    /// A check is kept until its Service changes.
    health_ports: BTreeMap<String, (u16, OnceLock<HealthCheck>)>,
    has_health_change: bool,
    /// The node's zone when the elements were last generated.
    merged_zone: Option<String>,
    avoided: Arc<[IpNet]>,
    /// The addresses that [`Self::take_abandoned`] returns next.
    abandoned: BTreeSet<IpAddr>,
    /// The shared chains in the kernel, each with the number of Services that use it.
    structures: BTreeMap<Structure, usize>,
    owners: FrontendOwners,
    /// The Services that don't get all of their frontends, each with a description.
    conflicts: BTreeMap<ServiceKey, String>,
    sizes: ServiceSizes,
    rejected: BTreeMap<ServiceKey, ServiceLimitError>,
    /// The changes that [`Self::take_udp_changes`] returns next.
    udp_changes: UdpEndpoints,
    elements: BTreeMap<String, BTreeMap<Tuple, Claims>>,
}

/// A transaction that brings the kernel up to date.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RulesetChange {
    pub text: String,
    /// The same transaction as netlink messages, which cost milliseconds less than a run of `nft`.
    /// `None` if it is large, or changes chains or ranges.
    pub messages: Option<Vec<u8>>,
    /// Whether conntrack entries may have become stale; see [`Ruleset::take_udp_changes`].
    pub changes_udp_endpoints: bool,
}

impl Ruleset {
    pub fn new(settings: ProxySettings) -> Self {
        Self {
            merged_zone: settings.zone.clone(),
            settings,
            ..Self::default()
        }
    }

    /// Updates a Service. `None` removes it. `key` is its `namespace/name`.
    pub fn set_service(&mut self, key: &str, service: Option<Arc<Service>>) {
        let before = match service.as_deref().and_then(health_port) {
            Some(port) => self.health_ports.insert(key.to_owned(), (port, OnceLock::new())),
            None => self.health_ports.remove(key),
        };
        self.has_health_change |= before.is_some();
        self.tracked(key).now.service = match self.settings.nat {
            Some(nat) => service.map(|service| nat.translate(service)),
            None => service,
        };
    }

    /// Updates an EndpointSlice, given its old and new versions. `key` is its `namespace/name`.
    pub fn set_slice(&mut self, key: &str, old: Option<&EndpointSlice>, new: Option<Arc<EndpointSlice>>) {
        if let Some(service) = old.and_then(|old| self.service_of(old)) {
            self.tracked(&service).now.slices.remove(key);
        }
        if let Some((service, new)) = new.and_then(|new| Some((self.service_of(&new)?, new))) {
            self.tracked(&service).now.slices.insert(key.to_owned(), new);
        }
    }

    /// The next transaction must be [`Self::full`].
    pub fn set_affinity_timeouts(&mut self, timeouts: AffinityTimeouts) {
        self.timeouts = timeouts;
    }

    /// Sets the node's zone, which topology hints refer to.
    pub fn set_zone(&mut self, zone: Option<String>) {
        if self.settings.zone != zone {
            self.settings.zone = zone;
            self.changed.extend(self.services.keys().cloned());
        }
    }

    /// Sets the addresses that this node can't reach. It has an effect only with [`Self::detour_renewal`].
    pub fn set_avoided(&mut self, avoided: &[IpNet]) {
        if *self.avoided == *avoided {
            return;
        }
        let mut flipped = [&self.avoided[..], avoided].concat();
        flipped.retain(|range| self.avoided.contains(range) != avoided.contains(range));
        self.avoided = avoided.into();
        for (key, tracked) in &self.services {
            if tracked
                .now
                .slices
                .values()
                .any(|slice| detours::has_endpoint_in(slice, &flipped))
            {
                self.changed.insert(Arc::clone(key));
            }
        }
    }

    /// Returns the addresses to which a Service has stopped sending TCP or SCTP connections, through
    /// the transactions since the last call.
    pub fn take_abandoned(&mut self) -> BTreeSet<IpAddr> {
        std::mem::take(&mut self.abandoned)
    }

    /// Returns an `nft` transaction that puts the detours in force for a while. `None` if there is no detour.
    pub fn detour_renewal(&self) -> Option<String> {
        let has_detours = self
            .structures
            .iter()
            .any(|(structure, users)| structure.is_detour && *users > 0);
        has_detours.then(|| detours::renewal(self.settings.family))
    }

    /// Sets the addresses and ports that no Service gets.
    pub fn set_reservations(&mut self, reserved: &Reservations) {
        self.has_health_change = true;
        let affected = self.owners.reserve(reserved.clone());
        self.update_refusals(affected);
    }

    /// The Services that the last transaction left without some of their frontends, each with a description.
    pub fn conflicts(&self) -> impl Iterator<Item = (&str, &str)> {
        self.conflicts
            .iter()
            .map(|(key, text)| (key.as_ref(), text.as_str()))
    }

    /// The whole ruleset as one transaction that replaces whatever the table held.
    pub fn full(&mut self) -> String {
        self.merge();
        self.take_unused();
        let mut out = frame(&self.settings);
        for structure in self.structures.keys() {
            out.push_str(&structure.definition(TABLE, self.settings.family, self.timeouts));
        }
        for (map, elements) in &self.elements {
            let elements = elements.iter().map(|(key, claims)| (key, value(claims)));
            self.add(&mut out, map, elements);
        }
        out
    }

    /// Returns a transaction with the changes since the previous transaction, or `None` if there are none.
    pub fn change(&mut self) -> Option<RulesetChange> {
        let known = self.structures.clone();
        let (touched, changes_udp_endpoints) = self.merge();
        let ip = self.settings.family.header();
        let mut out = String::new();
        let mut messages = Some(match self.settings.family {
            Family::V4 => Batch::ipv4(TABLE),
            Family::V6 => Batch::ipv6(TABLE),
        });
        for structure in self.structures.keys().filter(|new| !known.contains_key(new)) {
            messages = None;
            out.push_str(&structure.definition(TABLE, self.settings.family, self.timeouts));
        }
        let mut added = String::new();
        for (map, elements) in &touched {
            let now = self.elements.get(map);
            let mut differing = Vec::with_capacity(elements.len());
            for (key, old) in elements {
                let new = now.and_then(|now| now.get(key)).map(value);
                if new != old.as_ref() {
                    differing.push((key, old.as_ref(), new));
                }
            }
            // Deletions in all maps come first, because a changed element is deleted and then added again.
            let gone = differing.iter().filter_map(|&(key, old, _)| Some((key, old?)));
            let keys: Vec<_> = gone.clone().flat_map(|(key, old)| old.kernel_keys(key)).collect();
            for batch in keys.chunks(BATCH) {
                let _ = writeln!(
                    out,
                    "delete element {ip} {TABLE} {map} {{ {} }}",
                    batch.join(", ")
                );
            }
            let new = differing.iter().filter_map(|&(key, _, new)| Some((key, new?)));
            let mut both = gone.clone().chain(new.clone());
            if both.any(|(_, value)| matches!(value, Value::Ranges(_))) {
                messages = None;
            }
            if let Some(batch) = &mut messages {
                batch.delete(map, gone.map(|(key, _)| key));
                batch.add(map, new.clone().map(|(key, value)| (key, value.data())));
            }
            self.add(&mut added, map, new);
        }
        out.push_str(&added);
        for structure in self.take_unused() {
            messages = None;
            let _ = writeln!(out, "delete chain {ip} {TABLE} {}", structure.chain());
        }
        let is_change = !out.is_empty() || changes_udp_endpoints;
        is_change.then(|| RulesetChange {
            text: out,
            messages: messages.and_then(Batch::encode),
            changes_udp_endpoints,
        })
    }

    /// Returns an `nft` transaction that checks whether the table exists: it changes nothing, or fails.
    pub fn probe(&self) -> String {
        format!("add chain {} {TABLE} dispatch\n", self.settings.family.header())
    }

    /// The maps in which the kernel remembers clients for session affinity. [`Self::full`] leaves them empty.
    pub fn client_maps(&self) -> BTreeSet<ClientMap> {
        let names = self
            .structures
            .keys()
            .filter_map(|structure| structure.client_map(self.timeouts));
        let family = self.settings.family;
        names
            .map(|name| ClientMap {
                ip: family.header(),
                name,
            })
            .collect()
    }

    /// The Services that the last transaction left without rules, by `namespace/name`.
    pub fn rejected(&self) -> impl Iterator<Item = (&str, ServiceLimitError)> {
        self.rejected.iter().map(|(key, error)| (key.as_ref(), *error))
    }

    /// The health checks, each with its `healthCheckNodePort`.
    /// Only the ruleset of a Service's primary family counts its endpoints.
    pub fn health_checks(&self) -> impl Iterator<Item = (u16, HealthCheck)> {
        self.health_ports.iter().filter_map(|(key, (port, check))| {
            if self
                .owners
                .reserved
                .port_owner(Frontend::new(None, None, (*port).into())?)
                .is_some()
            {
                return None;
            }
            let Inputs { service, slices, .. } = &self.services.get(key.as_str())?.now;
            let service = service.as_deref()?;
            let check =
                check.get_or_init(|| health_check(service, slices.values(), &self.settings.node_name));
            Some((*port, check.clone()))
        })
    }

    /// Returns whether [`Self::health_checks`] may have changed since the last call.
    pub fn take_health_change(&mut self) -> bool {
        std::mem::take(&mut self.has_health_change)
    }

    /// Returns how the transactions since the last call have changed the UDP frontends.
    pub fn take_udp_changes(&mut self) -> UdpEndpoints {
        std::mem::take(&mut self.udp_changes)
    }

    /// Keys and values of one map or set.
    #[cfg(test)]
    pub(super) fn elements_of(&self, map: &str) -> impl Iterator<Item = (String, String)> {
        let elements = self.elements.get(map).into_iter().flatten();
        elements.map(|(key, claims)| {
            (
                key.to_string(),
                value(claims).data().map(ToString::to_string).unwrap_or_default(),
            )
        })
    }

    fn tracked(&mut self, key: &str) -> &mut TrackedService {
        if let Some((_, check)) = self.health_ports.get_mut(key) {
            *check = OnceLock::new();
            self.has_health_change = true;
        }
        let key = match self.services.get_key_value(key) {
            Some((known, _)) => Arc::clone(known),
            None => Arc::from(key),
        };
        self.changed.insert(Arc::clone(&key));
        self.services.entry(key).or_default()
    }

    /// Returns the key of the slice's Service. `None` if it has no Service or belongs to the
    /// other address family.
    fn service_of(&self, slice: &EndpointSlice) -> Option<String> {
        let name = proxied_service(slice)?;
        let namespace = slice.metadata.namespace.as_deref().unwrap_or_default();
        (slice.address_type == self.settings.family.name()).then(|| format!("{namespace}/{name}"))
    }

    /// Removes and returns all unused shared chains if there are more than `MAX_UNUSED_CHAINS`.
    fn take_unused(&mut self) -> Vec<Structure> {
        let unused = self.structures.iter().filter(|(_, users)| **users == 0);
        let unused: Vec<Structure> = unused.map(|(structure, _)| *structure).collect();
        if unused.len() <= MAX_UNUSED_CHAINS {
            return Vec::new();
        }
        self.structures.retain(|_, users| *users > 0);
        unused
    }

    /// Rechecks the size limits. A change to one Service can push another Service over or under a shared
    /// limit. That Service is then marked as changed too.
    fn apply_limits(&mut self) {
        for key in &self.changed {
            if let Some(TrackedService { now, .. }) = self.services.get(key) {
                self.sizes
                    .update(key, now.service.as_deref(), now.slices.values());
            }
        }
        let before = std::mem::replace(&mut self.rejected, self.sizes.rejected());
        let either = before.keys().chain(self.rejected.keys());
        let flipped = either.filter(|key| before.contains_key(*key) != self.rejected.contains_key(*key));
        self.changed.extend(flipped.cloned());
    }

    /// Enters the frontends of the changed Services in the table of owners.
    fn claim_frontends(&mut self) {
        let mut affected = self.changed.clone();
        for key in &self.changed {
            let service = self
                .services
                .get(key)
                .and_then(|tracked| tracked.now.service.as_deref());
            let service = service.filter(|_| !self.rejected.contains_key(key));
            let claims = service.map(|service| claims(service, self.settings.family));
            affected.extend(self.owners.claim(key, claims.unwrap_or_default()));
        }
        self.update_refusals(affected);
    }

    /// Marks those of `services` as changed that gain or lose a frontend.
    fn update_refusals(&mut self, services: impl IntoIterator<Item = ServiceKey>) {
        for key in services {
            let refused = self.owners.refusals(&key);
            let tracked = self.services.get_mut(&key);
            let Some(tracked) = tracked.filter(|tracked| tracked.now.refused != refused) else {
                continue;
            };
            self.conflicts.remove(&key);
            if let Some((frontend, owner)) = refused.first_key_value() {
                let mut text = format!("{frontend} belongs to {owner}");
                if refused.len() > 1 {
                    let _ = write!(text, " (and {} more)", refused.len() - 1);
                }
                self.conflicts.insert(Arc::clone(&key), text);
            }
            tracked.now.refused = refused;
            self.changed.insert(key);
        }
    }

    /// Updates the elements. Also returns whether the endpoints of UDP frontends have changed.
    fn merge(&mut self) -> (Touched, bool) {
        self.apply_limits();
        self.claim_frontends();
        let mut touched = Touched::new();
        let mut changes_udp_endpoints = false;
        let before = ProxySettings {
            zone: std::mem::replace(&mut self.merged_zone, self.settings.zone.clone()),
            ..self.settings.clone()
        };
        for service in std::mem::take(&mut self.changed) {
            let Some(tracked) = self.services.get_mut(&service) else {
                continue;
            };
            let mut now = tracked.now.clone();
            now.avoided = Arc::clone(&self.avoided);
            let is_gone = now.service.is_none() && now.slices.is_empty();
            if self.rejected.contains_key(&service) {
                now = Inputs::default();
            }
            let merged = std::mem::replace(&mut tracked.merged, now.clone());
            let old = merged.part(&before);
            let served = merged.udp_endpoints(&before);
            let serving = now.udp_endpoints(&self.settings);
            if served != serving {
                changes_udp_endpoints = true;
                self.udp_changes.record(&service, served, serving);
            }
            let used = merged.connection_targets(&before);
            if !used.is_empty() {
                let in_use = now.connection_targets(&self.settings);
                self.abandoned
                    .extend(used.difference(&in_use).map(|(backend, _)| backend.address));
            }
            if is_gone {
                self.services.remove(&service);
            }
            let mut new = now.part(&self.settings);
            for structure in old.structures {
                self.structures
                    .entry(structure)
                    .and_modify(|users| *users = users.saturating_sub(1));
            }
            for structure in new.structures {
                *self.structures.entry(structure).or_default() += 1;
            }
            for (map, elements) in old.elements {
                for (key, value) in elements {
                    // An element that stays as it is keeps its claim.
                    if let Some(wanted) = new.elements.get_mut(&map)
                        && wanted.get(&key) == Some(&value)
                    {
                        wanted.remove(&key);
                        continue;
                    }
                    self.touch(&mut touched, &map, key, |claims| {
                        claims.retain(|(claimant, _)| *claimant != service);
                    });
                }
            }
            for (map, elements) in new.elements {
                for (key, value) in elements {
                    self.touch(&mut touched, &map, key, |claims| {
                        let position = claims.partition_point(|(claimant, _)| *claimant < service);
                        // Nearly all elements have one claim.
                        claims.reserve_exact(usize::from(claims.is_empty()));
                        claims.insert(position, (Arc::clone(&service), value));
                    });
                }
            }
        }
        (touched, changes_udp_endpoints)
    }

    /// Applies `change` to the list of Services that need one element.
    /// Records the element's old value in `touched`.
    fn touch(&mut self, touched: &mut Touched, map: &str, key: Tuple, change: impl FnOnce(&mut Claims)) {
        if !touched.contains_key(map) {
            touched.insert(map.to_owned(), BTreeMap::new());
            self.elements.entry(map.to_owned()).or_default();
        }
        let (Some(touched), Some(elements)) = (touched.get_mut(map), self.elements.get_mut(map)) else {
            return;
        };
        match elements.entry(key) {
            Entry::Vacant(place) => {
                touched.entry(place.key().clone()).or_default();
                let mut claims = Claims::new();
                change(&mut claims);
                if !claims.is_empty() {
                    place.insert(claims);
                }
            }
            Entry::Occupied(mut place) => {
                let old = value(place.get()).clone();
                change(place.get_mut());
                let key = if place.get().is_empty() {
                    place.remove_entry().0
                } else {
                    place.key().clone()
                };
                touched.entry(key).or_insert(Some(old));
            }
        }
    }

    fn add<'a>(&self, out: &mut String, map: &str, elements: impl Iterator<Item = (&'a Tuple, &'a Value)>) {
        let ip = self.settings.family.header();
        let elements =
            elements.flat_map(|(key, value)| value.kernel_keys(key).into_iter().map(move |key| (key, value)));
        for (index, (key, value)) in elements.enumerate() {
            if index % BATCH == 0 {
                let end = if index == 0 { "" } else { " }\n" };
                let _ = write!(out, "{end}add element {ip} {TABLE} {map} {{ {key}");
            } else {
                let _ = write!(out, ", {key}");
            }
            if let Some(data) = value.data() {
                let _ = write!(out, " : {data}");
            }
        }
        if !out.is_empty() && !out.ends_with('\n') {
            out.push_str(" }\n");
        }
    }
}

impl Inputs {
    fn part(&self, settings: &ProxySettings) -> Part {
        let part = |service: &Arc<Service>| {
            part(
                settings,
                service,
                self.slices.values(),
                &self.refused,
                &self.avoided,
            )
        };
        self.service.as_ref().map(part).unwrap_or_default()
    }

    fn connection_targets(&self, settings: &ProxySettings) -> BTreeSet<(Backend, bool)> {
        let targets = |service: &Arc<Service>| {
            connection_targets(settings, service, self.slices.values(), &self.avoided)
        };
        self.service.as_ref().map(targets).unwrap_or_default()
    }

    fn udp_endpoints(&self, settings: &ProxySettings) -> UdpFrontends {
        let endpoints =
            |service: &Arc<Service>| udp_endpoints(settings, service, self.slices.values(), &self.refused);
        self.service.as_ref().map(endpoints).unwrap_or_default()
    }
}

/// Returns the value that an element gets in the kernel.
fn value(claims: &Claims) -> &Value {
    claims.last().map_or(&Value::Member, |(_, value)| value)
}
