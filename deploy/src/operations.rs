//! Commands that maintain a cluster.

pub mod access;
pub mod backup;
pub mod cli;
pub mod images;
mod keys;
pub mod leaders;
pub mod overview;
pub mod reset_quorum;
pub mod restore;
pub mod upgrade;

use crate::{commands, founding};
use cli::{Backup, Command};

/// Does what the command says.
///
/// # Errors
/// The command's own.
pub fn run(command: Command) -> anyhow::Result<()> {
    match command {
        Command::Keys(options) => keys::run(&options),
        Command::Backup(Backup::Save(options)) => commands()?.block_on(backup::save(&options)),
        Command::Backup(Backup::Schedule(options)) => backup::schedule::set(&options),
        Command::Restore(options) => founding::runtime()?.block_on(restore::restore(&options)),
        Command::Upgrade(options) => commands()?.block_on(upgrade::upgrade(&options)),
    }
}
