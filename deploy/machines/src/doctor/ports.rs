//! Checks the ports of the server and the agent. If a port is in use, the process that needs it would keep
//! restarting until the command times out.

use super::Subject;
use super::finding::{Check, Finding};
use crate::processes;
use nodeagent_server::{DNS_LISTEN_PORT, OVERLAY_PORT, PROXY_HEALTH_PORT, PROXY_STATUS_PORT, WIREGUARD_PORT};
use std::io::ErrorKind;
use std::net::{Ipv4Addr, SocketAddr, TcpListener, UdpSocket};
use trireme_config::configuration::AGENT_PORT;
use trireme_config::flags::Cni;
use trireme_config::machine::Part;
use trireme_config::members::{CLIENT_PORT, PEER_PORT};

pub const PORTS: Check = Check("ports");
const SERVICES: Check = Check("services");
/// Stands in for the DNS address, which a new machine lacks. Only a socket on all addresses conflicts with either.
const LIKE_DNS_ADDRESS: Ipv4Addr = Ipv4Addr::new(127, 0, 0, 253);

/// A component's name, the process that runs it (server or agent), and its listen address.
type Listener = (&'static str, Part, SocketAddr);

/// A port that other machines of the cluster connect to, with its protocol.
pub type Port = (u16, &'static str);

impl Subject {
    fn listeners(&self) -> Vec<Listener> {
        let mut listeners: Vec<_> = self
            .listen
            .iter()
            .map(|at| ("API server", Part::Server, *at))
            .collect();
        let Some(address) = self.address else {
            return listeners;
        };
        if self.member.is_some() {
            listeners
                .extend([CLIENT_PORT, PEER_PORT].map(|port| ("store", Part::Server, (address, port).into())));
        }
        if self.node.is_some() {
            listeners.push(("node agent", Part::Agent, (address, AGENT_PORT).into()));
        }
        listeners
    }

    /// Returns the ports that the machine's firewall has to open.
    pub(super) fn open_ports(&self) -> Vec<Port> {
        let mut ports: Vec<Port> = self
            .listeners()
            .iter()
            .map(|(.., at)| (at.port(), "tcp"))
            .collect();
        let has_pod_routes = self.node.is_some() || !self.listen.is_empty();
        match self
            .network
            .as_ref()
            .map(|network| network.cni)
            .unwrap_or_default()
        {
            Cni::Bridge if has_pod_routes => ports.push((OVERLAY_PORT, "udp")),
            Cni::Wireguard if has_pod_routes => ports.push((WIREGUARD_PORT, "udp")),
            _ => {}
        }
        ports
    }
}

pub fn examine(subject: &Subject) -> Vec<Finding> {
    let mut listeners = subject.listeners();
    let mut findings = Vec::new();
    if let Some(pki) = &subject.pki {
        for part in [Part::Server, Part::Agent] {
            if !listeners.iter().any(|(_, owner, _)| *owner == part) {
                continue;
            }
            let runs = processes::for_part(pki, part).is_some();
            findings.push(service(part, runs));
            listeners.retain(|(_, owner, _)| !(runs && *owner == part));
        }
    }
    if !listeners.is_empty() {
        findings.push(free(&listeners));
    }
    let has_stopped_agent = listeners.iter().any(|(_, owner, _)| *owner == Part::Agent);
    findings.extend(check_optional_parts(subject, has_stopped_agent, is_busy));
    findings
}

/// These only warn, because the part may be turned off, and the owner may be its replacement.
fn check_optional_parts(
    subject: &Subject,
    has_stopped_agent: bool,
    is_busy: impl Fn(SocketAddr, &str) -> bool,
) -> Vec<Finding> {
    let mut wanted = Vec::new();
    if subject.node.is_some() {
        wanted.extend(["udp", "tcp"].map(|kind| ("cluster DNS", LIKE_DNS_ADDRESS, (DNS_LISTEN_PORT, kind))));
    }
    if has_stopped_agent {
        wanted.push((
            "the service proxy",
            Ipv4Addr::UNSPECIFIED,
            (PROXY_HEALTH_PORT, "tcp"),
        ));
        wanted.push((
            "the service proxy",
            Ipv4Addr::LOCALHOST,
            (PROXY_STATUS_PORT, "tcp"),
        ));
    }
    // The devices of a machine that is set up keep their ports.
    if subject.pki.is_none() {
        let tunnels = subject
            .open_ports()
            .into_iter()
            .filter(|(_, kind)| *kind == "udp");
        wanted.extend(tunnels.map(|port| ("the pod network", Ipv4Addr::UNSPECIFIED, port)));
    }
    wanted.retain(|(_, address, (port, kind))| is_busy((*address, *port).into(), kind));
    wanted
        .into_iter()
        .map(|(what, _, (port, kind))| {
            let message = format!("another program has the port {port}/{kind}, which {what} needs");
            PORTS.warning(message, "stop it; `ss -lntup` shows which one")
        })
        .collect()
}

fn is_busy(at: SocketAddr, protocol: &str) -> bool {
    let error = match protocol {
        "udp" => UdpSocket::bind(at).err(),
        _ => TcpListener::bind(at).err(),
    };
    error.is_some_and(|error| error.kind() == ErrorKind::AddrInUse)
}

fn service(part: Part, runs: bool) -> Finding {
    let role = part.role();
    let unit = part.unit();
    if runs {
        return SERVICES.ok(format!("the {role} runs"));
    }
    SERVICES.error(
        format!("the {role} doesn't run"),
        format!("`journalctl -u {unit}` shows why; `systemctl restart {unit}` starts it"),
    )
}

fn free(listeners: &[Listener]) -> Finding {
    let named = |(what, _, at): &Listener| format!("{} ({what})", at.port());
    let busy: Vec<String> = listeners
        .iter()
        .filter(|(.., at)| is_busy(*at, "tcp"))
        .map(named)
        .collect();
    if busy.is_empty() {
        return PORTS.ok(format!(
            "free: {}",
            listeners.iter().map(named).collect::<Vec<_>>().join(", ")
        ));
    }
    PORTS.error(
        format!(
            "other programs on this machine listen on these ports: {}",
            busy.join(", ")
        ),
        "stop them; `ss -lntp` shows which ones. Is another Kubernetes or etcd running here? \
         To give a Trireme node another role, run `trireme leave` first.",
    )
}

#[cfg(test)]
mod tests {
    use super::super::Node;
    use super::super::finding::Verdict;
    use super::{LIKE_DNS_ADDRESS, Part, Subject, check_optional_parts, free, is_busy};
    use clap::{Args as _, FromArgMatches as _};
    use std::net::{TcpListener, UdpSocket};
    use trireme_config::flags::{AgentRuntime, ClusterNetwork};

    fn new_node(cni: &str) -> Subject {
        let flags = ClusterNetwork::augment_args(clap::Command::new("init"));
        let network = ClusterNetwork::from_arg_matches(&flags.get_matches_from(["init", "--cni", cni]));
        Subject {
            node: Some(Node {
                data: "/data".into(),
                runtime: AgentRuntime::default(),
            }),
            network: Some(network.unwrap()),
            ..Subject::default()
        }
    }

    /// Returns the ports that are reported if all are in use.
    fn reported(subject: &Subject, has_stopped_agent: bool) -> String {
        let findings = check_optional_parts(subject, has_stopped_agent, |_, _| true);
        let words = findings
            .iter()
            .flat_map(|finding| finding.message.split([' ', ',']));
        words
            .filter(|word| word.contains('/'))
            .collect::<Vec<_>>()
            .join(" ")
    }

    #[test]
    fn a_new_node_needs_the_ports_of_dns_the_proxy_and_its_pod_network() {
        for (cni, tunnel) in [("bridge", " 8472/udp"), ("wireguard", " 51871/udp"), ("none", "")] {
            assert_eq!(
                reported(&new_node(cni), true),
                format!("10253/udp 10253/tcp 10256/tcp 10249/tcp{tunnel}")
            );
        }
        assert_eq!(reported(&Subject::default(), false), "");
    }

    #[test]
    fn the_ports_that_a_running_node_holds_are_not_reported() {
        let running = Subject {
            pki: Some("/pki".into()),
            ..new_node("bridge")
        };
        assert_eq!(reported(&running, false), "10253/udp 10253/tcp");
    }

    #[test]
    fn a_busy_port_of_an_optional_part_is_only_a_warning() {
        let is_busy = |at: std::net::SocketAddr, protocol: &str| (at.port(), protocol) == (8472, "udp");
        let [finding] = &check_optional_parts(&new_node("bridge"), true, is_busy)[..] else {
            panic!("one port is in use");
        };
        assert_eq!(finding.verdict, Verdict::Warning);
        assert_eq!(
            finding.message,
            "another program has the port 8472/udp, which the pod network needs"
        );
    }

    #[test]
    fn only_a_socket_on_all_addresses_conflicts_with_dns() {
        for (address, conflicts) in [("0.0.0.0:0", true), ("127.0.0.1:0", false)] {
            let socket = UdpSocket::bind(address).unwrap();
            let port = socket.local_addr().unwrap().port();
            assert_eq!(
                is_busy((LIKE_DNS_ADDRESS, port).into(), "udp"),
                conflicts,
                "{address}"
            );
        }
    }

    #[test]
    fn all_ports_that_are_in_use_are_named() {
        let used = [(); 2].map(|()| TcpListener::bind("127.0.0.1:0").expect("a port"));
        let addresses = used
            .each_ref()
            .map(|listener| listener.local_addr().expect("an address"));
        let listeners = addresses.map(|address| ("store", Part::Server, address));
        let finding = free(&listeners);
        assert_eq!(finding.verdict, Verdict::Error);
        for address in addresses {
            assert!(
                finding.message.contains(&format!("{} (store)", address.port())),
                "{finding}"
            );
        }
        let any = "127.0.0.1:0".parse().expect("an address");
        assert_eq!(free(&[("store", Part::Server, any)]).verdict, Verdict::Ok);
    }
}
