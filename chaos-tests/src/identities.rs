//! The identities in a simulated cluster.

use crate::observer::Endpoints;
use crate::topology::{Machine, Role, with_role};
use apiserver_server::StaticUser;
use kubeclient::{ClientConfig, Credentials};
use std::collections::BTreeMap;

const ADMIN: &str = "admin";
/// The machine of all users.
pub(crate) const USERS: &str = "users";

/// What the machines of a world know about each other.
#[derive(Debug, Clone)]
pub(crate) struct Directory {
    pub(crate) stores: Vec<&'static str>,
    pub(crate) apis: Vec<&'static str>,
    /// The machine whose scheduler leads first and reaches only Leases.
    pub(crate) blind_scheduler: Option<&'static str>,
    machines: Vec<Machine>,
}

impl Directory {
    pub(crate) fn new(machines: &[Machine]) -> Self {
        Self {
            stores: with_role(machines, Role::Store),
            apis: with_role(machines, Role::Api),
            blind_scheduler: None,
            machines: machines.to_vec(),
        }
    }

    /// Everyone has the same permissions as in an installation: only those given by the objects that the API
    /// server creates at start-up.
    pub(crate) fn static_tokens(&self) -> BTreeMap<String, StaticUser> {
        let user = |name: &str, group: &str| StaticUser {
            name: name.to_owned(),
            uid: String::new(),
            groups: vec![group.to_owned(), "system:authenticated".to_owned()],
        };
        let mut tokens = BTreeMap::from([(ADMIN.to_owned(), user("admin", "system:masters"))]);
        for machine in &self.machines {
            for role in &machine.roles {
                let user = match role {
                    Role::Scheduler => user("system:kube-scheduler", "simulated"),
                    Role::Controllers => user("system:kube-controller-manager", "simulated"),
                    Role::Agent => user(&format!("system:node:{}", machine.name), "system:nodes"),
                    Role::Store | Role::Api => continue,
                };
                tokens.insert(token(machine.name, *role), user);
            }
        }
        tokens
    }

    /// How a role on `machine` reaches the API. Scheduler and controllers use the API server of their own
    /// process if there is one, as in an installation, where both stop together.
    pub(crate) fn client_of(&self, machine: &str, role: Role) -> ClientConfig {
        let own = role != Role::Agent && self.apis.contains(&machine);
        if own {
            // A client asks for a shortcut only if it knows its server by an IP address.
            return client(&[&turmoil::lookup(machine).to_string()], token(machine, role));
        }
        client(&self.apis, token(machine, role))
    }

    /// An administrator who uses any API server.
    pub(crate) fn admin(&self) -> ClientConfig {
        client(&self.apis, ADMIN.to_owned())
    }

    /// An administrator who uses only this API server.
    pub(crate) fn admin_at(&self, api: &str) -> ClientConfig {
        client(&[api], ADMIN.to_owned())
    }

    pub(crate) fn endpoints(&self) -> Endpoints {
        let apis = self.apis.iter().map(|api| (*api, self.admin_at(api)));
        Endpoints {
            stores: self.stores.clone(),
            apis: apis.collect(),
        }
    }

    pub(crate) fn nodes(&self) -> Vec<&'static str> {
        with_role(&self.machines, Role::Agent)
    }

    pub(crate) fn api_addresses(&self) -> Vec<String> {
        self.apis.iter().map(|api| format!("{api}:6443")).collect()
    }

    /// The store addresses for the API server on `machine`.
    /// The member in its own process, if any, comes first.
    pub(crate) fn store_addresses(&self, machine: &str) -> Vec<String> {
        let mut stores = self.stores.clone();
        stores.sort_by_key(|store| *store != machine);
        stores.iter().map(|store| format!("{store}:2379")).collect()
    }
}

pub(crate) fn token(machine: &str, role: Role) -> String {
    format!("{machine}/{role:?}")
}

fn client(servers: &[&str], token: String) -> ClientConfig {
    ClientConfig {
        servers: servers.iter().map(|server| format!("{server}:6443")).collect(),
        ca_pem: None,
        user_agent: format!("{token} simulated"),
        credentials: Credentials::Token(token),
    }
}
