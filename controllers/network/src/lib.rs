//! The controllers of endpoints, load balancers, the DNS Service and address ranges.

mod dns_service;
mod endpoints;
mod load_balancer;
mod node_ipam;
mod service_cidr;
mod switches;

pub use dns_service::DnsServiceController;
pub use endpoints::{EndpointSliceController, EndpointSliceMirroringController, EndpointsController};
pub use load_balancer::LoadBalancerController;
pub use node_ipam::{ClusterRange, NodeIpamController};
pub use service_cidr::ServiceCidrController;
