//! The node agent's service proxy, NetworkPolicies, routes to pods and DNS server.

pub mod cluster_dns;
pub mod disabled_parts;
pub mod dns_server;
pub mod network_policy;
pub mod network_rules;
pub mod nftables;
pub mod paths;
pub mod pod_routes;
pub mod service_proxy;
pub mod virtual_ip;
