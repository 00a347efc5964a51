//! `trireme image load`, for local clusters and others.

use crate::access;
use crate::cluster::Cluster;
use trireme_host::runtime::single_threaded;
use trireme_machines::cli::{Cluster as Which, Target};
use trireme_machines::images;

/// Loads an image archive into all nodes and prints the names of its images.
pub fn load_archive(target: &Target, archive: Vec<u8>) -> anyhow::Result<()> {
    let names = match target.cluster() {
        Which::Local(profile) => {
            let cluster = Cluster::open(&profile)?;
            cluster.ensure_started()?;
            cluster.load_image(&bytes::Bytes::from(archive))?
        }
        Which::Any(_) => {
            single_threaded()?.block_on(async { images::load(&access::open(target)?, &archive).await })?
        }
    };
    for name in names {
        println!("{name}");
        if name.ends_with(":latest") {
            println!("  pods need `imagePullPolicy: IfNotPresent` for it; otherwise it is pulled");
        }
    }
    Ok(())
}
