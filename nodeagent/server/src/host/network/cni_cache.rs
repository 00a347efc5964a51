//! The bridge below the rules: which port a sandbox has, and whether bridged packets are filtered at all.

use nodeagent_core::{BridgePort, Family};
use std::{fs, io};

/// The runtime keeps each CNI result here as `NETWORK-SANDBOX-INTERFACE`. Unlike its interface, a pod can't change it.
const CNI_RESULTS: &str = "/var/lib/cni/results";

pub(super) async fn port(sandbox_id: &str) -> Result<BridgePort, String> {
    let suffix = format!("-{sandbox_id}-eth0");
    let found = async {
        let mut entries = tokio::fs::read_dir(CNI_RESULTS).await?;
        while let Some(entry) = entries.next_entry().await? {
            if entry.file_name().to_string_lossy().ends_with(&suffix)
                && let Some(port) = BridgePort::from_cni_cache(&tokio::fs::read(entry.path()).await?)
            {
                return Ok(port);
            }
        }
        Err(io::Error::from(io::ErrorKind::NotFound))
    };
    found
        .await
        .map_err(|error| format!("failed to find the sandbox's port in {CNI_RESULTS}: {error}"))
}

pub(super) fn enable_filter(family: Family) -> Result<(), String> {
    let path = match family {
        Family::V4 => "/proc/sys/net/bridge/bridge-nf-call-iptables",
        Family::V6 => "/proc/sys/net/bridge/bridge-nf-call-ip6tables",
    };
    if fs::read(path).is_ok_and(|value| value.starts_with(b"1")) {
        return Ok(());
    }
    fs::write(path, "1").map_err(|error| format!("failed to set {path}, which needs br_netfilter: {error}"))
}
