//! Lets the host forward the connections that local clusters open, and nothing else that it didn't forward before.
//!
//! The kernel has one switch for all of IPv4. If it was off, a guard goes on refusing the connections that arrive on
//! other interfaces, so the host doesn't become a router for its LAN, or for a later dock or VPN. Only later bridges and
//! veth pairs are exempt. They belong to container engines and hypervisors, which would have turned the switch on
//! themselves. For their sake, the switch and the guard outlast the last cluster if there are any.
//!
//! The guard's table is the only record. It ends with a reboot, as the switch does.

use anyhow::Context as _;
use std::collections::BTreeMap;
use std::fs::File;
use trireme_host::command::{run, run_with_input};

/// How the names of the clusters' interfaces on the host begin.
pub const INTERFACE_PREFIX: &str = "trireme";
const SWITCH: &str = "net.ipv4.ip_forward";
const GUEST_INTERFACE_KINDS: [&str; 2] = ["bridge", "veth"];
const GUARD: &str = "trireme_forwarding";

/// Returns the nftables rules of `table` that keep other machines from the cluster behind `interface`.
/// Ports that the host's administrator forwards stay open.
pub fn admission_rules(family: &str, table: &str, interface: &str) -> String {
    format!(
        "add chain {family} {table} admission {{ type filter hook forward priority filter; }}\n\
         add rule {family} {table} admission ct state established,related accept\n\
         add rule {family} {table} admission ct status dnat accept\n\
         add rule {family} {table} admission oifname \"{interface}\" iifname != \"{INTERFACE_PREFIX}*\" drop\n"
    )
}

/// Turns forwarding on. The cluster's interface must exist, so that another cluster's removal leaves it on.
pub fn enable() -> anyhow::Result<()> {
    let _turn = take_turn()?;
    if run("sysctl", &["-n", SWITCH])?.trim() != "0" {
        return Ok(());
    }
    let names: Vec<String> = interfaces()?
        .into_keys()
        .filter(|name| !is_ours(name) && !name.contains('"'))
        .map(|name| format!("\"{name}\""))
        .collect();
    let rules = format!(
        "add table ip {GUARD}\ndelete table ip {GUARD}\ntable ip {GUARD} {{\n\
         set closed {{ type ifname; elements = {{ {} }}; }}\n\
         chain guard {{\ntype filter hook forward priority filter;\n\
         ct state established,related accept\nct status dnat accept\niifname @closed drop\n{}drop\n}}\n}}\n",
        names.join(", "),
        GUEST_INTERFACE_KINDS
            .map(|kind| format!("meta iifkind \"{kind}\" accept\n"))
            .concat()
    );
    run_with_input("nft", &["-f", "-"], rules.as_bytes())?;
    run("sysctl", &["-qw", &format!("{SWITCH}=1")]).map(drop)
}

/// Turns forwarding off again, if [`enable`] has turned it on and no bridge or veth pair has been added since.
pub fn restore() -> anyhow::Result<()> {
    let _turn = take_turn()?;
    if !run("nft", &["list", "tables", "ip"])?.contains(GUARD) {
        return Ok(());
    }
    let closed = run("nft", &["list", "set", "ip", GUARD, "closed"])?;
    if interfaces()?.iter().all(|(name, kind)| {
        !GUEST_INTERFACE_KINDS.contains(&kind.as_str()) || closed.contains(&format!("\"{name}\""))
    }) {
        run("sysctl", &["-qw", &format!("{SWITCH}=0")])?;
        run("nft", &["delete", "table", "ip", GUARD])?;
    }
    Ok(())
}

/// Keeps the commands of other clusters from the switch until the result is dropped.
fn take_turn() -> anyhow::Result<File> {
    let lock = || {
        let directory = File::open("/run")?;
        directory.lock().map(|()| directory)
    };
    lock().context("failed to lock /run")
}

/// Returns the kind of each interface by its name. That of hardware is empty.
fn interfaces() -> anyhow::Result<BTreeMap<String, String>> {
    let links: Vec<serde_json::Value> =
        serde_json::from_str(&run("ip", &["-json", "-details", "link", "show"])?)?;
    Ok(links
        .iter()
        .filter_map(|link| {
            let kind = link["linkinfo"]["info_kind"].as_str().unwrap_or_default();
            Some((link["ifname"].as_str()?.to_owned(), kind.to_owned()))
        })
        .collect())
}

fn is_ours(interface: &str) -> bool {
    interface.starts_with(INTERFACE_PREFIX)
}
