//! Notes what a cluster file says about single machines, such as their zones. `apply` changes none of it.

use super::target_cluster::Joined;
use crate::desired::settings::is_shared;
use apiserver_server::store_health::Machine;
use k8s_openapi::api::core::v1::Node;
use kube::ResourceExt as _;
use std::collections::{BTreeMap, BTreeSet};
use trireme_config::config_file::cluster::{ClusterFile, values};
use trireme_config::flags::Location;
use trireme_config::members::DEDICATED;

/// Returns a note for each machine to which the file gives another region or zone than it has.
pub(super) fn notes(file: &ClusterFile, servers: &[Machine], nodes: &[Node]) -> Vec<String> {
    let mut locations = BTreeMap::new();
    for node in nodes {
        locations.insert(node.name_any(), Location::from_labels(node.labels()));
    }
    for server in servers {
        let name = server.name.strip_prefix(DEDICATED).unwrap_or(&server.name);
        locations.insert(name.to_owned(), Location::from(server));
    }
    locations
        .iter()
        .filter_map(|(name, location)| note(file, name, location))
        .collect()
}

/// Returns a note for each machine that isn't as it is listed, and one for the other keys that `apply` ignores.
pub(super) fn ignored(file: &ClusterFile, machines: &[Joined]) -> Vec<String> {
    let mut notes = Vec::new();
    for listed in &file.machines {
        let name = &listed.name;
        let Some(machine) = machines.iter().find(|machine| machine.name == *name) else {
            notes.push(format!(
                "note: {name} hasn't joined; run `trireme join --config FILE` on it"
            ));
            continue;
        };
        if listed
            .flags
            .get("no-node")
            .is_some_and(|words| words.is_empty() != machine.has_node)
        {
            notes.push(format!("note: `apply` doesn't change no-node of {name}"));
        }
        if let Some(own) = &machine.address
            && values(&listed.flags, "address").any(|address| address != own)
        {
            notes.push(format!(
                "note: `apply` doesn't change the address of {name}, which is {own}"
            ));
        }
    }
    let sections = file
        .machines
        .iter()
        .map(|machine| &machine.flags)
        .chain([&file.servers, &file.nodes]);
    let keys = sections.flat_map(|flags| flags.keys().map(String::as_str));
    let is_compared = |key: &str| matches!(key, "address" | "no-node" | "region" | "zone");
    let keys: BTreeSet<_> = keys.filter(|key| !is_shared(key) && !is_compared(key)).collect();
    if !keys.is_empty() {
        notes.push(format!(
            "note: `apply` ignores what describes one machine: {}; to change that, repeat `init` or `join` there with the flag",
            keys.into_iter().collect::<Vec<_>>().join(", ")
        ));
    }
    notes
}

fn note(file: &ClusterFile, name: &str, location: &Location) -> Option<String> {
    let listed = file.machines.iter().find(|machine| machine.name == name);
    let mut flags = Vec::new();
    for (key, present) in [("region", &location.region), ("zone", &location.zone)] {
        let own = listed.filter(|machine| machine.flags.contains_key(key));
        let wanted = values(own.map_or(&file.nodes, |machine| &machine.flags), key).next();
        if let Some(wanted) = wanted.filter(|wanted| present.as_deref() != Some(*wanted)) {
            flags.push(format!("--{key} {wanted}"));
        }
    }
    (!flags.is_empty()).then(|| {
        format!(
            "note: `apply` doesn't change a region or zone; on {name}, repeat `init` or `join` with `{}`",
            flags.join(" ")
        )
    })
}

#[cfg(test)]
mod tests {
    use super::{ClusterFile, Machine, Node, notes};
    use serde_json::json;

    #[test]
    fn only_a_region_or_zone_that_differs_is_noted() {
        let text = "apiVersion: trireme.io/v1\nkind: Cluster\nnodes: {region: eu}\n\
                    machines: [{name: m1, role: server, zone: a}, {name: w1, region: us}, {name: absent}]";
        let file = ClusterFile::parse(text).unwrap().unwrap();
        let server = Machine {
            name: "m1".to_owned(),
            ..Machine::default()
        };
        let nodes = ["w1", "w2"].map(|name| {
            let node = json!({"metadata": {"name": name, "labels": {"topology.kubernetes.io/region": "us"}}});
            serde_json::from_value::<Node>(node).unwrap()
        });
        let found = notes(&file, &[server], &nodes);
        assert_eq!(found.len(), 2, "{found:?}");
        assert!(found[0].contains("on m1,") && found[0].ends_with("`--region eu --zone a`"));
        assert!(found[1].contains("on w2,") && found[1].ends_with("`--region eu`"));
    }
}
