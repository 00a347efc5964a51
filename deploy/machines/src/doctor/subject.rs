//! Describes a machine's current or planned setup, which determines the checks that apply.

use crate::address;
use apiserver_server::store_health::host;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::path::{Path, PathBuf};
use trireme_config::configuration::{API_PORT, api_servers};
use trireme_config::flags::{Agent, AgentRuntime, ClusterNetwork, Server};
use trireme_config::members::{self, KnownMember};

#[derive(Debug, Clone, Default)]
pub struct Subject {
    /// The machine's PKI directory, if it is set up.
    pub pki: Option<PathBuf>,
    /// The machine's address, or `None` if there is no route from which to detect it.
    pub address: Option<IpAddr>,
    /// Whether the agent switches to a new address by itself.
    pub follows_address: bool,
    /// Listen addresses of the machine's API server. Empty if it has none.
    pub listen: Vec<SocketAddr>,
    /// The data directory of the machine's store member, if it has one.
    pub member: Option<PathBuf>,
    pub node: Option<Node>,
    pub network: Option<ClusterNetwork>,
    /// `host:port` of API servers on other machines.
    pub servers: Vec<String>,
    /// Other endpoints that the machine connects to, each as a component name and `host:port`.
    pub peers: Vec<(&'static str, String)>,
}

#[derive(Debug, Clone)]
pub struct Node {
    pub data: PathBuf,
    pub runtime: AgentRuntime,
}

impl Subject {
    /// Describes a machine that is already set up with this server and agent configuration.
    pub fn for_machine(pki: &Path, server: Option<&Server>, agent: Option<&Agent>) -> Self {
        let mut subject = Self::planned(server, agent);
        subject.pki = Some(pki.to_owned());
        subject.follows_address = subject.address.is_some_and(|own| address::is_detected(pki, own));
        match (server, agent) {
            (Some(server), _) => {
                let known = members::known(pki).unwrap_or_default();
                let others = known.iter().filter(|member| !server.runs(member));
                let ours = server
                    .external
                    .is_ours()
                    .then(|| others.filter_map(KnownMember::endpoint).collect());
                subject.add_members(&ours.unwrap_or_else(|| server.external.endpoints()));
            }
            (None, Some(agent)) => subject.servers = api_servers(agent),
            (None, None) => {}
        }
        subject
    }

    /// Describes a machine that is about to be set up with this server and agent configuration.
    pub fn planned(server: Option<&Server>, agent: Option<&Agent>) -> Self {
        let listen = server
            .iter()
            .filter(|server| !server.store_only)
            .flat_map(|server| &server.listen);
        let with_member = server.filter(|server| server.external.urls.is_empty());
        let network = server
            .map(|server| &server.network)
            .or(agent.map(|agent| &agent.network));
        Self {
            address: server
                .map(|server| server.address)
                .or(agent.map(|agent| agent.address)),
            listen: listen.filter_map(|listen| listen.parse().ok()).collect(),
            member: with_member.map(|server| server.data.clone()),
            node: agent.map(|agent| Node {
                data: agent.directories.data.clone(),
                runtime: agent.runtime.clone(),
            }),
            network: network.cloned(),
            ..Self::default()
        }
    }

    /// Returns the default listen address of a new API server, or none if the machine isn't a server.
    pub fn default_listen(is_server: bool) -> Vec<SocketAddr> {
        is_server
            .then_some((Ipv4Addr::UNSPECIFIED, API_PORT).into())
            .into_iter()
            .collect()
    }

    /// Adds the store members with these client addresses to the endpoints that this machine must
    /// be able to reach.
    pub fn add_members(&mut self, endpoints: &[String]) {
        for endpoint in endpoints {
            self.peers.push(("store member", endpoint.clone()));
            if self.member.is_some() {
                self.peers.push((
                    "store member",
                    format!("{}:{}", host(endpoint), members::PEER_PORT),
                ));
            }
        }
    }
}
