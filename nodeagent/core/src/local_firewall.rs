//! Lets the machines of a local cluster through their host's iptables, with the rules that pods get on a real one.
//!
//! Each cluster has a tag in its rules' comments. So it leaves those of other clusters, and of an agent, alone.

use crate::host_firewall::{AllowedTraffic, firewall_changes};
use ipnet::IpNet;
use nodeagent_network_core::Family;

/// How the comments begin by which [`firewall_changes`] knows its rules.
const AGENT_COMMENT: &str = "--comment trireme-pods-";

/// Returns the input for `iptables-restore --noflush`, or `None` if nothing changes. `listing` is the output of
/// `iptables -S`. Without a `subnet`, the cluster's rules are removed.
pub fn local_firewall_changes(listing: &str, tag: &str, subnet: Option<IpNet>) -> Option<String> {
    let own = format!("--comment {tag}-");
    let renamed = listing
        .replace(AGENT_COMMENT, "--comment agent-")
        .replace(&own, AGENT_COMMENT);
    let allowed = AllowedTraffic {
        pods: subnet.into_iter().collect(),
        ..AllowedTraffic::default()
    };
    let changes = firewall_changes(&renamed, Family::V4, &allowed).unwrap_or_default();
    let changes = changes.lines().filter(|line| line.starts_with('-'));
    let lines: Vec<String> = changes.map(|line| line.replace(AGENT_COMMENT, &own)).collect();
    (!lines.is_empty()).then(|| format!("*filter\n{}\nCOMMIT\n", lines.join("\n")))
}

#[cfg(test)]
mod tests {
    use super::local_firewall_changes;

    fn changes(listing: &str, tag: &str, subnet: &str) -> Vec<String> {
        let text = local_firewall_changes(listing, tag, subnet.parse().ok()).unwrap_or_default();
        let commands = text.lines().filter(|line| line.starts_with('-'));
        commands.map(str::to_owned).collect()
    }

    #[test]
    fn a_cluster_passes_a_final_reject_and_changes_only_its_own_rules() {
        const SUBNET: &str = "10.200.1.0/24";
        assert!(changes("-P FORWARD ACCEPT", "trireme_1", SUBNET).is_empty());
        let foreign = "-A FORWARD -s 10.244.0.0/16 -m comment --comment trireme-pods-01020304 -j ACCEPT\n\
            -A FORWARD -s 10.200.10.0/24 -m comment --comment trireme_10-01020304 -j ACCEPT";
        let reject = "-A FORWARD -j REJECT --reject-with icmp-host-prohibited";
        let added = changes(&format!("{foreign}\n{reject}"), "trireme_1", SUBNET).join("\n");
        assert!(added.starts_with("-I FORWARD 3 -s 10.200.1.0/24 -m comment --comment trireme_1-"));
        let added = added.replace("-I FORWARD 3", "-A FORWARD");
        let listing = format!("{foreign}\n{added}\n{reject}");
        assert!(changes(&listing, "trireme_1", SUBNET).is_empty());
        assert_eq!(
            changes(&listing, "trireme_1", "").join("\n"),
            added.replace("-A ", "-D ")
        );
    }
}
