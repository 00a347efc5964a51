//! `trireme image load`, `list` and `rm`, for local clusters and others.

use crate::cluster::Cluster;
use crate::{access, migrations, profile, sandbox};
use anyhow::ensure;
use k8s_openapi::api::core::v1::Node;
use nodeagent_containerd::full_name;
use serde_json::json;
use std::collections::BTreeSet;
use trireme_host::output::{is_for_person, print_json, table};
use trireme_host::runtime::single_threaded;
use trireme_machines::access::Access;
use trireme_machines::cli::{Cluster as Which, Output, Target};
use trireme_machines::images;

/// The images that an agent imports at every start.
const BUILT_IN: [&str; 2] = ["localhost/trireme/pause:", "docker.io/trireme/hello:"];

/// Connects to the cluster, and lists the nodes that can have images.
async fn connect(target: &Target) -> anyhow::Result<(Access, Vec<Node>)> {
    let Which::Local(name) = target.cluster() else {
        let access = access::open(target)?;
        let nodes = access.real_nodes().await?;
        return Ok((access, nodes));
    };
    let cluster = Cluster::open(&name)?;
    let access = cluster.access()?;
    let nodes = cluster
        .own_nodes(&access)
        .await
        .map_err(|error| cluster.note_if_down(error))?;
    if migrations::has_unrecorded_images(&cluster.profile)? {
        let _guard = profile::lock_existing(&name)?;
        migrations::record_images(&cluster.profile, &access, &nodes).await?;
    }
    Ok((access, nodes))
}

/// Loads an image archive into all nodes and prints the names of its images.
pub fn load_archive(target: &Target, archive: Vec<u8>) -> anyhow::Result<()> {
    let which = target.cluster();
    if let Which::Local(name) = &which
        && sandbox::exists(name)
    {
        return sandbox::load_image(name, &archive);
    }
    // An upload to another machine takes long enough to deserve a line.
    let on_loaded = |node: &str| {
        if let Which::Any(_) = which {
            println!("{node}: loaded");
        }
    };
    let names = single_threaded()?.block_on(async {
        let (access, nodes) = connect(target).await?;
        images::load(&access, &nodes, &archive, on_loaded).await
    })?;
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
    let (images, count) = single_threaded()?.block_on(async {
        let (access, nodes) = connect(target).await?;
        anyhow::Ok((images::list(&access, &nodes).await.images, nodes.len()))
    })?;
    if output == Output::Json {
        let entries = images
            .iter()
            .map(|((name, digest), nodes)| json!({"name": name, "digest": digest, "nodes": nodes}));
        return print_json(&entries.into_iter().collect::<Vec<_>>());
    }
    if !is_for_person() {
        let pairs = images
            .iter()
            .flat_map(|((name, _), nodes)| nodes.iter().map(move |node| (node, name)));
        pairs
            .into_iter()
            .collect::<BTreeSet<_>>()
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

/// Removes images from all nodes.
///
/// # Errors
/// When an image is built in or on no node. Nothing is removed then.
pub fn remove(target: &Target, given: &[String]) -> anyhow::Result<()> {
    let choose = |known: &BTreeSet<&str>| given.iter().map(|given| removable(given, known)).collect();
    let names = single_threaded()?.block_on(async {
        let (access, nodes) = connect(target).await?;
        images::remove(&access, &nodes, choose).await
    })?;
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
        std::assert_matches!(&found[..], [one] if one.ends_with("docker.io/library/b:1"));
    }
}
