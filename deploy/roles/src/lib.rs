//! Runs the components of a cluster from their flags: store member, API server, scheduler, controllers,
//! balancer and virtual IP.
//!
//! `trireme-machines` combines them with a machine's background tasks into `trireme server` and
//! `trireme agent`.

pub mod balancer;
mod budgets;
mod certificate;
pub mod clock;
pub mod components;
pub mod loopback;
pub mod member;
pub mod server_label;
pub mod simulated_cluster;
pub mod simulated_nodes;
pub mod supervisor;
pub mod threads;
pub mod traces;
pub mod virtual_ip;
