//! Commands that maintain a cluster.

use trireme_host::runtime::{self, single_threaded};
use trireme_local::{access, upgrade};
use trireme_machines::cli::operations::{Backup, Command};
use trireme_machines::migration::{export, import};
use trireme_machines::{backup, keys, restore};

/// Runs a maintenance command: `keys`, `backup`, `restore`, `import`, `export` or `upgrade`.
pub fn run(command: Command) -> anyhow::Result<()> {
    match command {
        Command::Keys(options) => keys::run(&options),
        Command::Backup(Backup::Save(options)) => {
            single_threaded()?.block_on(backup::save(&options, access::open))
        }
        Command::Backup(Backup::Schedule(options)) => backup::schedule::set(&options),
        Command::Restore(options) => runtime::multi_threaded()?.block_on(restore::restore(&options)),
        Command::Import(options) => runtime::multi_threaded()?.block_on(import::import(&options)),
        Command::Export(options) => single_threaded()?.block_on(export::export(&options, access::open)),
        Command::Upgrade(options) => single_threaded()?.block_on(upgrade::upgrade(&options)),
    }
}
