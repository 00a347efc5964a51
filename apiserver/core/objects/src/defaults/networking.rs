//! Defaults of network policies and ingress classes (`pkg/apis/networking/v1/defaults.go`, 1.36).

use jsontree::Value;
use kubeview::View;
use kubeview::networking_v1::{IngressClass, NetworkPolicy};

pub(super) fn network_policy(object: &mut Value) {
    let mut policy = NetworkPolicy::edit(object);
    let mut spec = policy.spec();
    for mut rule in spec.ingress() {
        for mut port in rule.ports() {
            port.protocol().set_default("TCP");
        }
    }
    for mut rule in spec.egress() {
        for mut port in rule.ports() {
            port.protocol().set_default("TCP");
        }
    }
    if spec.view().policy_types().is_empty() {
        let egress = (!spec.view().egress().is_empty()).then_some("Egress");
        let types: Vec<_> = ["Ingress"].into_iter().chain(egress).collect();
        spec.policy_types().set(types);
    }
}

pub(super) fn ingress_class(object: &mut Value) {
    if let Some(mut parameters) = IngressClass::edit(object).spec().parameters().present() {
        parameters.scope().set_default("Cluster");
    }
}
