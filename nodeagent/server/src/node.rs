//! The node object: certificates, registration, status, lease, routes to the other nodes.

mod certificates;
mod host_ports;
mod housekeeping;
mod lease;
mod machine_network;
mod name_servers;
mod pressure;
mod registration;
mod routes;
mod status;

pub(crate) use certificates::{Certificates, Purpose, client_identity};
pub(crate) use host_ports::report_host_ports;
pub(crate) use housekeeping::keep_house;
pub(crate) use lease::renew_lease;
pub(crate) use machine_network::keep_machine_network;
pub(crate) use name_servers::{follow_name_servers, name_servers};
pub(crate) use registration::register;
pub(crate) use routes::follow_nodes;
pub(crate) use status::report_status;
