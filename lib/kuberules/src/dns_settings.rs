//! The ConfigMap `kube-system/kube-dns`. The nodes apply it, and the diagnosis reports its mistakes.

mod custom;
mod forwarding;

pub use custom::{CustomNameError, CustomNames, Entry, MAX_ALIASES};
pub use forwarding::{Forwarding, ForwardingError};

/// The keys that have an effect.
pub const KEYS: [&str; 4] = [
    custom::HOSTS,
    custom::ALIASES,
    forwarding::STUB_DOMAINS,
    forwarding::UPSTREAM_NAMESERVERS,
];
/// The reason of the Event with which a node reports a mistake.
pub const INVALID: &str = "InvalidConfiguration";
