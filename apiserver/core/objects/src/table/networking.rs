//! Table printers for Ingresses, NetworkPolicies, IPAddresses and ServiceCIDRs.

use super::age::age;
use super::cell::{NONE, cells, class_name, joined, label_selector, name, namespaced, or, shortened};
use super::{AGE, NAME, Printer, column};
use kubeview::View;
use kubeview::networking_v1::{IPAddress, Ingress, IngressClass, NetworkPolicy, ServiceCIDR};
use std::collections::BTreeSet;

pub const INGRESSES: Printer = Printer {
    columns: &[
        NAME,
        column("Class"),
        column("Hosts"),
        column("Address"),
        column("Ports"),
        AGE,
    ],
    cells: |object, now| {
        let ingress = Ingress::new(object);
        let spec = ingress.spec();
        let hosts = spec.rules().iter().map(|rule| rule.host());
        let addresses = ingress.status().load_balancer().ingress().iter();
        let addresses = addresses.map(|address| or(address.ip(), address.hostname()));
        cells![
            name(object),
            spec.ingress_class_name().unwrap_or(NONE),
            shortened(hosts.filter(|host| !host.is_empty()), "*"),
            joined(
                addresses
                    .filter(|address| !address.is_empty())
                    .collect::<BTreeSet<_>>(),
                ""
            ),
            if spec.tls().is_empty() { "80" } else { "80, 443" },
            age(object, now),
        ]
    },
};

pub const INGRESS_CLASSES: Printer = Printer {
    columns: &[NAME, column("Controller"), column("Parameters"), AGE],
    cells: |object, now| {
        let spec = IngressClass::new(object).spec();
        let target = spec.parameters();
        let parameters = match (target.kind(), or(target.api_group(), "")) {
            ("", _) => NONE.to_owned(),
            (kind, "") => format!("{kind}/{}", target.name()),
            (kind, group) => format!("{kind}.{group}/{}", target.name()),
        };
        let name = class_name(object, &["ingressclass.kubernetes.io/is-default-class"]);
        cells![name, spec.controller(), parameters, age(object, now)]
    },
};

pub const POLICIES: Printer = Printer {
    columns: &[NAME, column("Pod-Selector"), AGE],
    cells: |object, now| {
        let selector = NetworkPolicy::new(object).spec().pod_selector();
        cells![name(object), label_selector(selector), age(object, now)]
    },
};

pub const IP_ADDRESSES: Printer = Printer {
    columns: &[NAME, column("ParentRef")],
    cells: |object, _| {
        let parent = IPAddress::new(object).spec().parent_ref();
        let target = namespaced(parent.namespace(), parent.name());
        let parent = match (parent.resource(), parent.group()) {
            ("", "") if target.is_empty() => NONE.to_owned(),
            (resource, "") => format!("{}/{target}", resource.to_lowercase()),
            (resource, group) => format!("{}/{target}", format!("{resource}.{group}").to_lowercase()),
        };
        cells![name(object), parent]
    },
};

pub const SERVICE_CIDRS: Printer = Printer {
    columns: &[NAME, column("CIDRs"), AGE],
    cells: |object, now| {
        let cidrs = ServiceCIDR::new(object).spec().cidrs();
        cells![name(object), joined(cidrs, NONE), age(object, now)]
    },
};
