//! The client's part of the command line. The binary adds the flags that select a cluster.

use crate::cluster::Cluster;
use crate::{addons, dashboard, debug, history, release, undo, why};
use clap::Subcommand;
use std::process::ExitCode;

#[derive(Debug, Subcommand)]
pub enum Command {
    /// Show what is broken in a cluster, a namespace or an object, with cause, evidence and remedy
    Why(why::Why),
    /// List who changed what, or show one change
    History(history::History),
    /// Restore a changed or deleted object or namespace from the history, after a preview.
    ///
    /// An object that changes between the preview and the write is left alone. The writes aren't one
    /// transaction; if the undo of a deletion is interrupted, repeat it.
    ///
    /// Objects that have a controller are left to it, except for PVCs and Secrets. Pods and Jobs that had
    /// ended return only if you name them. So do roles, bindings and tokens that were deleted twice. What the
    /// garbage collector deleted with an owner, within an hour, returns too. The custom resources of a CRD
    /// follow after a second preview. The servers' settings and CAs in `kube-system` are left alone.
    ///
    /// A Service gets its cluster IP and node ports again, unless they are taken. A PV without its claim
    /// returns with the reclaim policy `Retain`. If you may not read PVs, a PVC stays pending until an
    /// administrator repeats the command. Earlier tokens of a recreated service account stay invalid.
    Undo(undo::Undo),
    /// Let the workloads of a restored copy run, after a list of the volumes that they share with the original
    Release(release::Release),
    /// Open the web console, signed in as the user of the kubeconfig
    Dashboard(dashboard::Dashboard),
    /// Add an Ingress controller, a registry, monitoring or logging to a cluster
    #[command(subcommand)]
    Addons(addons::Command),
    /// Collect diagnostic data for a bug report
    #[command(subcommand)]
    Debug(debug::Command),
}

impl Command {
    /// Runs the command, and returns its exit code.
    pub async fn run(&self, cluster: &dyn Cluster) -> anyhow::Result<ExitCode> {
        match self {
            Self::Why(options) => return why::run(options, cluster).await,
            Self::Undo(options) => return undo::run(options, cluster).await,
            Self::History(options) => history::run(options, cluster).await?,
            Self::Release(options) => release::run(options, cluster).await?,
            Self::Dashboard(options) => dashboard::open(options, cluster).await?,
            Self::Addons(command) => addons::run(command, cluster).await?,
            Self::Debug(command) => debug::run(command, cluster).await?,
        }
        Ok(ExitCode::SUCCESS)
    }
}
