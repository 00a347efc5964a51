//! The table printer for Services.

use super::age::age;
use super::cell::{NONE, cells, joined, labels, name, or};
use super::{AGE, NAME, Printer, column, wide};
use kubeview::View;
use kubeview::core_v1::{Service, ServicePort};
use std::collections::BTreeSet;

pub const SERVICES: Printer = Printer {
    columns: &[
        NAME,
        column("Type"),
        column("Cluster-IP"),
        column("External-IP"),
        column("Port(s)"),
        AGE,
        wide("Selector"),
    ],
    cells: |object, now| {
        let spec = Service::new(object).spec();
        cells![
            name(object),
            spec.type_(),
            or(spec.cluster_ip(), NONE),
            external(Service::new(object)),
            joined(spec.ports().iter().map(port), NONE),
            age(object, now),
            labels(spec.selector()),
        ]
    },
};

fn external(service: Service<'_>) -> String {
    let spec = service.spec();
    match spec.type_() {
        "ExternalName" => spec.external_name().to_owned(),
        "LoadBalancer" => {
            let ingress = service.status().load_balancer().ingress().iter();
            let addresses = ingress
                .map(|i| or(i.ip(), i.hostname()))
                .filter(|a| !a.is_empty());
            joined(
                addresses
                    .into_iter()
                    .collect::<BTreeSet<_>>()
                    .into_iter()
                    .chain(spec.external_ips()),
                "<pending>",
            )
        }
        _ => joined(spec.external_ips(), NONE),
    }
}

fn port(port: ServicePort<'_>) -> String {
    let number = port.port();
    let protocol = or(port.protocol(), "TCP");
    match port.node_port() {
        0 => format!("{number}/{protocol}"),
        node_port => format!("{number}:{node_port}/{protocol}"),
    }
}

#[cfg(test)]
mod tests {
    use super::SERVICES;
    use jiff::Timestamp;
    use jsontree::json;

    #[test]
    fn a_node_port_follows_its_port() {
        let service = json!({"metadata": {"name": "s"}, "spec": {"type": "NodePort", "clusterIP": "10.96.0.7",
            "ports": [{"port": 80, "nodePort": 30080, "protocol": "TCP"}, {"port": 53, "protocol": "UDP"}]}});
        let cells = (SERVICES.cells)(&service, Timestamp::UNIX_EPOCH);
        assert_eq!(cells[3], "<none>");
        assert_eq!(cells[4], "80:30080/TCP,53/UDP");
    }

    #[test]
    fn a_load_balancer_without_address_is_pending() {
        let service = json!({"metadata": {"name": "s"}, "spec": {"type": "LoadBalancer"}});
        assert_eq!((SERVICES.cells)(&service, Timestamp::UNIX_EPOCH)[3], "<pending>");
    }
}
