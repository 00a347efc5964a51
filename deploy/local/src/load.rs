//! `trireme image load`, for local clusters and others.

use crate::access;
use crate::cluster::Cluster;
use crate::enclosure;
use crate::image::full_name;
use trireme_host::runtime::single_threaded;
use trireme_machines::cli::{Cluster as Which, Target};
use trireme_machines::images;

/// Loads an image archive into all nodes and prints the names of its images.
pub fn load_archive(target: &Target, archive: Vec<u8>) -> anyhow::Result<()> {
    let names = match target.cluster() {
        Which::Local(profile) if enclosure::exists(&profile) => {
            return enclosure::load_image(&profile, &archive);
        }
        Which::Local(profile) => {
            let cluster = Cluster::open(&profile)?;
            cluster.ensure_started()?;
            cluster.load_image(&bytes::Bytes::from(archive))?
        }
        Which::Any(_) => {
            single_threaded()?.block_on(async { images::load(&access::open(target)?, &archive).await })?
        }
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
