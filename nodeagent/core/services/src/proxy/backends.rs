//! The endpoints of one port of a Service, and which of them this node sends to.

use super::detours::covers;
use super::settings::ProxySettings;
use ipnet::IpNet;
use k8s_openapi::api::core::v1::ServicePort;
use k8s_openapi::api::discovery::v1::{Endpoint, EndpointSlice};
use nodeagent_network_core::port_number;
use std::collections::BTreeSet;
use std::net::IpAddr;
use std::sync::Arc;

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Backend {
    pub(super) address: IpAddr,
    pub(super) port: u16,
    pub(super) local: bool,
}

#[derive(Debug, Default)]
pub(super) struct Backends {
    ready: BTreeSet<Backend>,
    /// The ready endpoints whose topology hints name this node, or else its zone.
    /// If this set is empty, any endpoint can be used.
    hinted: BTreeSet<Backend>,
    /// Endpoints that are terminating but still serving.
    terminating: BTreeSet<Backend>,
    /// The addresses of endpoints on this node or on an unknown node.
    may_be_here: BTreeSet<IpAddr>,
    /// Whether endpoints that this node can't reach are left out.
    pub(super) is_detour: bool,
}

impl Backends {
    pub(super) fn read<'a>(
        slices: impl Iterator<Item = &'a Arc<EndpointSlice>>,
        port: &ServicePort,
        settings: &ProxySettings,
    ) -> Self {
        let wanted = port.name.as_deref().unwrap_or_default();
        let mut found = Self::default();
        let mut for_node = HintedBackends::new();
        let mut for_zone = HintedBackends::new();
        for slice in slices {
            let number = slice
                .ports
                .iter()
                .flatten()
                .find(|p| p.name.as_deref().unwrap_or_default() == wanted)
                .and_then(|p| p.port)
                .and_then(port_number);
            let Some(number) = number else { continue };
            for endpoint in slice.endpoints.iter().flatten() {
                let address = endpoint.addresses.first().and_then(|a| a.parse().ok());
                let Some(address) = address.filter(|address| settings.family.has(*address)) else {
                    continue;
                };
                let backend = Backend {
                    address,
                    port: number,
                    local: endpoint.node_name.as_ref() == Some(&settings.node_name),
                };
                if backend.local || endpoint.node_name.is_none() {
                    found.may_be_here.insert(address);
                }
                match state(endpoint) {
                    State::Ready => {
                        found.ready.insert(backend);
                        let hints = endpoint.hints.as_ref();
                        let nodes = hints.into_iter().flat_map(|h| h.for_nodes.iter().flatten());
                        for_node.note(backend, nodes.map(|n| n.name.as_str()), Some(&settings.node_name));
                        let zones = hints.into_iter().flat_map(|h| h.for_zones.iter().flatten());
                        for_zone.note(backend, zones.map(|z| z.name.as_str()), settings.zone.as_deref());
                    }
                    State::Terminating => {
                        found.terminating.insert(backend);
                    }
                    State::Unusable => {}
                }
            }
        }
        found.hinted = for_node.chosen();
        if found.hinted.is_empty() {
            found.hinted = for_zone.chosen();
        }
        found
    }

    /// The ready endpoints, or the terminating ones if none is ready.
    /// With `local_only` (traffic policy `Local`), only endpoints on this node are considered.
    pub(super) fn for_policy(&self, local_only: bool) -> Vec<Backend> {
        let of = |list: &BTreeSet<Backend>| -> Vec<Backend> {
            list.iter().filter(|b| !local_only || b.local).copied().collect()
        };
        if !local_only && !self.hinted.is_empty() {
            return of(&self.hinted);
        }
        let ready = of(&self.ready);
        if ready.is_empty() {
            of(&self.terminating)
        } else {
            ready
        }
    }

    /// Leaves out the endpoints of other nodes in `avoided`. Returns `None` if there is none.
    pub(super) fn without(mut self, avoided: &[IpNet]) -> Option<Self> {
        for list in [&mut self.ready, &mut self.hinted, &mut self.terminating] {
            let before = list.len();
            list.retain(|backend| backend.local || !covers(avoided, backend.address));
            self.is_detour |= list.len() < before;
        }
        self.is_detour.then_some(self)
    }

    pub(super) fn is_empty(&self) -> bool {
        self.ready.is_empty() && self.terminating.is_empty()
    }

    /// Returns all serving endpoints, whether or not new connections are sent to them.
    pub(super) fn serving(&self) -> BTreeSet<(IpAddr, u16)> {
        let all = self.ready.union(&self.terminating);
        all.map(|backend| (backend.address, backend.port)).collect()
    }

    pub(super) fn may_be_here(&self) -> &BTreeSet<IpAddr> {
        &self.may_be_here
    }
}

/// Collects the endpoints whose topology hints name this node or zone.
/// Hints are used only if every ready endpoint has a hint. Source: `pkg/proxy/topology.go` (1.36).
struct HintedBackends {
    all_have_hints: bool,
    here: BTreeSet<Backend>,
}

impl HintedBackends {
    fn new() -> Self {
        Self {
            all_have_hints: true,
            here: BTreeSet::new(),
        }
    }

    fn note<'a>(&mut self, backend: Backend, hints: impl Iterator<Item = &'a str>, location: Option<&str>) {
        let mut hints = hints.peekable();
        self.all_have_hints &= hints.peek().is_some();
        if hints.any(|hint| Some(hint) == location) {
            self.here.insert(backend);
        }
    }

    fn chosen(self) -> BTreeSet<Backend> {
        if self.all_have_hints {
            self.here
        } else {
            BTreeSet::new()
        }
    }
}

enum State {
    Ready,
    Terminating,
    Unusable,
}

fn state(endpoint: &Endpoint) -> State {
    let Some(conditions) = &endpoint.conditions else {
        return State::Ready;
    };
    if conditions.ready.unwrap_or(true) {
        State::Ready
    } else if conditions.serving.unwrap_or(false) && conditions.terminating.unwrap_or(false) {
        State::Terminating
    } else {
        State::Unusable
    }
}
