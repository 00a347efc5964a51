//! The nftables rules of the cluster's bridge (the "switch").
//! They drop frames, or redirect them to the forwarder process, which delays them.

use crate::cluster::forwarder;
use crate::cluster::{CONTROL_PLANE, Cluster};
use crate::network::{self, Device};
use crate::profile::Profile;
use anyhow::Context as _;
use chaos_runner::forwarder::PORT as DELAYED;
use chaos_runner::links::{HOST, Link, Links};
use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write as _;
use std::time::Duration;
use trireme_host::command::run_with_input;

/// The name of our nftables tables in the `bridge` and `netdev` families.
const TABLE: &str = "trireme_faults";

/// The MAC address of each link endpoint whose frames are delayed by the forwarder process.
type Addresses<'a> = BTreeMap<&'a str, String>;

/// Replaces all rules in one transaction.
pub async fn apply(cluster: &Cluster, links: &Links) -> anyhow::Result<()> {
    let profile = &cluster.profile;
    let delays = delays(links, profile);
    let ends: BTreeSet<&str> = delays.keys().flat_map(|(from, to)| [*from, *to]).collect();
    let mut addresses = Addresses::new();
    for end in ends {
        let device = match end {
            HOST => Device::for_host(profile),
            machine => Device::for_machine(profile, machine),
        };
        addresses.insert(end, device.hardware_address()?);
    }
    let mut rules = drop_rules(profile, links, &addresses)?;
    if !delays.is_empty() || forwarder::file(profile).exists() {
        let by_address = delays
            .iter()
            .map(|((from, to), delay)| (addresses[from].clone(), addresses[to].clone(), *delay));
        forwarder::configure(cluster, &by_address.collect()).await?;
        rules += &delay_rules(profile, delays.keys().copied(), &addresses)?;
    }
    let entrance = format!("--net=/run/netns/{}", profile.lan_namespace());
    run_with_input("nsenter", &[&entrance, "nft", "-f", "-"], rules.as_bytes()).map(drop)
}

fn new_table(family: &str) -> String {
    ["add", "delete", "add"]
        .map(|verb| format!("{verb} table {family} {TABLE}\n"))
        .concat()
}

fn drop_rules(profile: &Profile, links: &Links, addresses: &Addresses<'_>) -> anyhow::Result<String> {
    let mut rules = new_table("bridge");
    let cut = links.cut.iter().map(|link| (link, String::new()));
    let lossy = links
        .lossy
        .iter()
        .map(|(link, percent)| (link, format!(" numgen random mod 100 < {percent}")));
    let faulty: Vec<(&Link, String)> = cut.chain(lossy).collect();
    for hook in ["forward", "input", "output"]
        .iter()
        .filter(|_| !faulty.is_empty())
    {
        writeln!(
            rules,
            "add chain bridge {TABLE} {hook} {{ type filter hook {hook} priority 0; }}"
        )?;
    }
    for (link, chance) in faulty {
        for rule in matches(profile, link, addresses)? {
            writeln!(rules, "add rule bridge {TABLE} {rule}{chance} drop")?;
        }
    }
    Ok(rules)
}

/// Returns the nftables rules, without a verdict, that match the link's traffic. Traffic from and to the
/// switch's own namespace passes the `output` and `input` hooks instead of `forward`. A delayed frame arrives
/// from the forwarder's port instead of its sender's.
fn matches(profile: &Profile, link: &Link, addresses: &Addresses<'_>) -> anyhow::Result<Vec<String>> {
    let mut rules = Vec::new();
    let mut senders = Vec::new();
    match link.from.as_deref() {
        None => senders.push(String::new()),
        Some(CONTROL_PLANE) => {}
        Some(machine) => senders.push(format!(" iifname \"{}\"", port(profile, machine)?)),
    }
    let delayed = link.from.as_deref().and_then(|from| addresses.get(from));
    senders.extend(delayed.map(|address| format!(" iifname \"{DELAYED}\" ether saddr {address}")));
    let receiver = match link.to.as_deref() {
        None => Some(String::new()),
        Some(CONTROL_PLANE) => None,
        Some(machine) => Some(format!(" oifname \"{}\"", port(profile, machine)?)),
    };
    let includes_switch = |end: &Option<String>| end.as_deref().is_none_or(|end| end == CONTROL_PLANE);
    for sender in senders {
        rules.extend(
            receiver
                .as_ref()
                .map(|receiver| format!("forward{sender}{receiver}")),
        );
        rules.extend(includes_switch(&link.to).then(|| format!("input{sender}")));
    }
    if includes_switch(&link.from) {
        rules.extend(receiver.map(|receiver| format!("output{receiver}")));
    }
    Ok(rules)
}

/// Returns the rules that redirect frames to the forwarder before the bridge sees them.
fn delay_rules<'a>(
    profile: &Profile,
    pairs: impl Iterator<Item = (&'a str, &'a str)>,
    addresses: &Addresses<'_>,
) -> anyhow::Result<String> {
    let mut receivers: BTreeMap<&str, Vec<&str>> = BTreeMap::new();
    for (from, to) in pairs {
        receivers.entry(from).or_default().push(&addresses[to]);
    }
    let mut rules = new_table("netdev");
    for (sender, receivers) in receivers {
        let (hook, device) = match sender {
            CONTROL_PLANE => ("egress", "br0".to_owned()),
            machine => ("ingress", port(profile, machine)?),
        };
        let chain = format!("netdev {TABLE} from_{device}");
        let receivers = receivers.join(", ");
        writeln!(
            rules,
            "add chain {chain} {{ type filter hook {hook} device \"{device}\" priority 0; }}"
        )?;
        writeln!(
            rules,
            "add rule {chain} ether daddr {{ {receivers} }} fwd to \"{DELAYED}\""
        )?;
    }
    Ok(rules)
}

pub fn port(profile: &Profile, name: &str) -> anyhow::Result<String> {
    if name == HOST {
        return Ok(network::HOST_PORT.to_owned());
    }
    let machine = profile
        .machine(name)
        .with_context(|| format!("the machine {name} no longer exists"))?;
    Ok(network::port(machine))
}

/// Returns the delay of each sender and receiver pair that has one.
/// Delays from regions and from faults add up.
fn delays<'a>(links: &'a Links, profile: &'a Profile) -> BTreeMap<(&'a str, &'a str), Duration> {
    let mut delays = BTreeMap::new();
    let mut add = |from: &'a str, to: &'a str, delay: Duration| {
        if from != to && !delay.is_zero() {
            *delays.entry((from, to)).or_default() += delay;
        }
    };
    if let Some(regions) = &profile.regions {
        for from in profile.machines() {
            for to in profile.machines() {
                add(&from.name, &to.name, regions.delay(from, to));
            }
        }
    }
    let all: Vec<&str> = profile
        .machines()
        .map(|machine| &*machine.name)
        .chain([HOST, CONTROL_PLANE])
        .collect();
    let ends = |end: &'a Option<String>| end.as_deref().map_or_else(|| all.clone(), |one| vec![one]);
    for (link, delay) in &links.slow {
        for from in ends(&link.from) {
            for to in ends(&link.to) {
                add(
                    from,
                    to,
                    Duration::from_millis(delay.milliseconds.unwrap_or(0).into()),
                );
            }
        }
    }
    delays
}

#[cfg(test)]
mod tests {
    use super::{Addresses, Link, Links, delays, matches};
    use crate::profile::{Profile, Role};
    use chaos_runner::links::Delay;

    /// Returns a profile with three nodes; the first and the third are in the same region.
    fn profile() -> Profile {
        let text = r#"{"version": 3, "name": "blue", "slot": 0, "nodes": [],
                       "regions": {"names": ["eu", "us"], "round_trip_ms": 80}}"#;
        let mut profile: Profile = serde_json::from_str(text).expect("a profile");
        profile.grow(Role::Node, 3).expect("room");
        profile
    }

    fn link(from: &str, to: &str) -> Link {
        let [from, to] = [from, to].map(|name| (name != "*").then(|| name.to_owned()));
        Link { from, to }
    }

    #[test]
    fn a_fault_adds_to_the_delay_between_regions_which_stays() {
        let profile = profile();
        let mut links = Links::default();
        let delays = |links: &Links| {
            let delays = delays(links, &profile);
            ["blue-2", "blue-3", "host"].map(|to| delays.get(&("blue-1", to)).map(|delay| delay.as_millis()))
        };
        links.slow(
            link("blue-1", "*"),
            Delay {
                rate: None,
                milliseconds: Some(100),
            },
        );
        assert_eq!(delays(&links), [Some(140), Some(100), Some(100)]);
        links.heal(&["blue-1".to_owned()]);
        assert_eq!(delays(&links), [Some(40), None, None]);
    }

    #[test]
    fn a_link_is_cut_in_every_hook_that_it_passes() {
        let addresses = Addresses::from([("blue-3", "MAC".to_owned())]);
        for (from, to, rules) in [
            ("blue-1", "blue-2", "forward iifname n1 oifname n2"),
            ("blue-1", "*", "forward iifname n1, input iifname n1"),
            ("*", "blue-1", "forward oifname n1, output oifname n1"),
            ("blue-1", "control-plane", "input iifname n1"),
            ("control-plane", "blue-1", "output oifname n1"),
            ("control-plane", "*", "output"),
            ("*", "control-plane", "input"),
            ("host", "blue-1", "forward iifname host oifname n1"),
            (
                "blue-3",
                "control-plane",
                "input iifname n3, input iifname delay ether saddr MAC",
            ),
        ] {
            let found = matches(&profile(), &link(from, to), &addresses).expect("known");
            assert_eq!(found.join(", ").replace('"', ""), rules);
        }
    }
}
