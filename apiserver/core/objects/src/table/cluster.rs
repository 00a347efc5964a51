//! Table printers for Namespaces, Events, Leases, CSRs and other cluster-level kinds.

use super::age::{age, human_duration, since};
use super::cell::{NONE, cells, name, or};
use super::{AGE, Column, NAME, Printer, boolean, column, integer, wide};
use crate::tree;
use jiff::Timestamp;
use jsontree::Value;
use kubeview::apiregistration_v1::APIService;
use kubeview::certificates_v1::{CertificateSigningRequest, CertificateSigningRequestStatus};
use kubeview::coordination_v1::Lease;
use kubeview::core_v1::{ComponentStatus, Event, Namespace};
use kubeview::node_v1::RuntimeClass;
use kubeview::scheduling_v1::PriorityClass;
use kubeview::{View, events_v1};

pub const NAMESPACES: Printer = Printer {
    columns: &[NAME, column("Status"), AGE],
    cells: |object, now| {
        let phase = Namespace::new(object).status().phase();
        cells![name(object), phase, age(object, now)]
    },
};

pub const EVENTS: Printer = Printer {
    columns: &[
        column("Last Seen"),
        column("Type"),
        column("Reason"),
        column("Object"),
        wide("Subobject"),
        wide("Source"),
        column("Message"),
        wide("First Seen"),
        wide("Count"),
        Column { priority: 1, ..NAME },
    ],
    cells: event,
};

pub const COMPONENT_STATUSES: Printer = Printer {
    columns: &[NAME, column("Status"), column("Message"), column("Error")],
    cells: |object, _| {
        let mut conditions = ComponentStatus::new(object).conditions().iter();
        let healthy = conditions.find(|c| c.type_() == "Healthy").unwrap_or_default();
        let status = match healthy.status() {
            "True" => "Healthy",
            "False" => "Unhealthy",
            _ => "Unknown",
        };
        cells![name(object), status, healthy.message(), healthy.error()]
    },
};

pub const LEASES: Printer = Printer {
    columns: &[NAME, column("Holder"), AGE],
    cells: |object, now| {
        let holder = Lease::new(object).spec().holder_identity();
        cells![name(object), or(holder, ""), age(object, now)]
    },
};

pub const RUNTIME_CLASSES: Printer = Printer {
    columns: &[NAME, column("Handler"), AGE],
    cells: |object, now| {
        cells![
            name(object),
            RuntimeClass::new(object).handler(),
            age(object, now)
        ]
    },
};

pub const PRIORITY_CLASSES: Printer = Printer {
    columns: &[
        NAME,
        integer("Value"),
        boolean("Global-Default"),
        AGE,
        column("PreemptionPolicy"),
    ],
    cells: |object, now| {
        let class = PriorityClass::new(object);
        cells![
            name(object),
            class.value(),
            class.global_default(),
            age(object, now),
            or(class.preemption_policy(), ""),
        ]
    },
};

pub const SIGNING_REQUESTS: Printer = Printer {
    columns: &[
        NAME,
        AGE,
        column("SignerName"),
        column("Requestor"),
        column("RequestedDuration"),
        column("Condition"),
    ],
    cells: |object, now| {
        let request = CertificateSigningRequest::new(object);
        let seconds = request.spec().expiration_seconds();
        cells![
            name(object),
            age(object, now),
            or(request.spec().signer_name(), NONE),
            request.spec().username(),
            seconds.map_or_else(|| NONE.to_owned(), human_duration),
            signing_condition(request.status()),
        ]
    },
};

pub const API_SERVICES: Printer = Printer {
    columns: &[NAME, column("Service"), column("Available"), AGE],
    cells: |object, now| {
        let api = APIService::new(object);
        let service = match api.spec().service().present() {
            Some(service) => format!("{}/{}", service.namespace(), service.name()),
            None => "Local".to_owned(),
        };
        let available = match api
            .status()
            .conditions()
            .iter()
            .find(|c| c.type_() == "Available")
        {
            None => "Unknown".to_owned(),
            Some(c) if c.status() == "True" || c.reason().is_empty() => c.status().to_owned(),
            Some(c) => format!("{} ({})", c.status(), c.reason()),
        };
        cells![name(object), service, available, age(object, now)]
    },
};

fn event(object: &Value, now: Timestamp) -> Vec<Value> {
    // Events of `events.k8s.io` use other names for some fields, so try both.
    let event = Event::new(object);
    let renamed = events_v1::Event::new(object);
    let subject = event.involved_object().present().unwrap_or(renamed.regarding());
    let first = event.first_timestamp().or(renamed.deprecated_first_timestamp());
    let first = first.or(event.event_time());
    let last = event.last_timestamp().or(renamed.deprecated_last_timestamp());
    let last = event.series().last_observed_time().or(last).or(first);
    let counts = [event.series().count(), event.count(), renamed.deprecated_count()];
    let count = counts.into_iter().find(|count| *count > 0).unwrap_or(1);
    let reporter = or(event.reporting_component(), renamed.reporting_controller());
    let origin = event
        .source()
        .present()
        .filter(|source| source.raw().is_some_and(|source| !tree::is_empty(source)));
    let origin = origin.unwrap_or(renamed.deprecated_source());
    let component = or(origin.component(), reporter);
    let source = match or(origin.host(), event.reporting_instance()) {
        "" => component.to_owned(),
        host => format!("{component}, {host}"),
    };
    cells![
        since(last, now),
        event.type_(),
        event.reason(),
        match subject.name() {
            "" => subject.kind().to_lowercase(),
            name => format!("{}/{name}", subject.kind().to_lowercase()),
        },
        subject.field_path(),
        source,
        or(event.message(), renamed.note()).trim(),
        since(first, now),
        count,
        name(object),
    ]
}

fn signing_condition(status: CertificateSigningRequestStatus<'_>) -> String {
    let has = |kind: &&str| status.conditions().iter().any(|c| c.type_() == *kind);
    let decision = ["Denied", "Approved"].into_iter().find(has).unwrap_or("Pending");
    let failed = if has(&"Failed") { ",Failed" } else { "" };
    let issued = if status.certificate().is_empty() {
        ""
    } else {
        ",Issued"
    };
    format!("{decision}{failed}{issued}")
}
