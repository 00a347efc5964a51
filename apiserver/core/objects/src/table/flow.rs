//! Table printers for FlowSchemas and PriorityLevelConfigurations.

use super::age::age;
use super::cell::{NONE, cells, name, or};
use super::{AGE, NAME, Printer, column};
use jsontree::Value;
use kubeview::View;
use kubeview::flowcontrol_v1::{
    FlowSchema, LimitedPriorityLevelConfiguration as Limited, PriorityLevelConfiguration,
    QueuingConfiguration,
};

pub const SCHEMAS: Printer = Printer {
    columns: &[
        NAME,
        column("PriorityLevel"),
        column("MatchingPrecedence"),
        column("DistinguisherMethod"),
        AGE,
        column("MissingPL"),
    ],
    cells: |object, now| {
        let spec = FlowSchema::new(object).spec();
        let status = FlowSchema::new(object).status();
        let dangling = status.conditions().iter().find(|c| c.type_() == "Dangling");
        cells![
            name(object),
            spec.priority_level_configuration().name(),
            spec.matching_precedence(),
            or(spec.distinguisher_method().type_(), NONE),
            age(object, now),
            dangling.map_or("?", |c| c.status()),
        ]
    },
};

pub const LEVELS: Printer = Printer {
    columns: &[
        NAME,
        column("Type"),
        column("NominalConcurrencyShares"),
        column("Queues"),
        column("HandSize"),
        column("QueueLengthLimit"),
        AGE,
    ],
    cells: |object, now| {
        let spec = PriorityLevelConfiguration::new(object).spec();
        let queuing = spec.limited().limit_response().queuing();
        let number = |value: Option<&Value>| value.cloned().unwrap_or_else(|| NONE.into());
        cells![
            name(object),
            spec.type_(),
            number(spec.limited().get(Limited::NOMINAL_CONCURRENCY_SHARES)),
            number(queuing.get(QueuingConfiguration::QUEUES)),
            number(queuing.get(QueuingConfiguration::HAND_SIZE)),
            number(queuing.get(QueuingConfiguration::QUEUE_LENGTH_LIMIT)),
            age(object, now),
        ]
    },
};
