//! Cluster DNS without I/O: the records of Services and their endpoints, and the response to a query.
//!
//! Follows the "Kubernetes DNS-Based Service Discovery" specification 1.1.0 and, where that leaves a choice,
//! CoreDNS's `plugin/kubernetes`: the TTL is 5 s, endpoints without a hostname are named by their dashed address, and
//! `a-b-c-d.namespace.pod` resolves whether or not such a pod exists.
//!
//! Invariants:
//! - A name that has only records of another type gets an empty response, never NXDOMAIN: resolvers query for IPv6
//!   addresses first and would give up.
//! - Names outside the cluster's zone are never answered here.

mod cache;
mod forwarding;
mod lookup;
mod message;
mod wire;
mod zone;

pub use cache::DnsCache;
pub use forwarding::{Forwarding, ForwardingError};
pub use message::{DnsOutcome, MAX_UDP_MESSAGE, finish_chase, respond, server_failure};
pub use wire::question_name;
pub use zone::DnsZone;
