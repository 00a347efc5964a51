//! Manages the Node object and what belongs to it: certificates, registration, status, lease and
//! routes to other nodes.

mod access_trial;
mod certificates;
mod disk_trial;
mod forecast;
mod host_ports;
mod housekeeping;
mod lease;
mod machine_network;
mod name_servers;
mod pressure;
mod registration;
mod reservations;
mod routes;
mod sandbox_trial;
mod status;
mod transitions;

pub(crate) use access_trial::{try_api_service, try_dns};
pub use certificates::Purpose;
pub(crate) use certificates::{Certificates, client_identity, keep_published};
pub(crate) use disk_trial::try_disks;
pub use forecast::harm_of_change;
pub(crate) use host_ports::report_host_ports;
pub(crate) use housekeeping::run_housekeeping;
pub(crate) use lease::renew_lease;
pub(crate) use machine_network::reconcile_machine_network;
pub(crate) use name_servers::{name_servers, watch_name_servers};
pub(crate) use registration::register;
pub(crate) use reservations::{reserve, reserve_new_servers, reserve_published_servers};
pub(crate) use routes::sync_pod_routes;
pub use sandbox_trial::SandboxReport;
pub(crate) use sandbox_trial::try_sandboxes;
pub(crate) use status::{KUBELET_VERSION, report_status};
