//! Maintains the Service `kube-system/kube-dns`, from which programs read the cluster's DNS address.
//!
//! Each node answers at that address itself, so the Service has no selector.
//! Whoever gives it one takes it over.

use crate::switches;
use controllers_runtime::action::{Action, Plan};
use controllers_runtime::object::{Key, MetaView, labels};
use controllers_runtime::runner::{Cache, Context, Controller, Informers, Watches};
use k8s_openapi::api::core::v1::{Namespace, Service, ServicePort, ServiceSpec};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use kuberules::built_in::{DNS_MARK, DNS_NAME, NAMESPACE, Part};
use serde_json::json;
use std::net::IpAddr;
use std::sync::Arc;

/// `services` are those with the name or the address.
fn plan(is_on: bool, address: &str, services: &[Arc<Service>]) -> Plan {
    if is_on && services.is_empty() {
        return vec![Action::create(&service(address))].into();
    }
    let (label, value) = DNS_MARK;
    let is_ours = |service: &&Arc<Service>| has_name(service) && service.metadata.label(label) == Some(value);
    let Some(own) = services.iter().find(is_ours).map(Arc::as_ref) else {
        return Plan::nothing();
    };
    let selector = own.spec.as_ref().and_then(|spec| spec.selector.as_ref());
    if selector.is_some_and(|selector| !selector.is_empty()) {
        vec![Action::patch_seen(
            own,
            json!({"metadata": {"labels": {label: null}}}),
        )]
        .into()
    } else if is_on {
        Plan::nothing()
    } else {
        vec![Action::delete_seen(own)].into()
    }
}

fn service(address: &str) -> Service {
    let port = |name: &str, protocol: &str| ServicePort {
        name: Some(name.to_owned()),
        protocol: Some(protocol.to_owned()),
        port: 53,
        ..ServicePort::default()
    };
    Service {
        metadata: ObjectMeta {
            namespace: Some(NAMESPACE.to_owned()),
            name: Some(DNS_NAME.to_owned()),
            labels: Some(labels([("k8s-app", DNS_NAME), DNS_MARK])),
            ..ObjectMeta::default()
        },
        spec: Some(ServiceSpec {
            cluster_ip: Some(address.to_owned()),
            ports: Some(vec![port("dns", "UDP"), port("dns-tcp", "TCP")]),
            ..ServiceSpec::default()
        }),
        status: None,
    }
}

fn has_name(service: &Service) -> bool {
    (service.metadata.namespace(), service.metadata.name()) == (NAMESPACE, DNS_NAME)
}

fn has_name_or_address(service: &Service, address: &str) -> bool {
    let mut own = service
        .spec
        .iter()
        .flat_map(|spec| spec.cluster_ips.iter().flatten());
    has_name(service) || own.any(|own| own == address)
}

pub struct DnsServiceController {
    address: String,
    namespaces: Cache<Namespace>,
    services: Cache<Service>,
}

impl DnsServiceController {
    pub fn new(informers: &Informers, address: IpAddr) -> Self {
        Self {
            address: address.to_string(),
            namespaces: informers.cache(),
            services: informers.cache(),
        }
    }
}

impl Controller for DnsServiceController {
    fn name(&self) -> &'static str {
        "dns-service-controller"
    }

    fn watch(&self, watches: &mut Watches<'_>) {
        let key = || Key::new(NAMESPACE, DNS_NAME);
        watches.related(&self.namespaces, move |namespace| {
            (namespace.metadata.name() == NAMESPACE).then(key)
        });
        let address = self.address.clone();
        watches.related(&self.services, move |service| {
            has_name_or_address(service, &address).then(key)
        });
    }

    fn plan(&self, _key: &Key, _context: &Context) -> Plan {
        let Some(is_on) = switches::runs(&self.namespaces, Part::Dns) else {
            return Plan::nothing();
        };
        let mut services = self.services.list();
        services.retain(|service| has_name_or_address(service, &self.address));
        plan(is_on, &self.address, &services)
    }
}
