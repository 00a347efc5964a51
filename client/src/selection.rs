//! Adds the flags that select a cluster to a command.

use clap::Args;

/// A command's own flags, and the flags `S` that select its cluster. Those are the binary's, because only it
/// knows how clusters are set up.
#[derive(Debug, Args)]
pub struct On<T: Args, S: Args> {
    #[command(flatten)]
    pub options: T,
    #[command(flatten)]
    pub selection: S,
}
