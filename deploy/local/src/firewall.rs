//! Lets a local cluster's packets through a host firewall that drops forwarded traffic by default, as Docker
//! configures it. Each rule has a comment that identifies its cluster.

use trireme_host::command::run;

/// The chain that Docker reserves for users' rules, and evaluates before its own.
const DOCKER: &str = "DOCKER-USER";

/// Allows forwarding from and to the cluster's subnet.
pub fn open(subnet: &str, tag: &str) -> anyhow::Result<()> {
    change(&missing(&listing(), subnet, tag))
}

/// Removes the rules that [`open`] added.
pub fn close(tag: &str) -> anyhow::Result<()> {
    change(&present(&listing(), tag))
}

/// Returns the output of `iptables -S`. If the command fails, the host is assumed to have no
/// iptables firewall.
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

/// Returns the `iptables` arguments that add the missing rules.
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

/// Returns the `iptables` arguments that delete the existing rules with this tag.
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
