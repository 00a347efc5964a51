//! Commands that maintain a cluster.

use crate::cli::Listing;
use std::path::Path;
use trireme_config::machine::Directories;
use trireme_host::runtime::{self, single_threaded};
use trireme_local::cluster::Cluster;
use trireme_local::profile::Profile;
use trireme_local::{access, apply, upgrade};
use trireme_machines::cli::DEFAULT_PROFILE;
use trireme_machines::cli::operations::{Backup, Command};
use trireme_machines::{commands, keys, server_data, servers};

/// Runs a maintenance command: `keys`, `backup`, `restore`, `import`, `export` or `upgrade`.
pub fn run(mut command: Command) -> anyhow::Result<()> {
    match &mut command {
        Command::Restore(options) => server_data::resolve_flag(&mut options.machine)?,
        Command::Import(options) => server_data::resolve(&mut options.directories)?,
        _ => {}
    }
    match command {
        Command::Apply(options) => single_threaded()?.block_on(apply::run(&options)),
        Command::Keys(options) => keys::run(&options, |profile, pki| {
            Ok(local_cluster(profile, pki)?.map(|cluster| cluster.profile.pki()))
        }),
        Command::Remove(options) => {
            single_threaded()?.block_on(trireme_machines::revocation::remove(&options))
        }
        Command::Backup(Backup::Save(options)) => {
            single_threaded()?.block_on(commands::save(&options, access::open))
        }
        Command::Backup(Backup::List(options)) => {
            single_threaded()?.block_on(commands::list_backups(&options, access::open))
        }
        Command::Backup(Backup::Verify(options)) => {
            single_threaded()?.block_on(commands::verify_backup(&options, access::open))
        }
        Command::Backup(Backup::Schedule(options)) => {
            single_threaded()?.block_on(commands::schedule(&options))
        }
        Command::Backup(Backup::Key(options)) => single_threaded()?.block_on(commands::backup_key(&options)),
        Command::Restore(options) => runtime::multi_threaded()?.block_on(commands::restore(&options)),
        Command::Import(options) => runtime::multi_threaded()?.block_on(commands::import(&options)),
        Command::Export(options) => {
            runtime::multi_threaded()?.block_on(commands::export(&options, access::open))
        }
        Command::Upgrade(options) => single_threaded()?.block_on(upgrade::upgrade(&options)),
    }
}

/// Runs `trireme server list`.
pub fn list_servers(directories: &Directories, listing: Listing) -> anyhow::Result<()> {
    runtime::multi_threaded()?.block_on(async {
        match local_cluster(listing.profile.as_deref(), &directories.pki)? {
            Some(cluster) => servers::list_of(&cluster.access()?, listing.output).await,
            None => servers::list(directories, listing.output).await,
        }
    })
}

/// Opens the named local cluster. Without a name, opens the default one if this machine has no
/// keys of its own.
fn local_cluster(profile: Option<&str>, pki: &Path) -> anyhow::Result<Option<Cluster>> {
    let has_no_keys =
        pki == Path::new(keys::DIRECTORY) && pki.read_dir().is_ok_and(|mut files| files.next().is_none());
    match profile {
        Some(name) => Cluster::open(name).map(Some),
        None if has_no_keys && Profile::load(DEFAULT_PROFILE)?.is_some() => {
            Cluster::open(DEFAULT_PROFILE).map(Some)
        }
        None => Ok(None),
    }
}
