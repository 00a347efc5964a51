//! Cluster DNS without I/O: the records of Services and their endpoints, and the response to a query.
//!
//! Follows CoreDNS 1.14 (`plugin/kubernetes`) with kubeadm's Corefile, because programs rely on more than the
//! specification "Kubernetes DNS-Based Service Discovery" says. The manual lists the differences.
//!
//! Invariants:
//! - A name that has only records of another type gets an empty response, never NXDOMAIN: resolvers query for
//!   IPv6 addresses first and would give up.
//! - Names outside the cluster's zone are answered here only if the administrator has listed them.

mod cache;
mod encoding;
mod lookup;
mod message;
mod outage;
mod records;
mod wire;
mod zone;

pub use cache::DnsCache;
pub use message::{DnsOutcome, MAX_UDP_MESSAGE, finish_chase, refusal, respond, server_failure};
pub use outage::DnsOutage;
pub use wire::{answers_question, is_server_error, question_name};
pub use zone::{DnsZone, ZoneChange};
