//! Server-side printing: renders objects as rows of a `meta.k8s.io/v1` Table.
//!
//! Every kind has one [`Printer`]: its columns and a function from an object to a row's cells. Time is an
//! argument; nothing here reads a clock. Columns, their order and priorities follow Kubernetes 1.36,
//! `pkg/printers/internalversion/printers.go`. As there, some columns of type `string` hold
//! numbers or booleans.

mod admission;
mod age;
mod batch;
mod cell;
mod cluster;
mod config;
mod endpoints;
mod flow;
mod networking;
mod nodes;
mod pods;
mod rbac;
mod render;
mod services;
mod storage;
#[cfg(test)]
mod tests;
mod workloads;

pub use age::human_duration;
pub(crate) use render::table_with;
pub use render::{IncludeObject, TableOptions, list_table, partial_list, partial_object};

pub use workloads::SCALES;

use cell::{cells, name};
use jiff::Timestamp;
use jsontree::Value;
use kubeview::{Object, View};

/// A table column. Columns with a `priority` above 0 appear only in wide output.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Column {
    pub name: &'static str,
    pub kind: ColumnKind,
    pub priority: u8,
}

/// The OpenAPI type and format of a column.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ColumnKind {
    /// The object's name: type `string`, format `name`.
    Name,
    Text,
    Integer,
    Boolean,
    Date,
}

/// How the objects of one resource are printed.
#[derive(Debug, Clone, Copy)]
pub struct Printer {
    pub columns: &'static [Column],
    pub cells: fn(&Value, Timestamp) -> Vec<Value>,
}

impl Column {
    const fn new(name: &'static str, kind: ColumnKind, priority: u8) -> Self {
        Self { name, kind, priority }
    }
}

const NAME: Column = Column::new("Name", ColumnKind::Name, 0);
const AGE: Column = column("Age");

const fn column(name: &'static str) -> Column {
    Column::new(name, ColumnKind::Text, 0)
}

const fn integer(name: &'static str) -> Column {
    Column::new(name, ColumnKind::Integer, 0)
}

const fn boolean(name: &'static str) -> Column {
    Column::new(name, ColumnKind::Boolean, 0)
}

const fn wide(name: &'static str) -> Column {
    Column::new(name, ColumnKind::Text, 1)
}

/// Returns the printer of a built-in resource, or the default one with `Name` and `Created At`.
pub fn printer_for(group: &str, resource: &str) -> Printer {
    match (group, resource) {
        ("", "pods") => pods::PODS,
        ("", "podtemplates") => pods::POD_TEMPLATES,
        ("", "replicationcontrollers") => workloads::REPLICATION_CONTROLLERS,
        ("apps", "replicasets") => workloads::REPLICA_SETS,
        ("apps", "deployments") => workloads::DEPLOYMENTS,
        ("apps", "statefulsets") => workloads::STATEFUL_SETS,
        ("apps", "daemonsets") => workloads::DAEMON_SETS,
        ("apps", "controllerrevisions") => workloads::CONTROLLER_REVISIONS,
        ("autoscaling", "horizontalpodautoscalers") => workloads::AUTOSCALERS,
        ("policy", "poddisruptionbudgets") => workloads::DISRUPTION_BUDGETS,
        ("batch", "jobs") => batch::JOBS,
        ("batch", "cronjobs") => batch::CRON_JOBS,
        ("", "services") => services::SERVICES,
        ("", "endpoints") => endpoints::ENDPOINTS,
        ("discovery.k8s.io", "endpointslices") => endpoints::ENDPOINT_SLICES,
        ("", "nodes") => nodes::NODES,
        ("", "namespaces") => cluster::NAMESPACES,
        ("" | "events.k8s.io", "events") => cluster::EVENTS,
        ("", "componentstatuses") => cluster::COMPONENT_STATUSES,
        ("coordination.k8s.io", "leases") => cluster::LEASES,
        ("node.k8s.io", "runtimeclasses") => cluster::RUNTIME_CLASSES,
        ("scheduling.k8s.io", "priorityclasses") => cluster::PRIORITY_CLASSES,
        ("certificates.k8s.io", "certificatesigningrequests") => cluster::SIGNING_REQUESTS,
        ("apiregistration.k8s.io", "apiservices") => cluster::API_SERVICES,
        ("", "configmaps") => config::CONFIG_MAPS,
        ("", "secrets") => config::SECRETS,
        ("", "serviceaccounts") => NAME_AND_AGE,
        ("", "resourcequotas") => config::RESOURCE_QUOTAS,
        ("", "persistentvolumes") => storage::VOLUMES,
        ("", "persistentvolumeclaims") => storage::CLAIMS,
        ("storage.k8s.io", "storageclasses") => storage::CLASSES,
        ("storage.k8s.io", "volumeattachments") => storage::ATTACHMENTS,
        ("storage.k8s.io", "csidrivers") => storage::CSI_DRIVERS,
        ("storage.k8s.io", "csinodes") => storage::CSI_NODES,
        ("storage.k8s.io", "volumeattributesclasses") => storage::ATTRIBUTES_CLASSES,
        ("resource.k8s.io", "deviceclasses" | "resourceclaimtemplates") => NAME_AND_AGE,
        ("resource.k8s.io", "resourceclaims") => storage::RESOURCE_CLAIMS,
        ("resource.k8s.io", "resourceslices") => storage::RESOURCE_SLICES,
        ("networking.k8s.io", "ingresses") => networking::INGRESSES,
        ("networking.k8s.io", "ingressclasses") => networking::INGRESS_CLASSES,
        ("networking.k8s.io", "networkpolicies") => networking::POLICIES,
        ("networking.k8s.io", "ipaddresses") => networking::IP_ADDRESSES,
        ("networking.k8s.io", "servicecidrs") => networking::SERVICE_CIDRS,
        ("rbac.authorization.k8s.io", "rolebindings" | "clusterrolebindings") => rbac::BINDINGS,
        ("flowcontrol.apiserver.k8s.io", "flowschemas") => flow::SCHEMAS,
        ("flowcontrol.apiserver.k8s.io", "prioritylevelconfigurations") => flow::LEVELS,
        ("admissionregistration.k8s.io", "mutatingwebhookconfigurations") => admission::WEBHOOKS,
        ("admissionregistration.k8s.io", "validatingwebhookconfigurations") => admission::WEBHOOKS,
        ("admissionregistration.k8s.io", "validatingadmissionpolicies") => admission::VALIDATING_POLICIES,
        ("admissionregistration.k8s.io", "mutatingadmissionpolicies") => admission::MUTATING_POLICIES,
        (
            "admissionregistration.k8s.io",
            "validatingadmissionpolicybindings" | "mutatingadmissionpolicybindings",
        ) => admission::POLICY_BINDINGS,
        _ => DEFAULT,
    }
}

const NAME_AND_AGE: Printer = Printer {
    columns: &[NAME, AGE],
    cells: |object, now| cells![name(object), age::age(object, now)],
};

const DEFAULT: Printer = Printer {
    columns: &[NAME, Column::new("Created At", ColumnKind::Date, 0)],
    cells: |object, _| {
        let created = Object::new(object).metadata().creation_timestamp();
        cells![name(object), created.unwrap_or_default()]
    },
};
