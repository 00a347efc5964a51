//! Checks that the firewall lets other machines reach this machine's ports. The agent opens the firewall for pods
//! itself.

use super::finding::{Check, Finding};
use super::ports::Port;
use super::{Subject, programs};
use serde_json::Value;

const FIREWALL: Check = Check("firewall");

enum Firewall {
    /// ufw is active. Holds the output of `ufw status verbose`.
    Ufw(String),
    /// firewalld is active. Holds the output of `firewall-cmd --list-all`.
    Firewalld(String),
    /// Neither is active. Holds the names of the input chains whose policy is to drop packets.
    Chains(Vec<String>),
    Unknown,
}

pub fn examine(subject: &Subject) -> Finding {
    evaluate(&find(), &subject.open_ports())
}

fn find() -> Firewall {
    if !rustix::process::geteuid().is_root() {
        return Firewall::Unknown;
    }
    // Force the C locale, because ufw localizes its output.
    let ufw = programs::find("ufw")
        .and_then(|_| programs::output("env", &["LC_ALL=C", "ufw", "status", "verbose"]));
    if let Some(status) = ufw.filter(|status| status.starts_with("Status: active")) {
        return Firewall::Ufw(status);
    }
    if let Some(zone) = programs::output("firewall-cmd", &["--list-all"]) {
        return Firewall::Firewalld(zone);
    }
    let Some(mut chains) =
        programs::output("nft", &["--json", "list", "chains"]).and_then(|text| dropping(&text))
    else {
        return Firewall::Unknown;
    };
    // Check iptables too, because nftables doesn't list the rules of its legacy backend.
    let input = programs::output("iptables", &["-w", "-S", "INPUT"]).unwrap_or_default();
    if chains.is_empty() && input.starts_with("-P INPUT DROP") {
        chains.push("INPUT".to_owned());
    }
    Firewall::Chains(chains)
}

fn dropping(listing: &str) -> Option<Vec<String>> {
    let listing: Value = serde_json::from_str(listing).ok()?;
    let chains = listing["nftables"]
        .as_array()?
        .iter()
        .map(|entry| &entry["chain"]);
    let dropping = chains.filter(|chain| chain["hook"] == "input" && chain["policy"] == "drop");
    let name = |chain: &Value| {
        Some(format!(
            "{} {}",
            chain["table"].as_str()?,
            chain["name"].as_str()?
        ))
    };
    dropping.map(name).collect()
}

fn evaluate(firewall: &Firewall, ports: &[Port]) -> Finding {
    let closed = |is_open: &dyn Fn(Port) -> bool| -> Vec<String> {
        let closed = ports.iter().filter(|port| !is_open(**port));
        closed
            .map(|(number, protocol)| format!("{number}/{protocol}"))
            .collect()
    };
    let (name, closed, repair) = match firewall {
        Firewall::Unknown => return FIREWALL.unknown("its rules can't be read; that needs root and nft"),
        Firewall::Chains(chains) if chains.is_empty() => {
            return FIREWALL.ok("no chain drops incoming packets by default");
        }
        Firewall::Chains(chains) => {
            return FIREWALL.warning(
                format!(
                    "these chains drop incoming packets by default: {}",
                    chains.join(", ")
                ),
                format!(
                    "make sure that they accept {} from the other machines",
                    closed(&|_| false).join(", ")
                ),
            );
        }
        Firewall::Ufw(status) => {
            let closed = closed(&|port| ufw_allows(status, port));
            let commands: Vec<_> = closed
                .iter()
                .map(|port| format!("sudo ufw allow {port}"))
                .collect();
            ("ufw", closed, commands.join(" && "))
        }
        Firewall::Firewalld(zone) => {
            let closed = closed(&|port| firewalld_allows(zone, port));
            let flags: String = closed.iter().map(|port| format!(" --add-port={port}")).collect();
            (
                "firewalld",
                closed,
                format!("sudo firewall-cmd --permanent{flags} && sudo firewall-cmd --reload"),
            )
        }
    };
    if closed.is_empty() {
        return FIREWALL.ok(format!("{name} opens this machine's ports"));
    }
    FIREWALL.warning(
        format!("{name} has no rule that opens {}", closed.join(", ")),
        repair,
    )
}

fn ufw_allows(status: &str, port: Port) -> bool {
    let mut rules = status
        .lines()
        .filter(|line| line.contains("ALLOW IN") && !line.contains("(v6)"));
    // A ufw rule whose destination is `Anywhere` opens all ports, at least for some source addresses.
    let opens = |rule: &str| {
        rule.split_whitespace()
            .next()
            .is_some_and(|to| to == "Anywhere" || covers(to, port))
    };
    status.contains("allow (incoming)") || rules.any(opens)
}

fn firewalld_allows(zone: &str, port: Port) -> bool {
    let ports = zone.lines().filter_map(|line| line.trim().strip_prefix("ports:"));
    zone.contains("target: ACCEPT")
        || ports
            .flat_map(str::split_whitespace)
            .any(|open| covers(open, port))
}

/// Whether a port specification such as `6443`, `2379,2380/tcp`, `2379:2380/tcp` or `2379-2380/tcp` includes the port.
fn covers(open: &str, (number, protocol): Port) -> bool {
    let (ranges, own) = open.split_once('/').unwrap_or((open, protocol));
    let includes = |range: &str| {
        let (from, to) = range.split_once([':', '-']).unwrap_or((range, range));
        matches!((from.parse::<u16>(), to.parse()), (Ok(from), Ok(to)) if (from..=to).contains(&number))
    };
    own == protocol && ranges.split(',').any(includes)
}

#[cfg(test)]
mod tests {
    use super::super::finding::Verdict;
    use super::{Firewall, Port, dropping, evaluate};

    const PORTS: [Port; 4] = [(6443, "tcp"), (2380, "tcp"), (10250, "tcp"), (8472, "udp")];

    #[test]
    fn the_repair_opens_exactly_the_closed_ports() {
        let ufw = "Status: active\nDefault: deny (incoming), allow (outgoing), deny (routed)\n\n\
                   To  Action  From\n--  ------  ----\n6443  ALLOW IN  Anywhere\n2379:2380/tcp  ALLOW IN  10.0.0.0/24\n\
                   8472/tcp  ALLOW IN  Anywhere\n10250/tcp (v6)  ALLOW IN  Anywhere (v6)\n";
        let repair = |firewall| evaluate(&firewall, &PORTS).repair;
        let expected = "sudo ufw allow 10250/tcp && sudo ufw allow 8472/udp";
        assert_eq!(repair(Firewall::Ufw(ufw.to_owned())).as_deref(), Some(expected));
        assert_eq!(
            repair(Firewall::Ufw(format!("{ufw}Anywhere  ALLOW IN  10.0.0.0/24\n"))),
            None
        );
        let zone = "public (active)\n  target: default\n  ports: 2379-2380/tcp 6443/tcp 8472/udp\n  source-ports: 10250/tcp\n";
        let expected = "sudo firewall-cmd --permanent --add-port=10250/tcp && sudo firewall-cmd --reload";
        assert_eq!(
            repair(Firewall::Firewalld(zone.to_owned())).as_deref(),
            Some(expected)
        );
        assert_eq!(evaluate(&Firewall::Unknown, &PORTS).verdict, Verdict::Unknown);
    }

    #[test]
    fn only_chains_for_incoming_packets_count() {
        let listing = r#"{"nftables": [{"metainfo": {}},
            {"chain": {"table": "filter", "name": "FORWARD", "hook": "forward", "policy": "drop"}},
            {"chain": {"table": "filter", "name": "in", "hook": "input", "policy": "drop"}}]}"#;
        assert_eq!(dropping(listing).expect("chains"), ["filter in"]);
    }
}
