//! The node agent's rules for Services: the proxy's ruleset and DNS responses.

mod dns;
mod proxy;

pub use dns::{
    DnsCache, DnsOutcome, DnsZone, MAX_UDP_MESSAGE, finish_chase, question_name, respond, server_failure,
};
pub use proxy::{
    ClientMap, DETOUR_RENEWAL, HealthCheck, MASQUERADE_MARK, PROXY_LABELS, ProxySettings, Ruleset,
    RulesetChange, ServiceLimitError, StaleFlow, TABLE as PROXY_TABLE, UdpEndpoints, control_plane_bypass,
};

// The tests reuse its compiled decoders.
#[cfg(test)]
use kubekinds as _;
