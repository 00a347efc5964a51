//! The objects around the DNS server that is built into the nodes.

use crate::context::{Context, PATIENCE, metadata};
use crate::finding::Finding;
use crate::kind;
use crate::references::pod_selector;
use kuberules::built_in::{DNS_NAME, NAMESPACE, Part};
use kuberules::selector::Selector;
use kubeview::View;
use kubeview::core_v1::Pod;
use serde_json::Value;

/// Whether this is the Service of the built-in DNS server, which needs no endpoints.
pub(super) fn is_served_by_nodes(context: &Context<'_>, service: &Value) -> bool {
    let own = metadata(service);
    (own.namespace(), own.name()) == (NAMESPACE, DNS_NAME)
        && pod_selector(service).is_none()
        && context.runs(Part::Dns) != Some(false)
}

/// Whether a ConfigMap has one of the names under which other distributions configure CoreDNS.
pub(super) fn is_for_coredns(config_map: &Value) -> bool {
    let own = metadata(config_map);
    own.namespace() == NAMESPACE && matches!(own.name(), "coredns" | "coredns-custom")
}

pub(super) fn unread_settings(context: &Context<'_>, config_map: &Value) -> Option<Finding> {
    let service = context.find(&kind::SERVICE.named(NAMESPACE, DNS_NAME))?;
    if context.age(config_map) < PATIENCE || !is_served_by_nodes(context, &service) {
        return None;
    }
    let (name, all) = (metadata(config_map).name(), Selector::default());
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
