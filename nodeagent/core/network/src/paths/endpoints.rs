//! The ready TCP endpoints of all Services, by address.

use ipnet::Ipv4Net;
use k8s_openapi::api::discovery::v1::EndpointSlice;
use std::collections::BTreeMap;
use std::net::SocketAddrV4;

/// Each endpoint has the number of slices that list it.
#[derive(Default)]
pub struct Endpoints(BTreeMap<SocketAddrV4, u32>);

impl Endpoints {
    pub fn update(&mut self, old: Option<&EndpointSlice>, new: Option<&EndpointSlice>) {
        for endpoint in new.into_iter().flat_map(listed) {
            *self.0.entry(endpoint).or_default() += 1;
        }
        for endpoint in old.into_iter().flat_map(listed) {
            if let Some(count @ 2..) = self.0.remove(&endpoint) {
                self.0.insert(endpoint, count - 1);
            }
        }
    }

    pub(super) fn within(&self, range: Ipv4Net) -> impl Iterator<Item = SocketAddrV4> + Clone {
        let all = SocketAddrV4::new(range.network(), 0)..=SocketAddrV4::new(range.broadcast(), u16::MAX);
        self.0.range(all).map(|(endpoint, _)| *endpoint)
    }
}

fn listed(slice: &EndpointSlice) -> impl Iterator<Item = SocketAddrV4> {
    let mut ports = slice.ports.iter().flatten();
    let port = ports.find(|port| port.protocol.as_deref().unwrap_or("TCP") == "TCP");
    let port = port.and_then(|port| u16::try_from(port.port?).ok());
    slice.endpoints.iter().flatten().filter_map(move |endpoint| {
        let state = endpoint.conditions.as_ref();
        let is_out = state.is_some_and(|state| {
            state.ready == Some(false) || state.serving == Some(false) || state.terminating == Some(true)
        });
        let address = SocketAddrV4::new(endpoint.addresses.first()?.parse().ok()?, port?);
        (!is_out && endpoint.node_name.is_some()).then_some(address)
    })
}
