//! `trireme node list` and `profile list`.
//!
//! When the output goes to a program, the lines have no header and fewer columns. Scripts rely on these.

use crate::cli::Shown;
use crate::cluster::Cluster;
use crate::profile::{self, Profile, Role};
use crate::{context, driver, health, sandbox, simulated};
use serde::Serialize;
use std::collections::BTreeMap;
use trireme_config::kubeconfig;
use trireme_host::output::{explain, is_for_person, print_json, table};
use trireme_machines::cli::{DEFAULT_PROFILE, Output};
use trireme_machines::overview::Section;

/// A line of `trireme node list`: a node, or the machine that runs the simulated nodes of a zone.
#[derive(Serialize)]
struct Node<'a> {
    name: &'a str,
    role: Role,
    address: String,
    state: &'a str,
    #[serde(skip_serializing_if = "Option::is_none")]
    simulated: Option<Simulated>,
}

#[derive(Serialize)]
struct Simulated {
    zone: String,
    count: u16,
}

impl<'a> Node<'a> {
    fn all(profile: &'a Profile, states: &'a BTreeMap<String, String>) -> Vec<Self> {
        let machines = profile.with_runtime().chain(&profile.simulators);
        let nodes = machines.map(|machine| Self {
            name: &machine.name,
            role: machine.role,
            address: profile.address_of(machine).to_string(),
            state: states.get(&machine.name).map_or("unknown", String::as_str),
            simulated: (machine.role == Role::Simulator).then(|| Simulated {
                zone: profile.zone_of(machine),
                count: profile.share_of(machine),
            }),
        });
        nodes.collect()
    }

    fn role_text(&self) -> String {
        match &self.simulated {
            Some(Simulated { zone, count }) => format!("{count} simulated in {zone}"),
            None if self.role == Role::Server => "server".to_owned(),
            None => "node".to_owned(),
        }
    }
}

pub async fn nodes(options: &Shown) -> anyhow::Result<()> {
    let cluster = Cluster::open(&options.selected.profile)?;
    let profile = &cluster.profile;
    let output = options.format.output;
    if output == Output::Text && !is_for_person() {
        let no_states = BTreeMap::new();
        for node in Node::all(profile, &no_states) {
            // Scripts take each line of the standard output for a node.
            if node.simulated.is_some() {
                eprintln!("{:<20} {}", node.name, node.role_text());
            } else {
                println!("{:<20} {}", node.name, node.address);
            }
        }
        return Ok(());
    }
    let states = health::component_states(&profile.name).await?;
    let nodes = Node::all(profile, &states);
    if output == Output::Json {
        return print_json(&nodes);
    }
    let rows = nodes.iter().map(|node| {
        [
            node.name.to_owned(),
            node.role_text(),
            node.address.clone(),
            node.state.to_owned(),
        ]
    });
    print!("{}", table(["NAME", "ROLE", "ADDRESS", "STATE"], rows));
    Ok(())
}

/// A line of `trireme profile list`.
#[derive(Serialize, serde::Deserialize)]
struct Listed {
    name: String,
    state: String,
    /// A user learns the number of a cluster of root only from its API.
    nodes: Option<usize>,
    server: String,
}

impl Listed {
    fn count(&self) -> String {
        self.nodes
            .map_or_else(|| "?".to_owned(), |count| count.to_string())
    }
}

/// Lists the clusters of root that are in the user's kubeconfig, unless one of the user's own has that name.
async fn for_root() -> anyhow::Result<Vec<Listed>> {
    let mut listed = Vec::new();
    for name in context::clusters_of_root(&kubeconfig::path()?)? {
        if sandbox::exists(&name) || simulated::exists(&name) {
            continue;
        }
        let report = driver::find(&name).report().await?;
        let overview = report
            .cluster
            .filter(|overview| !overview.unknown.contains_key(&Section::Nodes));
        listed.push(Listed {
            name,
            state: report.state.word().to_owned(),
            nodes: overview.map(|overview| overview.nodes.len()),
            server: report.server.unwrap_or_default(),
        });
    }
    Ok(listed)
}

pub async fn profiles(output: Output) -> anyhow::Result<()> {
    let mut listed: Vec<Listed> = sandbox::profiles().await?;
    // A sandbox lists only the cluster in it.
    let is_outside = !sandbox::is_inside();
    for cluster in if is_outside {
        simulated::Cluster::all()?
    } else {
        Vec::new()
    } {
        listed.push(Listed {
            state: health::word(&cluster.name).await?.to_owned(),
            nodes: Some(cluster.nodes().len()),
            server: format!("https://{}", cluster.api_address()),
            name: cluster.name,
        });
    }
    // Only root may read the profiles of root's clusters.
    let are_hidden = profile::is_hidden(DEFAULT_PROFILE);
    if are_hidden {
        match for_root().await {
            Ok(known) => listed.extend(known),
            Err(error) => eprintln!(
                "trireme: failed to list the clusters of root: {}",
                explain(&error)
            ),
        }
        eprintln!(
            "root may have clusters that aren't in your kubeconfig; `sudo trireme profile list` lists them"
        );
    }
    let profiles = if are_hidden { Vec::new() } else { profile::list()? };
    for profile in profiles
        .into_iter()
        .filter(|profile| !simulated::exists(&profile.name))
    {
        listed.push(Listed {
            state: health::word(&profile.name).await?.to_owned(),
            nodes: Some(profile.with_runtime().count()),
            server: format!("https://{}", sandbox::api_address(&profile)),
            name: profile.name,
        });
    }
    listed.sort_by(|a, b| a.name.cmp(&b.name));
    match output {
        Output::Json => print_json(&listed)?,
        Output::Text if is_for_person() => {
            let row = |one: Listed| {
                let count = one.count();
                [one.name, one.state, count, one.server]
            };
            print!(
                "{}",
                table(
                    ["NAME", "STATE", "NODES", "API SERVER"],
                    listed.into_iter().map(row)
                )
            );
        }
        Output::Text => {
            for one in listed {
                let noun = if one.nodes == Some(1) { "node" } else { "nodes" };
                println!(
                    "{:<20} {:<10} {} {noun}, {}",
                    one.name,
                    one.state,
                    one.count(),
                    one.server
                );
            }
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::{Node, Profile, Role};
    use serde_json::json;
    use std::collections::BTreeMap;

    #[test]
    fn simulated_nodes_are_listed_by_zone_after_the_real_ones() {
        let mut profile =
            Profile::parse(r#"{"version": 1, "name": "blue", "slot": 0, "nodes": []}"#).unwrap();
        profile.grow(Role::Node, 1).unwrap();
        profile.simulate(4, true).unwrap();
        let states = BTreeMap::new();
        let nodes = Node::all(&profile, &states);
        assert_eq!(
            nodes.iter().map(Node::role_text).collect::<Vec<_>>(),
            [
                "node",
                "2 simulated in zone-1",
                "1 simulated in zone-2",
                "1 simulated in zone-3"
            ]
        );
        let listed = serde_json::to_value(&nodes).unwrap();
        assert!(listed[0].get("simulated").is_none());
        assert_eq!(listed[1]["role"], "simulator");
        assert_eq!(listed[1]["simulated"], json!({"zone": "zone-1", "count": 2}));
    }
}
