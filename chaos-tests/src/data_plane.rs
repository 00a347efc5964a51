//! What clients on a node would reach: the cores of the agent's proxy and DNS, fed with the store's history.

use chaos_oracles::Change;
use k8s_openapi::api::core::v1::Service;
use k8s_openapi::api::discovery::v1::EndpointSlice;
use nodeagent_core::{DnsOutcome, DnsZone, ProxySettings, Ruleset, respond};
use serde::de::DeserializeOwned;
use serde_json::Value;
use std::net::Ipv4Addr;
use std::sync::Arc;

const SERVICES: &str = "/registry/services/";
const SLICES: &str = "/registry/discovery.k8s.io/endpointslices/";
const DOMAIN: &str = "cluster.local";

/// The rules and names for the Services of one namespace.
pub(crate) struct DataPlane {
    namespace: &'static str,
    ruleset: Ruleset,
    /// The input of `nft`.
    rules: String,
    zone: DnsZone,
}

impl DataPlane {
    pub(crate) fn new(namespace: &'static str) -> Self {
        Self {
            namespace,
            ruleset: Ruleset::new(ProxySettings::default()),
            rules: String::new(),
            zone: DnsZone::new(DOMAIN),
        }
    }

    /// Returns whether the change concerns the namespace's Services.
    pub(crate) fn apply(&mut self, change: &Change) -> bool {
        let key_below = |prefix: &str| {
            let key = change.key.strip_prefix(prefix)?;
            (key.split_once('/')?.0 == self.namespace).then_some(key)
        };
        if let Some(key) = key_below(SERVICES) {
            let service = change.after.as_ref().map(decode::<Service>);
            match &service {
                Some(service) => self.zone.set_service(key, service),
                None => self.zone.remove_service(key),
            }
            self.ruleset.set_service(key, service);
        } else if let Some(key) = key_below(SLICES) {
            let [old, new] =
                [&change.before, &change.after].map(|slice| slice.as_ref().map(decode::<EndpointSlice>));
            match &new {
                Some(slice) => self.zone.set_slice(key, slice),
                None => self.zone.remove_slice(key),
            }
            self.ruleset.set_slice(key, old.as_deref(), new);
        } else {
            return false;
        }
        self.rules = self.ruleset.full();
        true
    }

    /// Whether the proxy translates a Service's address to this endpoint.
    pub(crate) fn forwards_to(&self, address: Ipv4Addr, port: u16) -> bool {
        self.rules.contains(&format!(": {address} . {port}"))
    }

    /// Whether the answer for a Service's name has this address.
    pub(crate) fn resolves(&self, service: &str, address: Ipv4Addr) -> bool {
        // A header with one question, the name, and the type A in the class IN.
        let mut query = vec![0, 1, 1, 0, 0, 1, 0, 0, 0, 0, 0, 0];
        for label in format!("{service}.{}.svc.{DOMAIN}.", self.namespace).split('.') {
            query.push(u8::try_from(label.len()).expect("a label is short"));
            query.extend(label.bytes());
        }
        query.extend([0, 1, 0, 1]);
        matches!(respond(&self.zone, &query, true),
            DnsOutcome::Reply(reply) if reply.windows(4).any(|data| data == address.octets()))
    }
}

fn decode<K: DeserializeOwned>(object: &Value) -> Arc<K> {
    Arc::new(serde_json::from_value(object.clone()).expect("a stored object fits its kind"))
}
