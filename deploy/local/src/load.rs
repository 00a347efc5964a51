//! `trireme image load`, `list` and `rm`, for local clusters and others.

use crate::access;
use crate::cluster::{self, Cluster};
use crate::image::{self, full_name};
use crate::sandbox;
use anyhow::{Context as _, ensure};
use serde_json::json;
use std::collections::{BTreeMap, BTreeSet};
use trireme_host::output::{is_for_person, print_json, table};
use trireme_host::runtime::single_threaded;
use trireme_machines::cli::{Cluster as Which, Output, Target};
use trireme_machines::images;

/// The images that an agent imports at every start.
const BUILT_IN: [&str; 2] = ["localhost/trireme/pause:", "docker.io/trireme/hello:"];

/// The nodes that have an image, by its name and its digest or ID.
type Holders = BTreeMap<(String, String), Vec<String>>;

/// Loads an image archive into all nodes and prints the names of its images.
pub fn load_archive(target: &Target, archive: Vec<u8>) -> anyhow::Result<()> {
    let names = match target.cluster() {
        Which::Local(profile) if sandbox::exists(&profile) => {
            return sandbox::load_image(&profile, &archive);
        }
        Which::Local(profile) => {
            let cluster = Cluster::open_started(&profile)?;
            cluster
                .load_image(&bytes::Bytes::from(archive))
                .map_err(|error| cluster.note_if_down(error))?
        }
        Which::Any(_) => single_threaded()?.block_on(async {
            let access = access::open(target)?;
            let nodes = access.real_nodes().await?;
            images::load(&access, &nodes, &archive, |node| println!("{node}: loaded")).await
        })?,
    };
    for warning in warnings(&names) {
        eprintln!("warning: {warning}");
    }
    for name in names {
        println!("{name}");
        if name.ends_with(":latest") {
            println!("  pods need `imagePullPolicy: IfNotPresent` for it; otherwise it is pulled");
        }
    }
    Ok(())
}

/// Prints the images of all nodes.
pub fn list(target: &Target, output: Output) -> anyhow::Result<()> {
    let (images, count) = match target.cluster() {
        Which::Local(profile) => list_local(&Cluster::open_started(&profile)?)?,
        Which::Any(_) => single_threaded()?.block_on(async {
            let access = access::open(target)?;
            let nodes = access.real_nodes().await?;
            anyhow::Ok((images::list(&access, &nodes).await.images, nodes.len()))
        })?,
    };
    if output == Output::Json {
        let entries = images
            .iter()
            .map(|((name, digest), nodes)| json!({"name": name, "digest": digest, "nodes": nodes}));
        return print_json(&Vec::from_iter(entries));
    }
    if !is_for_person() {
        let pairs = images
            .iter()
            .flat_map(|((name, _), nodes)| nodes.iter().map(move |node| (node, name)));
        BTreeSet::from_iter(pairs)
            .iter()
            .for_each(|(node, name)| println!("{node:<20} {name}"));
        return Ok(());
    }
    let rows = images.into_iter().map(|((name, digest), nodes)| {
        let nodes = if nodes.len() == count {
            "all".to_owned()
        } else {
            nodes.join(",")
        };
        [
            name,
            digest.trim_start_matches("sha256:").chars().take(12).collect(),
            nodes,
        ]
    });
    print!("{}", table(["IMAGE", "DIGEST", "NODES"], rows));
    Ok(())
}

fn list_local(cluster: &Cluster) -> anyhow::Result<(Holders, usize)> {
    let mut images = Holders::new();
    for node in cluster.running_nodes("isn't listed") {
        let listed = image::list(&cluster.runtime_socket(node))
            .with_context(|| format!("failed to list the images on node {}", node.name))?;
        for image in listed.into_iter().filter(|image| !image.is_id()) {
            images
                .entry((image.name, image.digest))
                .or_default()
                .push(node.name.clone());
        }
    }
    Ok((images, cluster.profile.with_runtime().count()))
}

/// Removes images from all nodes.
///
/// # Errors
/// When an image is built in or on no node. Nothing is removed then.
pub fn remove(target: &Target, given: &[String]) -> anyhow::Result<()> {
    let choose = |known: &BTreeSet<&str>| given.iter().map(|given| removable(given, known)).collect();
    let names = match target.cluster() {
        Which::Local(profile) => cluster::remove_images(&profile, choose)?,
        Which::Any(_) => single_threaded()?.block_on(async {
            let access = access::open(target)?;
            images::remove(&access, &access.real_nodes().await?, choose).await
        })?,
    };
    names.iter().for_each(|name| println!("{name} is removed"));
    Ok(())
}

fn removable(given: &str, known: &BTreeSet<&str>) -> anyhow::Result<String> {
    let name = if known.contains(given) {
        given.to_owned()
    } else {
        full_name(given)
    };
    ensure!(
        known.contains(name.as_str()),
        "no node has the image {name}; `trireme image list` lists them"
    );
    ensure!(
        !BUILT_IN.iter().any(|prefix| name.starts_with(prefix)),
        "{name} is built in, and can't be removed"
    );
    Ok(name)
}

/// Says why pods won't find what an archive with these names has.
fn warnings(names: &[String]) -> Vec<String> {
    if names.is_empty() {
        return vec![
            "no node has loaded an image; an image that was saved by its ID has no name, and is left out"
                .to_owned(),
        ];
    }
    let short = names.iter().filter(|name| full_name(name) != **name);
    short
        .map(|name| {
            format!(
                "pods won't find {name}; save the image under a full name, such as {}",
                full_name(name)
            )
        })
        .collect()
}

#[cfg(test)]
mod tests {
    use super::warnings;

    #[test]
    fn an_image_without_a_full_name_gets_a_warning() {
        assert_eq!(warnings(&[]).len(), 1);
        let found = warnings(&["localhost/a:1", "b:1", "docker.io/my/c:1"].map(str::to_owned));
        assert!(
            matches!(&found[..], [one] if one.ends_with("docker.io/library/b:1")),
            "{found:?}"
        );
    }
}
