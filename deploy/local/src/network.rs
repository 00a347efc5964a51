//! The network of a local cluster: one namespace for each machine, and a `lan` namespace with the bridge (the
//! "switch") that connects them and holds the API endpoint's address.
//!
//! ```text
//!   host ─ trireme<slot> ═ veth ═ host ┐
//!                                      ├─ br0 (10.200.SLOT.1: the control plane) in trireme-<profile>-lan
//!   node namespace ── eth0 ═ veth ═ nN ┘
//! ```
//!
//! - Creating and removing are idempotent: what exists is kept, and what is missing is added.
//! - The host reaches every address of the subnet; nodes reach the outside through the host, which
//!   masquerades them in a table of its own. Other machines can't open connections through the host.
//! - The resolver's sockets have a namespace too, so that faults of the control plane don't reach them.
//! - To disconnect a node by hand, bring down its port `nN` in the `lan` namespace.
//!   Bringing down the node's `eth0` would remove its routes.
//! - Nodes have the addresses 11 to 240, or to 250 without an external store, whose members have 241 to 249.
//!   Simulators take 232 to 240, and the resolver has 253. With dual-stack, the machines are also in
//!   `fd00:200:SLOT::/64`.
//! - If the host's iptables drop forwarded packets, the subnet gets the same rules as pods do.

use crate::profile::{Machine, Profile, Role};
use crate::{forwarding, machine};
use anyhow::Context as _;
use std::fmt::Write as _;
use std::net::Ipv4Addr;
use std::path::Path;
use trireme_host::command::{run, run_with_input};

/// The name of the bridge port that connects the host to the cluster's network.
pub const HOST_PORT: &str = "host";

/// A network interface.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct Device {
    /// The interface's network namespace, or `None` for the host's namespace.
    namespace: Option<String>,
    pub name: String,
}

impl Device {
    /// Returns the interface through which a machine sends its traffic. If no machine has this name, returns
    /// the bridge, which processes in the switch's namespace send through.
    pub fn for_machine(profile: &Profile, name: &str) -> Self {
        match profile.machine(name) {
            Some(machine) => Self {
                namespace: Some(profile.namespace_of(machine)),
                name: "eth0".to_owned(),
            },
            None => Self::for_switch(profile, "br0".to_owned()),
        }
    }

    pub fn for_switch(profile: &Profile, name: String) -> Self {
        Self {
            namespace: Some(profile.lan_namespace()),
            name,
        }
    }

    pub fn for_host(profile: &Profile) -> Self {
        Self {
            namespace: None,
            name: host_interface(profile),
        }
    }

    /// Returns the `ip` and `tc` arguments that select the interface's namespace.
    pub fn namespace_flag(&self) -> impl Iterator<Item = &str> {
        self.namespace.iter().flat_map(|namespace| ["-n", namespace])
    }

    /// # Errors
    /// When the interface doesn't exist.
    pub fn hardware_address(&self) -> anyhow::Result<String> {
        let args = self
            .namespace_flag()
            .chain(["-json", "link", "show", "dev", &self.name]);
        let shown: serde_json::Value = serde_json::from_str(&run("ip", &args.collect::<Vec<_>>())?)?;
        let address = shown[0]["address"].as_str();
        Ok(address
            .context("the network interface has no MAC address")?
            .to_owned())
    }
}

/// Creates the missing parts of the cluster's network.
pub fn make(profile: &Profile) -> anyhow::Result<()> {
    make_lan(profile)?;
    for machine in profile.machines() {
        connect(
            profile,
            &profile.namespace_of(machine),
            &port(machine),
            profile.address_of(machine),
        )?;
    }
    make_way_out(profile)
}

/// Removes everything that [`make`] created.
pub fn remove(profile: &Profile) -> anyhow::Result<()> {
    for machine in profile.machines() {
        remove_node(profile, machine)?;
    }
    remove_namespace(&resolver_namespace(profile))?;
    // This also removes the bridge, the switch's ports and the peer of the host's interface.
    remove_namespace(&profile.lan_namespace())?;
    remove_interface(None, &host_interface(profile))?;
    let table = table(profile);
    let removal = |family| format!("add table {family} {table}\ndelete table {family} {table}\n");
    let rules: String = families(profile).iter().map(removal).collect();
    run_with_input("nft", &["-f", "-"], rules.as_bytes())?;
    forwarding::restore()?;
    set_firewall(profile, None)
}

/// Connects the resolver's namespace to the switch, and returns the file that pins it.
pub fn make_resolver(profile: &Profile) -> anyhow::Result<String> {
    let namespace = resolver_namespace(profile);
    connect(profile, &namespace, "dns", profile.resolver_address())?;
    Ok(format!("/run/netns/{namespace}"))
}

fn resolver_namespace(profile: &Profile) -> String {
    format!("trireme-{}-dns", profile.name)
}

/// Whether the cluster's network exists. Stopping the cluster removes the network.
pub fn exists(profile: &Profile) -> bool {
    namespace_exists(&profile.lan_namespace())
}

/// Removes one node's namespace with everything in it.
pub fn remove_node(profile: &Profile, node: &Machine) -> anyhow::Result<()> {
    remove_namespace(&profile.namespace_of(node))?;
    // Delete the port explicitly: a process that is still in the namespace would keep the veth pair, and its
    // name, alive for a while.
    if namespace_exists(&profile.lan_namespace()) {
        remove_interface(Some(&profile.lan_namespace()), &port(node))?;
    }
    Ok(())
}

fn make_lan(profile: &Profile) -> anyhow::Result<()> {
    let lan = profile.lan_namespace();
    let host = host_interface(profile);
    make_namespace(&lan)?;
    if !interface_exists(Some(&lan), "br0") {
        batch(
            &lan,
            &format!(
                "link set lo up\n\
                 link add br0 type bridge forward_delay 0\n\
                 addr add {}/24 dev br0\n\
                 link set br0 up\n\
                 route add default via {}\n",
                profile.control_address(),
                profile.host_address(),
            ),
        )?;
    }
    if !interface_exists(None, &host) {
        run(
            "ip",
            &[
                "link", "add", &host, "type", "veth", "peer", "name", HOST_PORT, "netns", &lan,
            ],
        )?;
        batch(&lan, &format!("link set {HOST_PORT} master br0 up\n"))?;
        run(
            "ip",
            &[
                "addr",
                "add",
                &format!("{}/24", profile.host_address()),
                "dev",
                &host,
            ],
        )?;
        run("ip", &["link", "set", &host, "up"])?;
        if profile.dual_stack {
            let address = profile.counterpart(profile.host_address());
            run("ip", &["addr", "add", &address, "dev", &host, "nodad"])?;
        }
    }
    Ok(())
}

fn connect(profile: &Profile, namespace: &str, port: &str, address: Ipv4Addr) -> anyhow::Result<()> {
    let lan = profile.lan_namespace();
    make_namespace(namespace)?;
    if interface_exists(Some(namespace), "eth0") {
        return Ok(());
    }
    if interface_exists(Some(&lan), port) {
        // This port is left over from an earlier namespace of the node.
        batch(&lan, &format!("link delete {port}\n"))?;
    }
    batch(
        &lan,
        &format!(
            "link add {port} type veth peer name eth0 netns {namespace}\nlink set {port} master br0 up\n"
        ),
    )?;
    batch(
        namespace,
        &format!(
            "link set lo up\n\
             addr add {address}/24 dev eth0\n\
             link set eth0 up\n\
             route add default via {}\n",
            profile.host_address(),
        ),
    )?;
    if profile.dual_stack {
        let gateway = profile.counterpart(profile.host_address());
        batch(
            namespace,
            &format!(
                "addr add {} dev eth0 nodad\nroute add default via {}\n",
                profile.counterpart(address),
                gateway.trim_end_matches("/64"),
            ),
        )?;
    }
    run(
        "nsenter",
        &[
            &format!("--net=/run/netns/{namespace}"),
            "sysctl",
            "-qw",
            "net.ipv4.ip_forward=1",
            "net.ipv4.conf.all.rp_filter=0",
            "net.ipv4.conf.default.rp_filter=0",
        ],
    )?;
    Ok(())
}

/// Masquerades the nodes' traffic, so that they reach what the host reaches, such as image registries.
fn make_way_out(profile: &Profile) -> anyhow::Result<()> {
    let table = table(profile);
    let subnet = profile.subnet();
    let host = host_interface(profile);
    let mut rules = String::new();
    for family in families(profile) {
        writeln!(rules, "add table {family} {table}\nflush table {family} {table}")?;
        rules += &forwarding::admission_rules(family, &table, &host);
    }
    writeln!(
        rules,
        "add chain ip {table} post {{ type nat hook postrouting priority srcnat; }}"
    )?;
    writeln!(
        rules,
        "add rule ip {table} post ip saddr {subnet} oifname != \"{host}\" masquerade"
    )?;
    run_with_input("nft", &["-f", "-"], rules.as_bytes())?;
    forwarding::enable()?;
    set_firewall(profile, Some(&subnet))
}

/// The cluster's address families, as nftables calls them.
fn families(profile: &Profile) -> &'static [&'static str] {
    if profile.dual_stack {
        &["ip", "ip6"]
    } else {
        &["ip"]
    }
}

/// Opens the host's iptables for `subnet`, or closes it again. If the rules can't be listed, it has none.
fn set_firewall(profile: &Profile, subnet: Option<&str>) -> anyhow::Result<()> {
    let listing = run("iptables", &["-w", "-S"]).unwrap_or_default();
    let subnet = subnet.map(str::parse).transpose()?;
    if let Some(changes) = nodeagent_server::local_firewall_changes(&listing, &table(profile), subnet) {
        run_with_input(
            "iptables-restore",
            &["--wait", "5", "--noflush"],
            changes.as_bytes(),
        )?;
    }
    Ok(())
}

fn make_namespace(name: &str) -> anyhow::Result<()> {
    if !namespace_exists(name) {
        // If `/run` isn't a tmpfs, an empty namespace file may be left from before a reboot.
        let _absent = std::fs::remove_file(Path::new("/run/netns").join(name));
        run("ip", &["netns", "add", name])?;
    }
    Ok(())
}

fn remove_namespace(name: &str) -> anyhow::Result<()> {
    if namespace_exists(name) {
        run("ip", &["netns", "delete", name])?;
    }
    Ok(())
}

pub fn namespace_exists(name: &str) -> bool {
    machine::is_namespace(&Path::new("/run/netns").join(name))
}

pub fn interface_exists(namespace: Option<&str>, interface: &str) -> bool {
    link(namespace, &["show", "dev", interface]).is_ok()
}

/// Removes an interface if it still exists. The kernel may remove it concurrently, some time after its peer's
/// namespace was deleted.
fn remove_interface(namespace: Option<&str>, interface: &str) -> anyhow::Result<()> {
    if interface_exists(namespace, interface)
        && let Err(error) = link(namespace, &["delete", interface])
        && interface_exists(namespace, interface)
    {
        return Err(error);
    }
    Ok(())
}

fn link(namespace: Option<&str>, words: &[&str]) -> anyhow::Result<()> {
    let mut args = Vec::new();
    if let Some(namespace) = namespace {
        args.extend(["-n", namespace]);
    }
    args.push("link");
    args.extend(words);
    run("ip", &args).map(drop)
}

fn batch(namespace: &str, lines: &str) -> anyhow::Result<()> {
    run_with_input("ip", &["-n", namespace, "-batch", "-"], lines.as_bytes()).map(drop)
}

/// Returns the name of the host's veth interface. The kernel limits such names to 15 bytes.
fn host_interface(profile: &Profile) -> String {
    format!("{}{}", forwarding::INTERFACE_PREFIX, profile.slot)
}

/// Returns the name of a machine's port on the switch.
pub fn port(machine: &Machine) -> String {
    let kind = match machine.role {
        Role::Node => 'n',
        Role::Server => 's',
        Role::Store => 'd',
        Role::Simulator => 'z',
    };
    format!("{kind}{}", machine.number)
}

fn table(profile: &Profile) -> String {
    format!("trireme_{}", profile.slot)
}
