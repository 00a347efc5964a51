//! Collects the facts that a bug report needs.

mod archive;
mod bundle;
mod harmless;
mod mask;
mod secret_index;

use crate::cluster::Cluster;
use crate::selection::On;
use clap::{Args, Subcommand};
use std::path::PathBuf;

#[derive(Debug, Subcommand)]
pub enum Command<S: Args> {
    /// Write a support bundle for a bug report: versions, state, objects and logs, without Secrets
    Bundle(On<Bundle, S>),
}

#[derive(Debug, Args)]
pub struct Bundle {
    /// File to write [default: trireme-debug-TIME.tar.gz in the current directory]
    pub file: Option<PathBuf>,
    /// Number of recent lines of each log
    #[arg(long, value_name = "LINES", default_value_t = 5000)]
    pub tail: usize,
}

/// Runs a `trireme debug` subcommand.
pub async fn run(command: &Command<impl Args>, cluster: &dyn Cluster) -> anyhow::Result<()> {
    match command {
        Command::Bundle(On { options, .. }) => bundle::write(options, cluster).await,
    }
}
