//! `trireme node list`, `image list` and `profile list`.
//!
//! When the output goes to a program, the lines have no header and keep the columns of the first release.

use crate::cli::Shown;
use crate::cluster::Cluster;
use crate::profile::{self, Role};
use crate::{health, image};
use anyhow::Context as _;
use serde::Serialize;
use serde_json::json;
use std::collections::BTreeMap;
use trireme_host::output::{is_for_person, print_json, table};
use trireme_machines::cli::Output;

pub async fn nodes(options: &Shown) -> anyhow::Result<()> {
    #[derive(Serialize)]
    struct Node<'a> {
        name: &'a str,
        role: Role,
        address: String,
        state: &'a str,
    }
    let cluster = Cluster::open(&options.selected.profile)?;
    let (profile, output) = (&cluster.profile, options.format.output);
    if output == Output::Text && !is_for_person() {
        for node in profile.with_runtime() {
            println!("{:<20} {}", node.name, profile.address_of(node));
        }
        return Ok(());
    }
    let states = health::of_components(&cluster).await;
    let nodes = profile.with_runtime().map(|node| Node {
        name: &node.name,
        role: node.role,
        address: profile.address_of(node).to_string(),
        state: states.get(&node.name).map_or("unknown", String::as_str),
    });
    if output == Output::Json {
        return print_json(&Vec::from_iter(nodes));
    }
    let rows = nodes.map(|node| {
        let role = if node.role == Role::Server {
            "server"
        } else {
            "node"
        };
        [node.name, role, &node.address, node.state].map(str::to_owned)
    });
    print!("{}", table(["NAME", "ROLE", "ADDRESS", "STATE"], rows));
    Ok(())
}

pub fn images(options: &Shown) -> anyhow::Result<()> {
    let cluster = Cluster::open(&options.selected.profile)?;
    cluster.ensure_started()?;
    let is_plain = options.format.output == Output::Text && !is_for_person();
    let mut images: BTreeMap<image::Listed, Vec<&str>> = BTreeMap::new();
    for node in cluster.profile.with_runtime() {
        let listed = image::list(&cluster.runtime_socket(node))
            .with_context(|| format!("failed to list the images on node {}", node.name))?;
        for image in listed.into_iter().filter(|image| !image.is_id()) {
            if is_plain {
                println!("{:<20} {}", node.name, image.name);
            }
            images.entry(image).or_default().push(&node.name);
        }
    }
    if options.format.output == Output::Json {
        let entries = images.iter();
        let entries =
            entries.map(|(image, nodes)| json!({"name": image.name, "digest": image.digest, "nodes": nodes}));
        return print_json(&Vec::from_iter(entries));
    }
    if !is_plain {
        let count = cluster.profile.with_runtime().count();
        let rows = images.into_iter().map(|(image, nodes)| {
            let nodes = if nodes.len() == count {
                "all".to_owned()
            } else {
                nodes.join(",")
            };
            let digest = image
                .digest
                .trim_start_matches("sha256:")
                .chars()
                .take(12)
                .collect();
            [image.name, digest, nodes]
        });
        print!("{}", table(["IMAGE", "DIGEST", "NODES"], rows));
    }
    Ok(())
}

pub async fn profiles(output: Output) -> anyhow::Result<()> {
    #[derive(Serialize)]
    struct Listed {
        name: String,
        state: &'static str,
        nodes: usize,
        server: String,
    }
    let mut listed = Vec::new();
    for profile in profile::list()? {
        listed.push(Listed {
            state: health::word(&Cluster::open(&profile.name)?).await,
            nodes: profile.with_runtime().count(),
            server: format!("https://{}", profile.api_address()),
            name: profile.name,
        });
    }
    match output {
        Output::Json => print_json(&listed)?,
        Output::Text if is_for_person() => {
            let row = |one: Listed| [one.name, one.state.to_owned(), one.nodes.to_string(), one.server];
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
                let noun = if one.nodes == 1 { "node" } else { "nodes" };
                println!(
                    "{:<20} {:<10} {} {noun}, {}",
                    one.name, one.state, one.nodes, one.server
                );
            }
        }
    }
    Ok(())
}
