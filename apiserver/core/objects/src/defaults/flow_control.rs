//! Defaults of FlowSchemas and PriorityLevelConfigurations (`pkg/apis/flowcontrol/v1/defaults.go`).

use jsontree::Value;
use kubeview::View;
use kubeview::flowcontrol_v1::{FlowSchema, PriorityLevelConfiguration};

pub(super) fn flow_schema(object: &mut Value) {
    let mut schema = FlowSchema::edit(object);
    let mut spec = schema.spec();
    spec.matching_precedence().set_if_zero(1000);
}

pub(super) fn priority_level(object: &mut Value) {
    let mut level = PriorityLevelConfiguration::edit(object);
    if let Some(mut exempt) = level.spec().exempt().present() {
        exempt.nominal_concurrency_shares().set_default(0);
        exempt.lendable_percent().set_default(0);
    }
    if let Some(mut limited) = level.spec().limited().present() {
        limited.nominal_concurrency_shares().set_default(30);
        limited.lendable_percent().set_default(0);
        if let Some(mut queuing) = limited.limit_response().queuing().present() {
            queuing.hand_size().set_if_zero(8);
            queuing.queues().set_if_zero(64);
            queuing.queue_length_limit().set_if_zero(50);
        }
    }
}
