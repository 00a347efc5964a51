//! Lets the traffic of pods through a firewall of the machine, such as that of Docker or ufw.
//!
//! An accept rule in our own table can't override a drop in another table, so our rules go into the
//! firewall's chains. They follow the administrator's rules, so they override only the chain's default
//! policy. No rules are added to a chain that accepts by default.

use ipnet::IpNet;
use nodeagent_network_core::{DNS_LISTEN_PORT, Family};
use nodeagent_services_core::MASQUERADE_MARK;
use serde::Deserialize;
use sha2::{Digest as _, Sha256, Sha512};
use std::collections::BTreeSet;
use std::net::IpAddr;

/// The prefix of our rules' comments. A hash of the rule follows, because iptables normalizes
/// rules when it lists them.
const COMMENT: &str = "--comment trireme-pods-";
const CHAINS: [&str; 3] = ["INPUT", "FORWARD", "OUTPUT"];
/// The maximum depth to which jumps between chains are followed.
const MAX_DEPTH: usize = 8;

/// The traffic that the host's firewall must accept. The default value allows nothing.
#[derive(Debug, Clone, Default)]
pub struct AllowedTraffic {
    /// The cluster's pod CIDRs. Empty if a network plugin manages the pod network.
    pub pods: Vec<IpNet>,
    /// The addresses at which this machine serves cluster DNS.
    pub dns: Vec<IpAddr>,
}

impl AllowedTraffic {
    /// Returns the iptables match expressions of our rules in `chain`.
    fn matches(&self, chain: &str, family: Family) -> Vec<String> {
        let fits = |address| family.has(address);
        let pods = self.pods.iter().filter(|range| fits(range.addr()));
        match chain {
            "INPUT" => {
                let dns = self.dns.iter().filter(|address| fits(**address));
                dns.flat_map(|address| {
                    [53, DNS_LISTEN_PORT].map(|port| {
                        ["udp", "tcp"].map(|kind| format!("-d {address} -p {kind} --dport {port}"))
                    })
                })
                .flatten()
                .collect()
            }
            // Matching the masquerade mark also admits Service traffic to endpoints that aren't pods.
            "FORWARD" => pods
                .flat_map(|pods| {
                    let marked = format!("-m connmark --mark {MASQUERADE_MARK:#x}/{MASQUERADE_MARK:#x}");
                    [format!("-s {pods}"), format!("-d {pods}"), marked]
                })
                .collect(),
            _ => pods.map(|pods| format!("-d {pods}")).collect(),
        }
    }
}

/// Returns the input for `iptables-restore --noflush` that updates the `filter` table, or `None` if it is up
/// to date. `listing` is the output of `iptables -S`.
pub fn firewall_changes(listing: &str, family: Family, allowed_traffic: &AllowedTraffic) -> Option<String> {
    let mut lines = Vec::new();
    for chain in CHAINS {
        let all: Vec<&str> = rules(listing, chain).collect();
        let (ours, others): (Vec<&str>, Vec<&str>) = all.iter().partition(|rule| rule.contains(COMMENT));
        let end = |rules: &[&str]| rules.iter().position(|rule| ends_all(listing, rule, MAX_DEPTH));
        let drops = listing.lines().any(|line| line == format!("-P {chain} DROP"));
        let position = end(&others).or(drops.then_some(others.len()));
        let wanted = position.map_or_else(Vec::new, |_| allowed_traffic.matches(chain, family));
        let comment = |rule: &String| format!("{COMMENT}{}", hex::encode(&Sha256::digest(rule)[..4]));
        let reached = &all[..end(&all).unwrap_or(all.len())];
        let is_there = |rule| reached.iter().any(|found| found.contains(&comment(rule)));
        if ours.len() == wanted.len() && wanted.iter().all(is_there) {
            continue;
        }
        lines.extend(ours.iter().map(|rule| format!("-D {chain} {rule}")));
        let number = position.unwrap_or_default() + 1;
        let insert = |rule| {
            format!(
                "-I {chain} {number} {rule} -m comment {} -j ACCEPT",
                comment(rule)
            )
        };
        lines.extend(wanted.iter().map(insert));
    }
    (!lines.is_empty()).then(|| format!("*filter\n{}\nCOMMIT\n", lines.join("\n")))
}

/// Input for `iptables-restore --noflush` that removes the host ports of a CNI network, or `None` if it has
/// none. `listing` is the output of `iptables -t nat -S`. The `portmap` plugin's shared chains are removed
/// too if no other network uses them.
///
/// The plugin creates a sandbox's chains even when it tears them down. If it is killed then, no rule leads to
/// them, and only their names show that they belong to one of our `sandboxes`.
pub fn host_ports_removal(listing: &str, network: &str, sandboxes: &[String]) -> Option<String> {
    const SHARED: &str = "CNI-HOSTPORT-";
    let name = format!("name: \\\"{network}\\\"");
    let (ours, others): (Vec<&str>, Vec<&str>) =
        rules(listing, "CNI-HOSTPORT-DNAT").partition(|rule| rule.contains(&name));
    let mut chains: BTreeSet<&str> = ours.iter().filter_map(|rule| rule.rsplit(' ').next()).collect();
    let all = listing.lines().filter_map(|line| line.strip_prefix("-N "));
    let named: BTreeSet<String> = sandboxes
        .iter()
        .flat_map(|id| sandbox_chains(network, id))
        .collect();
    chains.extend(all.clone().filter(|chain| named.contains(*chain)));
    if others.is_empty() {
        chains.extend(all.filter(|chain| chain.starts_with(SHARED)));
    }
    let jumps = listing.lines().filter_map(|line| line.strip_prefix("-A "));
    let jumps = jumps.filter(|rule| {
        rule.rsplit(' ')
            .next()
            .is_some_and(|target| chains.contains(target))
    });
    let mut lines: Vec<String> = jumps.map(|rule| format!("-D {rule}")).collect();
    for verb in ["-F", "-X"] {
        lines.extend(chains.iter().map(|chain| format!("{verb} {chain}")));
    }
    (!lines.is_empty()).then(|| format!("*nat\n{}\nCOMMIT\n", lines.join("\n")))
}

/// The names of a sandbox's chains, as `MustFormatChainNameWithPrefix` of the CNI plugins 1.1 forms them.
fn sandbox_chains(network: &str, sandbox_id: &str) -> [String; 2] {
    let hash = hex::encode(Sha512::digest(format!("{network}{sandbox_id}")));
    ["DN", "SN"].map(|kind| format!("CNI-{kind}-{hash:.21}"))
}

fn rules<'a>(listing: &'a str, chain: &'a str) -> impl Iterator<Item = &'a str> {
    let lines = listing.lines();
    lines.filter_map(move |line| line.strip_prefix("-A ")?.strip_prefix(chain)?.strip_prefix(' '))
}

/// Removes a rule's first match if every new connection meets it.
fn without_broad_match(rule: &str) -> Option<&str> {
    if let Some(quoted) = rule.strip_prefix("-m comment --comment \"") {
        let mut ends = quoted.match_indices("\" ");
        let (end, _) = ends.find(|(end, _)| !quoted[..*end].ends_with('\\'))?;
        return Some(&quoted[end + 2..]);
    }
    match rule.splitn(5, ' ').collect::<Vec<_>>()[..] {
        ["-m", "comment", "--comment", _, rest] => Some(rest),
        ["-m", _, "--ctstate" | "--state", states, rest] if states.contains("NEW") => Some(rest),
        _ => None,
    }
}

/// Whether a rule drops or rejects all new connections that reach it, or logs them as blocked.
fn ends_all(listing: &str, rule: &str, depth: usize) -> bool {
    if let Some(rest) = without_broad_match(rule) {
        return ends_all(listing, rest, depth);
    }
    let Some(target) = rule.strip_prefix("-j ").or_else(|| rule.strip_prefix("-g ")) else {
        return false;
    };
    match target.split(' ').next().unwrap_or_default() {
        "DROP" | "REJECT" => true,
        // Treat ufw's logging chain like a drop, because it logs every packet that reaches it as blocked.
        chain if chain.contains("-after-logging-") && chain.starts_with("ufw") => {
            rules(listing, chain).any(|rule| rule.contains("BLOCK"))
        }
        chain => {
            let mut inner = rules(listing, chain).take_while(|rule| !rule.ends_with("-j RETURN"));
            depth > 0 && inner.any(|rule| ends_all(listing, rule, depth - 1))
        }
    }
}

/// A chain of nftables that is attached to a hook.
#[derive(Debug, Clone, PartialEq, Eq, Deserialize)]
pub struct BaseChain {
    pub family: String,
    pub table: String,
    pub name: String,
    hook: String,
}

impl BaseChain {
    /// Reads the output of `nft --json list chains`.
    ///
    /// # Errors
    /// When the output isn't valid JSON.
    pub fn list(json: &str) -> serde_json::Result<Vec<Self>> {
        let listing: serde_json::Value = serde_json::from_str(json)?;
        let items = listing["nftables"].as_array().into_iter().flatten();
        Ok(items
            .filter_map(|item| Self::deserialize(&item["chain"]).ok())
            .collect())
    }

    /// The family for which `iptables` or `ip6tables` manages this chain.
    pub fn iptables_family(&self) -> Option<Family> {
        let is_filter = self.table == "filter" && CHAINS.contains(&self.name.as_str());
        Family::ALL
            .into_iter()
            .find(|family| is_filter && family.header() == self.family)
    }

    /// Whether this chain of another program sees forwarded IPv4 packets.
    pub fn filters_forwarded(&self) -> bool {
        self.hook == "forward"
            && ["ip", "inet"].contains(&self.family.as_str())
            && !self.table.starts_with("trireme-")
    }
}

#[cfg(test)]
mod tests {
    use super::{AllowedTraffic, firewall_changes, host_ports_removal};
    use nodeagent_network_core::Family;

    fn changes(listing: &str) -> Vec<String> {
        let allowed_traffic = AllowedTraffic {
            pods: vec!["10.244.0.0/16".parse().expect("a range")],
            dns: vec!["10.96.0.10".parse().expect("an address")],
        };
        let text = firewall_changes(listing, Family::V4, &allowed_traffic).unwrap_or_default();
        let commands = text.lines().filter(|line| line.starts_with('-'));
        commands.map(str::to_owned).collect()
    }

    fn places(listing: &str) -> Vec<String> {
        let position = |command: String| command.split(' ').take(3).collect::<Vec<_>>().join(" ");
        let mut places: Vec<String> = changes(listing).into_iter().map(position).collect();
        places.dedup();
        places
    }

    #[test]
    fn rules_come_after_the_administrators_and_before_the_default() {
        assert!(places("-P INPUT ACCEPT\n-P FORWARD ACCEPT\n-A INPUT -s 192.0.2.1/32 -j DROP").is_empty());
        let docker = "-P FORWARD DROP\n-A FORWARD -j DOCKER-USER\n-A FORWARD -i docker0 -j ACCEPT\n\
            -A DOCKER-USER -d 192.0.2.1/32 -j DROP\n-A DOCKER-USER -j RETURN";
        assert_eq!(places(docker), ["-I FORWARD 3"]);
        let rejecting = "-P INPUT ACCEPT\n-A INPUT -i lo -j ACCEPT\n-A INPUT -j last\n\
            -A last -j REJECT --reject-with icmp-host-prohibited";
        assert_eq!(places(rejecting), ["-I INPUT 2"]);
        let returning =
            "-P INPUT ACCEPT\n-A INPUT -j loop\n-A loop -j loop\n-A loop -i lo -j RETURN\n-A loop -j DROP";
        assert!(places(returning).is_empty());
    }

    #[test]
    fn rules_are_made_once_moved_when_shadowed_and_removed_when_unneeded() {
        let added = changes("-P FORWARD DROP")
            .join("\n")
            .replace("-I FORWARD 1", "-A FORWARD");
        let listing = format!("-P FORWARD DROP\n{added}");
        assert!(changes(&listing).is_empty());
        let shadowed = changes(&format!("-P FORWARD DROP\n-A FORWARD -j DROP\n{added}"));
        let verbs: Vec<&str> = shadowed.iter().map(|command| &command[..2]).collect();
        assert_eq!(verbs, ["-D", "-D", "-D", "-I", "-I", "-I"]);
        let removal = firewall_changes(&listing, Family::V4, &AllowedTraffic::default());
        assert_eq!(
            removal,
            Some(format!("*filter\n{}\nCOMMIT\n", added.replace("-A ", "-D ")))
        );
        assert_eq!(changes(&format!("-P FORWARD ACCEPT\n{added}")).len(), 3);
    }

    #[test]
    fn host_ports_of_other_networks_stay() {
        let rule = |network: &str, chain: &str| {
            format!(
                r#"CNI-HOSTPORT-DNAT -m comment --comment "dnat name: \"{network}\" id: \"1\"" -j {chain}"#
            )
        };
        let ours = rule("trireme-a", "CNI-DN-1");
        let listing = format!(
            "-N CNI-HOSTPORT-DNAT\n-A {ours}\n-A {}",
            rule("trireme-ab", "CNI-DN-2")
        );
        let expected = format!("*nat\n-D {ours}\n-F CNI-DN-1\n-X CNI-DN-1\nCOMMIT\n");
        assert_eq!(host_ports_removal(&listing, "trireme-a", &[]), Some(expected));
        assert_eq!(host_ports_removal(&listing, "trireme-b", &[]), None);
    }

    #[test]
    fn the_chain_of_an_interrupted_teardown_is_removed_if_it_is_ours() {
        // The name that `portmap` 1.1.1 uses for this network and sandbox.
        let ours = "CNI-SN-3643768d5b667db2b9a07";
        let listing = format!("-N {ours}\n-N CNI-SN-37b42d60f63ba262bb837");
        let removal = |network| host_ports_removal(&listing, network, &["ab12".to_owned()]);
        assert_eq!(
            removal("trireme-a"),
            Some(format!("*nat\n-F {ours}\n-X {ours}\nCOMMIT\n"))
        );
        assert_eq!(removal("trireme-b"), None);
    }

    #[test]
    fn rules_come_before_a_final_rule_in_any_form() {
        for (matches, is_final) in [
            ("", true),
            ("-m comment --comment last ", true),
            (r#"-m comment --comment "the \"last\" -j one" "#, true),
            (
                "-m conntrack --ctstate INVALID,NEW -m comment --comment last ",
                true,
            ),
            ("-m state --state NEW ", true),
            ("-m conntrack --ctstate INVALID ", false),
            (r#"-m comment --comment "a b" -m mark --mark 0x1 "#, false),
        ] {
            let listing = format!("-P FORWARD DROP\n-A FORWARD {matches}-j REJECT");
            let place = if is_final { "-I FORWARD 1" } else { "-I FORWARD 2" };
            assert_eq!(places(&listing), [place], "{matches}");
        }
    }
}
