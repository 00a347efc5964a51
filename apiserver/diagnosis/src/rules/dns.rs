//! The objects around the DNS server that is built into the nodes.

use crate::context::{Context, GRACE_PERIOD, metadata};
use crate::finding::Finding;
use crate::kind;
use crate::references::pod_selector;
use crate::source::Lookup;
use jsontree::Value;
use kuberules::built_in::{DNS_NAME, NAMESPACE, Part};
use kuberules::dns_settings::{CustomNames, Forwarding, KEYS};
use kuberules::selector::Selector;
use kubeview::View;
use kubeview::core_v1::{ConfigMap, Pod};
use std::collections::BTreeMap;

/// Whether this is the Service of the built-in DNS server, which needs no endpoints.
pub(super) fn is_served_by_nodes(context: &Context<'_>, service: &Value) -> bool {
    let own = metadata(service);
    (own.namespace(), own.name()) == (NAMESPACE, DNS_NAME)
        && pod_selector(service).is_none()
        && context.runs(Part::Dns) != Some(false)
}

/// Whether this is the ConfigMap that the nodes read.
pub(super) fn is_for_nodes(config_map: &Value) -> bool {
    let own = metadata(config_map);
    (own.namespace(), own.name()) == (NAMESPACE, DNS_NAME)
}

pub(super) fn invalid_settings(context: &Context<'_>, config_map: &Value) -> Option<Finding> {
    if !context.runs(Part::Dns)? {
        return None;
    }
    let cluster = match context
        .source
        .get(&kind::CONFIG_MAP.named(NAMESPACE, "trireme-settings"))
    {
        Lookup::Found(settings) => settings,
        Lookup::Absent => Value::Null,
        Lookup::Unknown => return None,
    };
    let domain = ConfigMap::new(&cluster)
        .data()
        .get("cluster-domain")
        .unwrap_or("cluster.local");
    let data = ConfigMap::new(config_map).data().iter();
    let data: BTreeMap<String, String> = data
        .map(|(key, text)| (key.to_owned(), text.to_owned()))
        .collect();
    let mut mistakes: Vec<_> = Forwarding::default()
        .update(&data)
        .iter()
        .map(ToString::to_string)
        .collect();
    mistakes.extend(
        CustomNames::parse(&data, domain)
            .1
            .iter()
            .map(ToString::to_string),
    );
    let unknown = data.keys().filter(|key| !KEYS.contains(&key.as_str()));
    mistakes.extend(unknown.map(|key| format!("{key}: unknown key; the keys are {}", KEYS.join(", "))));
    (!mistakes.is_empty()).then(|| {
        Finding::warning(
            "dns-settings",
            "The nodes ignore a part of it, which is invalid.",
            "Correct these entries.",
        )
        .all_evidence(mistakes)
        .command("kubectl edit configmap kube-dns -n kube-system")
    })
}

/// Whether a ConfigMap has one of the names under which other distributions configure CoreDNS.
pub(super) fn is_for_coredns(config_map: &Value) -> bool {
    let own = metadata(config_map);
    own.namespace() == NAMESPACE && matches!(own.name(), "coredns" | "coredns-custom")
}

pub(super) fn unread_settings(context: &Context<'_>, config_map: &Value) -> Option<Finding> {
    let service = context.find(&kind::SERVICE.named(NAMESPACE, DNS_NAME))?;
    if context.age(config_map) < GRACE_PERIOD || !is_served_by_nodes(context, &service) {
        return None;
    }
    let name = metadata(config_map).name();
    let all = Selector::default();
    let is_read = context.pods(NAMESPACE, &all)?.any(|pod| {
        let mut volumes = Pod::new(&pod).spec().volumes().iter();
        volumes.any(|volume| volume.config_map().name() == name)
    });
    (!is_read).then(|| {
        Finding::warning(
            "dns-settings",
            "It has no effect, because the cluster's DNS server isn't CoreDNS.",
            "Put hosts and aliases into the ConfigMap kube-dns, or run `trireme addons enable coredns`.",
        )
        .evidence("The nodes answer for the Service kube-dns")
    })
}
