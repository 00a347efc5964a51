//! Table printers for Endpoints and EndpointSlices.

use super::age::age;
use super::cell::{NONE, UNSET, cells, name, or, shortened};
use super::{AGE, NAME, Printer, column};
use kubeview::View;
use kubeview::core_v1::Endpoints;
use kubeview::discovery_v1::EndpointSlice;

pub const ENDPOINTS: Printer = Printer {
    columns: &[NAME, column("Endpoints"), AGE],
    cells: |object, now| cells![name(object), addresses(Endpoints::new(object)), age(object, now)],
};

pub const ENDPOINT_SLICES: Printer = Printer {
    columns: &[
        NAME,
        column("AddressType"),
        column("Ports"),
        column("Endpoints"),
        AGE,
    ],
    cells: |object, now| {
        let slice = EndpointSlice::new(object);
        let ports = slice.ports().iter().map(|port| match port.port() {
            None => port.name().unwrap_or("*").to_owned(),
            Some(port) => port.to_string(),
        });
        let addresses = slice.endpoints().iter().flat_map(|endpoint| endpoint.addresses());
        cells![
            name(object),
            slice.address_type(),
            or(&*shortened(ports, ""), UNSET),
            shortened(addresses, UNSET),
            age(object, now),
        ]
    },
};

fn addresses(endpoints: Endpoints<'_>) -> String {
    let mut all = Vec::new();
    for subset in endpoints.subsets() {
        let ips = subset.addresses().iter().map(|address| address.ip());
        if subset.ports().is_empty() {
            all.extend(ips.clone().map(str::to_owned));
        }
        for port in subset.ports() {
            all.extend(ips.clone().map(|ip| {
                if ip.contains(':') {
                    format!("[{ip}]:{}", port.port())
                } else {
                    format!("{ip}:{}", port.port())
                }
            }));
        }
    }
    shortened(all, if endpoints.subsets().is_empty() { NONE } else { "" })
}
