//! The kernel settings that a pod may change. Follows `pkg/kubelet/sysctl` (1.36).

use crate::container::sysctl_name;
use k8s_openapi::api::core::v1::PodSpec;

/// Kernel settings that are namespaced and don't affect other pods (kubelet
/// `pkg/kubelet/sysctl/safe_sysctls.go`).
const SAFE_SYSCTLS: [&str; 12] = [
    "kernel.shm_rmid_forced",
    "net.ipv4.ip_local_port_range",
    "net.ipv4.ip_local_reserved_ports",
    "net.ipv4.ip_unprivileged_port_start",
    "net.ipv4.ping_group_range",
    "net.ipv4.tcp_fin_timeout",
    "net.ipv4.tcp_keepalive_intvl",
    "net.ipv4.tcp_keepalive_probes",
    "net.ipv4.tcp_keepalive_time",
    "net.ipv4.tcp_rmem",
    "net.ipv4.tcp_syncookies",
    "net.ipv4.tcp_wmem",
];

#[derive(Debug, thiserror::Error)]
pub(super) enum Forbidden {
    #[error("forbidden sysctl: \"{0}\" not allowlisted")]
    Unlisted(String),
    #[error("forbidden sysctl: \"{0}\" not allowed with host {1} enabled")]
    OfHost(String, &'static str),
}

/// `allowed` has only sysctls of the network and IPC namespaces. A final `*` matches any rest.
pub(super) fn check(spec: &PodSpec, allowed: &[String]) -> Result<(), Forbidden> {
    let sysctls = spec
        .security_context
        .as_ref()
        .and_then(|security| security.sysctls.as_deref());
    for sysctl in sysctls.unwrap_or_default() {
        let name = sysctl_name(&sysctl.name);
        let covers = |pattern: &String| match pattern.strip_suffix('*') {
            Some(prefix) => name.starts_with(prefix),
            None => name == *pattern,
        };
        if !SAFE_SYSCTLS.contains(&name.as_str()) && !allowed.iter().any(covers) {
            return Err(Forbidden::Unlisted(name));
        }
        let (namespace, is_of_host) = if name.starts_with("net.") {
            ("Net", spec.host_network)
        } else {
            ("IPC", spec.host_ipc)
        };
        if is_of_host == Some(true) {
            return Err(Forbidden::OfHost(name, namespace));
        }
    }
    Ok(())
}
