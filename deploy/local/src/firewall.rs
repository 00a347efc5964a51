//! A firewall of the host that refuses whatever the host would forward, as Docker sets it up: the packets of a local
//! cluster are let through, by rules that carry the cluster's name.

use trireme_host::command::run;

/// Docker leaves this chain to others, and asks it first.
const DOCKER: &str = "DOCKER-USER";

/// Lets a cluster's machines reach what the host reaches.
///
/// # Errors
/// When `iptables` refuses a rule.
pub fn open(subnet: &str, tag: &str) -> anyhow::Result<()> {
    change(&missing(&listing(), subnet, tag))
}

/// Takes back what [`open`] did.
///
/// # Errors
/// When `iptables` refuses to.
pub fn close(tag: &str) -> anyhow::Result<()> {
    change(&present(&listing(), tag))
}

/// As `iptables -S` has it. Without that program there is no such firewall.
fn listing() -> String {
    run("iptables", &["-w", "-S"]).unwrap_or_default()
}

fn change(commands: &[String]) -> anyhow::Result<()> {
    for command in commands {
        let words = ["-w"].into_iter().chain(command.split(' '));
        run("iptables", &words.collect::<Vec<_>>())?;
    }
    Ok(())
}

/// Commands for the rules that have to be made.
fn missing(listing: &str, subnet: &str, tag: &str) -> Vec<String> {
    let has = |line: &str| listing.lines().any(|found| found == line);
    if !has("-P FORWARD DROP") || !present(listing, tag).is_empty() {
        return Vec::new();
    }
    let chain = if has(&format!("-N {DOCKER}")) {
        DOCKER
    } else {
        "FORWARD"
    };
    let rule = |side: &str| format!("-I {chain} {side} {subnet} -m comment --comment {tag} -j ACCEPT");
    ["-s", "-d"].map(rule).to_vec()
}

/// Commands that delete the rules that were made.
fn present(listing: &str, tag: &str) -> Vec<String> {
    let own = format!(" --comment {tag} ");
    let lines = listing.lines().filter(|line| line.contains(&own));
    lines
        .filter_map(|line| Some(format!("-D {}", line.strip_prefix("-A ")?)))
        .collect()
}

#[cfg(test)]
mod tests {
    use super::{missing, present};

    const SUBNET: &str = "10.200.0.0/24";

    #[test]
    fn only_a_firewall_that_refuses_is_opened_and_docker_has_a_place_for_that() {
        assert!(missing("-P FORWARD ACCEPT", SUBNET, "trireme-a").is_empty());
        assert!(missing("", SUBNET, "trireme-a").is_empty());
        let rule = |chain: &str, side: &str| {
            format!("-I {chain} {side} {SUBNET} -m comment --comment trireme-a -j ACCEPT")
        };
        assert_eq!(
            missing("-P FORWARD DROP", SUBNET, "trireme-a"),
            [rule("FORWARD", "-s"), rule("FORWARD", "-d")]
        );
        let docker = "-P FORWARD DROP\n-N DOCKER-USER\n-A FORWARD -j DOCKER-USER";
        assert_eq!(
            missing(docker, SUBNET, "trireme-a"),
            [rule("DOCKER-USER", "-s"), rule("DOCKER-USER", "-d")]
        );
    }

    #[test]
    fn a_cluster_removes_its_own_rules_and_makes_none_twice() {
        let line = |tag: &str| format!("-A FORWARD -s {SUBNET} -m comment --comment {tag} -j ACCEPT");
        let listing = format!("-P FORWARD DROP\n{}\n{}", line("trireme-a"), line("trireme-ab"));
        assert!(missing(&listing, SUBNET, "trireme-a").is_empty());
        let expected = format!("-D FORWARD -s {SUBNET} -m comment --comment trireme-a -j ACCEPT");
        assert_eq!(present(&listing, "trireme-a"), [expected]);
    }
}
