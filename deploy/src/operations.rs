//! Commands that maintain a cluster.

use std::process::ExitCode;
use trireme_config::machine::Directories;
use trireme_host::runtime::{self, single_threaded};
use trireme_kubeadm::export::export;
use trireme_kubeadm::import::import;
use trireme_local::cluster::Cluster;
use trireme_local::{access, apply, store, upgrade};
use trireme_machines::chosen::{self, Cluster as Which};
use trireme_machines::cli::Output;
use trireme_machines::cli::operations::{Backup, Command, Keys, Kubeadm, Server};
use trireme_machines::rejoin::rejoin;
use trireme_machines::reset_quorum::reset_quorum;
use trireme_machines::{commands, keys, server_data, servers};

/// Runs a maintenance command, such as `keys`, `backup` or `upgrade`.
pub fn run(mut command: Command) -> anyhow::Result<ExitCode> {
    match &mut command {
        Command::Backup(Backup::Restore(options)) => server_data::resolve_flag(&mut options.machine)?,
        Command::Kubeadm(Kubeadm::Import(options)) => server_data::resolve(&mut options.directories)?,
        _ => {}
    }
    let done = match command {
        Command::Apply(options) => single_threaded()?.block_on(apply::run(&options)),
        // clap's own rule for this would also refuse `keys -p NAME list`.
        Command::Keys(Keys {
            command: Some(_),
            make: Some(_),
        }) => {
            anyhow::bail!(
                "--pki and --address before a subcommand create keys; put the subcommand's flags after it"
            )
        }
        // Without a subcommand, no cluster is chosen.
        Command::Keys(options)
            if options.command.is_some()
                && let Which::Local(name) = chosen::get() =>
        {
            return trireme_local::keys::run(name, &options);
        }
        Command::Keys(options) => keys::run(&options, None),
        Command::Remove(options) => single_threaded()?.block_on(servers::remove_machine(&options)),
        Command::Server(Server::List {
            directories, output, ..
        }) => list_servers(&directories, output),
        Command::Server(Server::Rejoin { directories }) => {
            runtime::multi_threaded()?.block_on(rejoin(&directories))
        }
        Command::Server(Server::ResetQuorum { directories }) => {
            runtime::multi_threaded()?.block_on(reset_quorum(&directories))
        }
        Command::Store(command) => single_threaded()?.block_on(store::run(&command)),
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
        Command::Backup(Backup::Restore(options)) => {
            runtime::multi_threaded()?.block_on(commands::restore(&options))
        }
        Command::Kubeadm(Kubeadm::Import(options)) => runtime::multi_threaded()?.block_on(import(&options)),
        Command::Kubeadm(Kubeadm::Export(options)) => {
            runtime::multi_threaded()?.block_on(export(&options, access::open))
        }
        Command::Upgrade(options) => single_threaded()?.block_on(upgrade::upgrade(&options)),
    };
    done.map(|()| ExitCode::SUCCESS)
}

/// Runs `trireme server list`.
fn list_servers(directories: &Directories, output: Output) -> anyhow::Result<()> {
    runtime::multi_threaded()?.block_on(async {
        match chosen::get() {
            Which::Local(name) => servers::list_of(&Cluster::open(name)?.access()?, output).await,
            Which::Any(_) => servers::list(directories, output).await,
        }
    })
}
