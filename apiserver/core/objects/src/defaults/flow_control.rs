//! Defaults of FlowSchemas and PriorityLevelConfigurations (`pkg/apis/flowcontrol/v1/defaults.go`).

use jsontree::Value;
use kubeview::View;
use kubeview::flowcontrol_v1::{
    ExemptPriorityLevelConfiguration, FlowSchema, FlowSchemaSpec, LimitedPriorityLevelConfiguration,
    PriorityLevelConfiguration, QueuingConfiguration,
};

pub(super) fn flow_schema(object: &mut Value) {
    let mut schema = FlowSchema::edit(object);
    let mut spec = schema.spec();
    spec.set_if_zero(FlowSchemaSpec::MATCHING_PRECEDENCE, 1000);
}

pub(super) fn priority_level(object: &mut Value) {
    let mut level = PriorityLevelConfiguration::edit(object);
    if let Some(mut exempt) = level.spec().exempt().present() {
        exempt.set_default(ExemptPriorityLevelConfiguration::NOMINAL_CONCURRENCY_SHARES, 0);
        exempt.set_default(ExemptPriorityLevelConfiguration::LENDABLE_PERCENT, 0);
    }
    if let Some(mut limited) = level.spec().limited().present() {
        limited.set_default(LimitedPriorityLevelConfiguration::NOMINAL_CONCURRENCY_SHARES, 30);
        limited.set_default(LimitedPriorityLevelConfiguration::LENDABLE_PERCENT, 0);
        if let Some(mut queuing) = limited.limit_response().queuing().present() {
            queuing.set_if_zero(QueuingConfiguration::HAND_SIZE, 8);
            queuing.set_if_zero(QueuingConfiguration::QUEUES, 64);
            queuing.set_if_zero(QueuingConfiguration::QUEUE_LENGTH_LIMIT, 50);
        }
    }
}
