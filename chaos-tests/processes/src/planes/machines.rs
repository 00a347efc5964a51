//! The machines of a control plane. For topologies in which every role has its own machine, also the
//! `trireme` command lines of the roles; scheduler and controllers then know every API server.

use super::keys::Keys;
use crate::places::{Launch, Places, address};
use chaos_tests::{Machine, Role, Topology, with_role};
use std::path::Path;

/// The machines of a control plane, and the nodes.
pub struct Machines {
    pub machines: Vec<Machine>,
    pub nodes: Vec<&'static str>,
}

impl Machines {
    pub fn new(topology: Topology, nodes: usize) -> Self {
        let all = topology.machines(nodes);
        let nodes = with_role(&all, Role::Agent);
        let is_plane = |machine: &Machine| machine.roles.iter().any(|role| *role != Role::Agent);
        Self {
            machines: all.into_iter().filter(is_plane).collect(),
            nodes,
        }
    }

    pub fn names(&self) -> Vec<&'static str> {
        self.machines.iter().map(|machine| machine.name).collect()
    }

    /// The numbers of the machines with a role.
    pub fn places_of(&self, role: Role) -> Vec<usize> {
        let machines = self.machines.iter().enumerate();
        machines
            .filter(|(_, machine)| machine.has(role))
            .map(|(place, _)| place)
            .collect()
    }

    /// `host:port` of every API server.
    pub fn apis(&self) -> Vec<String> {
        self.addresses(Role::Api, 6443)
    }

    fn addresses(&self, role: Role, port: u16) -> Vec<String> {
        let places = self.places_of(role).into_iter();
        places.map(|place| format!("{}:{port}", address(place))).collect()
    }

    /// The processes of every machine, if each role has its own machine.
    pub fn launches(&self, program: &Path, keys: &Keys, places: &Places) -> Vec<Launch> {
        let mut launches = Vec::new();
        for (place, machine) in self.machines.iter().enumerate() {
            for role in machine.roles.iter() {
                let (command, flags) = match role {
                    Role::Store => (
                        "kvstore",
                        places.store_flags(place, "https", &self.places_of(Role::Store)),
                    ),
                    Role::Api => {
                        let mut flags = repeated("--store", &self.addresses(Role::Store, 2379));
                        flags.push(format!("--address={}", address(place)));
                        ("apiserver", flags)
                    }
                    Role::Scheduler => ("scheduler", repeated("--server", &self.apis())),
                    Role::Controllers => ("controllers", repeated("--server", &self.apis())),
                    Role::Agent => continue,
                };
                let mut words = vec![program.display().to_string(), command.to_owned()];
                words.extend(flags);
                words.extend(["--pki".to_owned(), keys.directory().display().to_string()]);
                let name = format!("{}-{command}", machine.name);
                launches.push(Launch { place, name, words });
            }
        }
        launches
    }
}

pub fn repeated(flag: &str, values: &[String]) -> Vec<String> {
    let pairs = values.iter().flat_map(|value| [flag.to_owned(), value.clone()]);
    pairs.collect()
}

#[cfg(test)]
mod tests {
    use super::Machines;
    use chaos_tests::{Role, Topology};

    #[test]
    fn nodes_are_not_machines_of_the_control_plane() {
        let stacked = Machines::new(Topology::HaStacked(3), 2);
        assert_eq!(stacked.names(), ["plane-1", "plane-2", "plane-3"]);
        assert_eq!(stacked.nodes, ["node-1", "node-2"]);
        let all = Machines::new(Topology::AllInOne, 2);
        assert_eq!((all.names(), all.nodes.clone()), (vec!["all-1"], vec!["all-1"]));
    }

    #[test]
    fn an_external_store_has_places_of_its_own() {
        let external = Machines::new(Topology::HaExternal(3), 1);
        assert_eq!(external.places_of(Role::Store), [0, 1, 2]);
        assert_eq!(
            external.apis(),
            ["10.213.0.4:6443", "10.213.0.5:6443", "10.213.0.6:6443"]
        );
    }
}
