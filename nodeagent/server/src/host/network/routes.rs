//! Routes to the pods of other nodes, in the kernel.
//!
//! - Nodes on a common link are gateways to their pods. Others are reached through a VXLAN device whose hardware
//!   addresses are derived from the nodes' addresses, so that they needn't be learned or announced.
//! - A packet to a pod that no route leads to is refused here; it never leaves by the default route.
//! - One route that the kernel refuses doesn't stop the others.

use ipnet::{Ipv4Net, Ipv6Net};
use nodeagent_core::{OVERLAY_ID, OVERLAY_PORT, POD_BRIDGE, PodRoutes, RouteOrigin};
use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write as _;
use std::io;
use std::net::{Ipv4Addr, Ipv6Addr};
use std::process::Stdio;
use tokio::io::AsyncWriteExt as _;
use tokio::process::Command;

/// Marks our routes in the kernel's table, so that we remove no one else's. Unassigned by the kernel and
/// by routing daemons.
const ROUTE_PROTOCOL: &str = "177";
/// The overlay's device.
const OVERLAY: &str = "trireme-pods";
/// The room in an Ethernet frame without VXLAN's own headers. Pods learn it by ICMP.
const OVERLAY_MTU: u32 = 1450;
/// Interfaces whose subnets hold no nodes.
const NO_LINKS: [&str; 3] = ["lo", POD_BRIDGE, OVERLAY];

/// The machine's addresses with their subnets, without those of its pods.
pub(crate) async fn links() -> io::Result<Vec<Ipv4Net>> {
    let text = run("ip", &["-4", "-o", "addr", "show"], None).await?;
    Ok(parse_links(&text.output))
}

/// `2: eth0    inet 10.0.0.1/24 brd 10.0.0.255 scope global eth0\       valid_lft …`
fn parse_links(text: &str) -> Vec<Ipv4Net> {
    text.lines()
        .filter_map(|line| {
            let mut words = line.split_whitespace().skip(1);
            let device = words.next()?;
            let address = words.skip_while(|word| *word != "inet").nth(1)?;
            if NO_LINKS.contains(&device) {
                return None;
            }
            address.parse().ok()
        })
        .collect()
}

/// Sets the kernel's routes according to the plan. Returns the nodes whose routes were refused, with the kernel's
/// message.
///
/// # Errors
/// When `ip` can't be run, or may not change routes at all.
pub(crate) async fn apply(
    origin: &RouteOrigin,
    routes: &PodRoutes,
    all_pods: Option<Ipv4Net>,
) -> io::Result<BTreeMap<String, String>> {
    let present = run("ip", &["-4", "route", "show", "proto", ROUTE_PROTOCOL], None).await?;
    let present: BTreeSet<Shown> = present.output.lines().filter_map(parse_route).collect();
    let mut failed = BTreeMap::new();
    let mut overlay_works = true;
    if routes.uses_overlay()
        && let Err(error) = make_overlay(origin, routes).await
    {
        overlay_works = false;
        for route in routes.others.values().filter(|route| route.uses_overlay()) {
            failed.insert(route.node.clone(), format!("no overlay network: {error}"));
        }
    }
    if overlay_works && let Err(error) = set_v6(routes).await {
        for route in routes.others.values().filter(|route| route.range_v6.is_some()) {
            failed.insert(route.node.clone(), format!("IPv6: {error}"));
        }
    }
    let mut wanted: BTreeMap<Shown, Option<&str>> = BTreeMap::new();
    for (range, route) in routes.others.iter().filter(|(_, r)| overlay_works || !r.overlay) {
        let shown = Shown {
            range: *range,
            gateway: Some(route.node_address),
            overlay: route.overlay,
        };
        wanted.insert(shown, Some(&route.node));
    }
    if let Some(range) = all_pods {
        let refusal = Shown {
            range: range.trunc(),
            gateway: None,
            overlay: false,
        };
        wanted.insert(refusal, None);
    }
    let (mut batch, mut nodes) = (String::new(), Vec::new());
    let ranges: BTreeSet<Ipv4Net> = wanted.keys().map(|shown| shown.range).collect();
    for old in present.iter().filter(|old| !ranges.contains(&old.range)) {
        let _ = writeln!(batch, "route del {}", old.words());
        nodes.push(None);
    }
    for (route, node) in wanted.iter().filter(|(route, _)| !present.contains(route)) {
        let _ = writeln!(batch, "route replace {}", route.words());
        nodes.push(*node);
    }
    if batch.is_empty() {
        return Ok(failed);
    }
    let outcome = run("ip", &["-force", "-batch", "-"], Some(&batch)).await?;
    for (line, text) in outcome.refusals() {
        match nodes.get(line.saturating_sub(1)).copied().flatten() {
            Some(node) => {
                failed.insert(node.to_owned(), text);
            }
            // The refusal of unknown pods fails only where nothing may be changed.
            None if text.contains("not permitted") => return Err(io::Error::other(text)),
            None => tracing::debug!(text, "a route stays as it was"),
        }
    }
    Ok(failed)
}

/// Stops refusing packets to pods that no route leads to.
pub(crate) async fn allow_unknown(all_pods: Ipv4Net) {
    let refusal = Shown {
        range: all_pods.trunc(),
        gateway: None,
        overlay: false,
    };
    let batch = format!("route del {}\n", refusal.words());
    // Gone already is as good.
    let _ = run("ip", &["-force", "-batch", "-"], Some(&batch)).await;
}

/// The device, this node's address on it, and the hardware address and machine of every node behind it.
async fn make_overlay(origin: &RouteOrigin, routes: &PodRoutes) -> io::Result<()> {
    let own = hardware_address(origin.address);
    if run("ip", &["link", "show", "dev", OVERLAY], None)
        .await?
        .refused()
    {
        let device = format!(
            "link add {OVERLAY} address {own} mtu {OVERLAY_MTU} type vxlan id {OVERLAY_ID} dstport {OVERLAY_PORT} local {} nolearning\n\
             link set {OVERLAY} up\n",
            origin.address
        );
        run("ip", &["-batch", "-"], Some(&device)).await?.checked()?;
    }
    let mut batch = String::new();
    if let Some(range) = routes.own {
        // Packets from the node itself to pods have this source address, so that replies return through the overlay.
        let _ = writeln!(batch, "addr replace {}/32 dev {OVERLAY}", range.network());
    }
    if let Some(range) = routes.own_v6 {
        let _ = writeln!(batch, "addr replace {}/128 dev {OVERLAY} nodad", range.network());
    }
    let mut machines = String::new();
    for route in routes.others.values().filter(|route| route.uses_overlay()) {
        let (address, hardware) = (route.node_address, hardware_address(route.node_address));
        let _ = writeln!(
            batch,
            "neigh replace {address} lladdr {hardware} dev {OVERLAY} nud permanent"
        );
        if route.range_v6.is_some() {
            let gateway = gateway_v6(address);
            let _ = writeln!(
                batch,
                "neigh replace {gateway} lladdr {hardware} dev {OVERLAY} nud permanent"
            );
        }
        let _ = writeln!(machines, "fdb replace {hardware} dev {OVERLAY} dst {address}");
    }
    run("ip", &["-batch", "-"], Some(&batch)).await?.checked()?;
    run("bridge", &["-batch", "-"], Some(&machines)).await?.checked()
}

/// Makes the routes to other nodes' IPv6 ranges, and removes those that lead nowhere any more.
async fn set_v6(routes: &PodRoutes) -> io::Result<()> {
    let words = ["-6", "route", "show", "proto", ROUTE_PROTOCOL];
    let present = run("ip", &words, None).await?;
    let present = present.output.lines().filter_map(|line| {
        let range = line.split_whitespace().next()?;
        range.parse::<Ipv6Net>().ok()
    });
    let present: BTreeSet<Ipv6Net> = present.collect();
    let wanted = routes
        .others
        .values()
        .filter_map(|route| Some((route.range_v6?, gateway_v6(route.node_address))));
    let wanted: BTreeMap<Ipv6Net, Ipv6Addr> = wanted.collect();
    let mut batch = String::new();
    for gone in present.iter().filter(|range| !wanted.contains_key(range)) {
        let _ = writeln!(batch, "route del {gone} proto {ROUTE_PROTOCOL}");
    }
    for (range, gateway) in wanted {
        let _ = writeln!(
            batch,
            "route replace {range} via {gateway} dev {OVERLAY} proto {ROUTE_PROTOCOL}"
        );
    }
    if batch.is_empty() {
        return Ok(());
    }
    run("ip", &["-batch", "-"], Some(&batch)).await?.checked()
}

/// A node's link-local address in the overlay. No interface needs it, because packets are sent to the hardware address.
fn gateway_v6(address: Ipv4Addr) -> Ipv6Addr {
    let [high, low] = [0, 2].map(|at| {
        let octets = address.octets();
        u16::from_be_bytes([octets[at], octets[at + 1]])
    });
    Ipv6Addr::new(0xfe80, 0, 0, 0, 0, 0, high, low)
}

/// Locally administered, and one for each IPv4 address.
fn hardware_address(address: Ipv4Addr) -> String {
    let [a, b, c, d] = address.octets();
    format!("02:74:{a:02x}:{b:02x}:{c:02x}:{d:02x}")
}

/// A route as the kernel shows it. Without a gateway it refuses.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
struct Shown {
    range: Ipv4Net,
    gateway: Option<Ipv4Addr>,
    overlay: bool,
}

impl Shown {
    fn words(&self) -> String {
        let range = self.range;
        match self.gateway {
            Some(gateway) if self.overlay => {
                format!("{range} via {gateway} dev {OVERLAY} onlink proto {ROUTE_PROTOCOL}")
            }
            Some(gateway) => format!("{range} via {gateway} proto {ROUTE_PROTOCOL}"),
            None => format!("unreachable {range} proto {ROUTE_PROTOCOL}"),
        }
    }
}

fn parse_route(line: &str) -> Option<Shown> {
    let words: Vec<&str> = line.split_whitespace().collect();
    let after = |word: &str| {
        let at = words.iter().position(|w| *w == word)?;
        words.get(at + 1).copied()
    };
    let range = match words.as_slice() {
        ["unreachable", range, ..] | [range, ..] => *range,
        [] => return None,
    };
    // A single address is shown without its length.
    let range = range
        .parse()
        .ok()
        .or_else(|| Some(Ipv4Net::from(range.parse::<Ipv4Addr>().ok()?)))?;
    Some(Shown {
        range,
        gateway: after("via").and_then(|gateway| gateway.parse().ok()),
        overlay: after("dev") == Some(OVERLAY),
    })
}

/// The output of a tool.
struct Outcome {
    command: String,
    success: bool,
    output: String,
    errors: String,
}

impl Outcome {
    fn refused(&self) -> bool {
        !self.success
    }

    fn checked(self) -> io::Result<()> {
        if self.success {
            return Ok(());
        }
        let text = self.errors.lines().next().unwrap_or_default();
        Err(io::Error::other(format!("{}: {text}", self.command)))
    }

    /// Lines of a batch that failed, from 1, with the reason that stands before each.
    fn refusals(&self) -> Vec<(usize, String)> {
        let (mut found, mut reason) = (Vec::new(), String::new());
        for line in self.errors.lines() {
            match line.strip_prefix("Command failed -:") {
                Some(number) => {
                    let text = std::mem::take(&mut reason);
                    found.push((number.trim().parse().unwrap_or(0), text));
                }
                None => line.clone_into(&mut reason),
            }
        }
        found
    }
}

async fn run(program: &str, words: &[&str], input: Option<&str>) -> io::Result<Outcome> {
    let mut child = Command::new(program)
        .args(words)
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .kill_on_drop(true)
        .spawn()
        .map_err(|error| io::Error::new(error.kind(), format!("{program} can't be started: {error}")))?;
    let stdin = child.stdin.take();
    let write = async {
        if let (Some(mut stdin), Some(input)) = (stdin, input) {
            // The program may end early. Its own error message is more useful.
            let _ = stdin.write_all(input.as_bytes()).await;
        }
    };
    let (output, ()) = tokio::join!(child.wait_with_output(), write);
    let output = output?;
    Ok(Outcome {
        command: format!("{program} {}", words.join(" ")),
        success: output.status.success(),
        output: String::from_utf8_lossy(&output.stdout).into_owned(),
        errors: String::from_utf8_lossy(&output.stderr).into_owned(),
    })
}

#[cfg(test)]
mod tests {
    use super::{Outcome, parse_links, parse_route};

    #[test]
    fn routes_are_read_as_they_were_written() {
        let direct = parse_route("10.244.2.0/24 via 10.0.0.2 dev eth0 ").expect("a route");
        assert_eq!(direct.words(), "10.244.2.0/24 via 10.0.0.2 proto 177");
        let overlay = parse_route("10.244.3.0/24 via 10.9.0.3 dev trireme-pods onlink").expect("a route");
        assert_eq!(
            overlay.words(),
            "10.244.3.0/24 via 10.9.0.3 dev trireme-pods onlink proto 177"
        );
        let refusal = parse_route("unreachable 10.244.0.0/16 ").expect("a route");
        assert_eq!(refusal.words(), "unreachable 10.244.0.0/16 proto 177");
    }

    #[test]
    fn subnets_of_pods_hold_no_nodes() {
        let shown = "1: lo    inet 127.0.0.1/8 scope host lo\\  valid_lft forever\n\
            2: eth0    inet 10.0.0.1/24 brd 10.0.0.255 scope global eth0\\  valid_lft forever\n\
            3: cni0    inet 10.244.1.1/24 scope global cni0\\  valid_lft forever\n";
        assert_eq!(parse_links(shown), ["10.0.0.1/24".parse().expect("a subnet")]);
    }

    #[test]
    fn each_refusal_has_its_reason() {
        let outcome = Outcome {
            command: String::new(),
            success: false,
            output: String::new(),
            errors: "Error: Nexthop has invalid gateway.\nCommand failed -:2\nRTNETLINK answers: File exists\nCommand failed -:5\n".to_owned(),
        };
        let expected = [
            (2, "Error: Nexthop has invalid gateway.".to_owned()),
            (5, "RTNETLINK answers: File exists".to_owned()),
        ];
        assert_eq!(outcome.refusals(), expected);
    }
}
