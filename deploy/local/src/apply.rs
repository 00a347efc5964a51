//! `trireme apply`, for local clusters and others.

use crate::addons::declared;
use crate::cluster::Cluster;
use crate::{access, twin};
use trireme_config::config_file::cluster;
use trireme_host::output::print_json;
use trireme_machines::cli::Cluster as Which;
use trireme_machines::cli::operations::Apply;
use trireme_machines::{commands, convergence};

/// Gives a cluster the settings, the release and the add-ons of a cluster file.
pub async fn run(options: &Apply) -> anyhow::Result<()> {
    let Some(path) = &options.file else {
        return print_json(&cluster::schema());
    };
    let mut file = convergence::apply::read(path)?;
    let addons = file.addons.as_deref().map(declared::parse).transpose()?;
    let access = access::open(&options.target)?;
    let which = options.target.cluster();
    if let Which::Local(name) = &which {
        file = twin::adapt(&file, &Cluster::open(name)?.profile);
    }
    let mut differs = commands::follow(&access, &file, options.dry_run).await?;
    if let Some(wanted) = addons {
        differs |= declared::apply(&access.client, &wanted, &which, options.dry_run).await?;
    }
    if !differs {
        println!("nothing to change");
    } else if options.dry_run {
        println!("a dry run changes nothing");
    }
    Ok(())
}
