//! Where the control plane runs.
//!
//! A cluster without a topology has one server, which isn't stored in its profile. That server has the number
//! 0, and so the address of the API endpoint. It runs in the switch's namespace and isn't a node, so it
//! survives the fault or the removal of any node.

use super::{Machine, Profile, Role};
use std::path::PathBuf;
use std::sync::LazyLock;
use trireme_config::configuration::API_PORT;

/// The name of the server of a cluster without a topology.
pub const CONTROL_PLANE: &str = chaos_runner::links::CONTROL_PLANE;

static SERVER: LazyLock<Machine> = LazyLock::new(|| Machine {
    name: CONTROL_PLANE.to_owned(),
    number: 0,
    role: Role::Server,
});

impl Machine {
    /// Whether this is the server of a cluster without a topology.
    pub fn is_beside_switch(&self) -> bool {
        *self == *SERVER
    }

    /// Whether the machine runs containers.
    pub fn has_runtime(&self) -> bool {
        matches!(self.role, Role::Node | Role::Server) && !self.is_beside_switch()
    }
}

impl Profile {
    /// Like [`Self::machines`], but begins with the server in the switch's namespace, if there is one.
    pub fn all_machines(&self) -> impl Iterator<Item = &Machine> {
        let server = self.topology.is_none().then(|| &*SERVER);
        server.into_iter().chain(self.machines())
    }

    /// Iterates over those of [`Self::all_machines`] that have this role.
    pub fn all_of(&self, role: Role) -> impl Iterator<Item = &Machine> {
        self.all_machines().filter(move |machine| machine.role == role)
    }

    /// Whether a load balancer listens on the API endpoint, instead of a server.
    pub fn has_balancer(&self) -> bool {
        self.topology.is_some()
    }

    /// Whether the machine's process is `trireme init` or `join`, which restarts the server and
    /// the agent when they exit.
    pub fn is_supervised(&self, machine: &Machine) -> bool {
        self.topology.is_some() && machine.role != Role::Simulator
    }

    /// `host:port` of a server's own API server.
    pub fn api_of(&self, server: &Machine) -> String {
        format!("{}:{API_PORT}", self.address_of(server))
    }

    /// The file with the bootstrap token of a node that isn't supervised.
    pub fn token_file(&self, node: &Machine) -> PathBuf {
        self.directory_of(node).join("join-token")
    }
}
