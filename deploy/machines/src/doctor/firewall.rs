//! Checks that the firewall lets other machines reach this machine's ports.
//! The agent opens the firewall for pods itself.

use super::finding::{Check, Finding};
use super::ports::Port;
use super::{Subject, programs};
use serde_json::Value;

const FIREWALL: Check = Check("firewall");

enum Firewall {
    /// ufw is active. Holds the output of `iptables -S`.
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
    let rules = programs::output("iptables", &["-w", "-S"]).unwrap_or_default();
    // `ufw status` looks for the same chain.
    if rules.lines().any(|rule| rule == "-N ufw-user-input") {
        return Firewall::Ufw(rules);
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
    if chains.is_empty() && drops_input(&rules) {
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
        Firewall::Ufw(rules) => {
            let closed = closed(&|port| ufw_allows(rules, port));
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

fn drops_input(rules: &str) -> bool {
    rules.lines().any(|rule| rule == "-P INPUT DROP")
}

fn ufw_allows(rules: &str, port: Port) -> bool {
    // A rule without ports opens all of them, at least for some source addresses.
    let opens = |rule: &str| {
        let value = |flag: &str| rule.split(' ').skip_while(|word| *word != flag).nth(1);
        let ports = value("--dport").or_else(|| value("--dports"));
        value("-A") == Some("ufw-user-input")
            && value("-j") == Some("ACCEPT")
            && value("-p").is_none_or(|protocol| protocol == port.1)
            && ports.is_none_or(|ports| covers(ports, port))
    };
    !drops_input(rules) || rules.lines().any(opens)
}

fn firewalld_allows(zone: &str, port: Port) -> bool {
    let ports = zone.lines().filter_map(|line| line.trim().strip_prefix("ports:"));
    zone.contains("target: ACCEPT")
        || ports
            .flat_map(str::split_whitespace)
            .any(|open| covers(open, port))
}

/// Whether a port specification such as `6443`, `2379,2380/tcp`, `2379:2380/tcp` or
/// `2379-2380/tcp` includes the port.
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
        let ufw = "-P INPUT DROP\n-N ufw-user-input\n-A ufw-before-input -i lo -j ACCEPT\n\
            -A ufw-user-input -p tcp -m tcp --dport 6443 -j ACCEPT\n\
            -A ufw-user-input -s 10.0.0.0/24 -p tcp -m multiport --dports 2379:2380 -j ACCEPT\n\
            -A ufw-user-input -p tcp -m tcp --dport 8472 -j ACCEPT\n\
            -A ufw-user-input -p tcp -m tcp --dport 10250 -j DROP\n";
        let repair = |firewall| evaluate(&firewall, &PORTS).repair;
        let expected = "sudo ufw allow 10250/tcp && sudo ufw allow 8472/udp";
        assert_eq!(repair(Firewall::Ufw(ufw.to_owned())).as_deref(), Some(expected));
        assert_eq!(
            repair(Firewall::Ufw(format!(
                "{ufw}-A ufw-user-input -s 10.0.0.0/24 -j ACCEPT\n"
            ))),
            None
        );
        assert_eq!(
            repair(Firewall::Ufw(ufw.replace("INPUT DROP", "INPUT ACCEPT"))),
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
