//! The client's part of the command line.

use crate::cluster::Cluster;
use crate::selection::On;
use crate::{addons, dashboard, debug, history, release, undo, why};
use clap::{Args, Subcommand};
use std::process::ExitCode;

#[derive(Debug, Subcommand)]
pub enum Command<S: Args> {
    /// Show what is broken in a cluster, a namespace or an object, with cause, evidence and remedy
    Why(On<why::Why, S>),
    /// List who changed what, or show one change
    History(On<history::History, S>),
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
    Undo(On<undo::Undo, S>),
    /// Let the workloads of a restored copy run, after a list of the volumes that they share with the original
    Release(On<release::Release, S>),
    /// Open the web console, signed in as the user of the kubeconfig
    Dashboard(On<dashboard::Dashboard, S>),
    /// Add an Ingress controller, a registry, monitoring or logging to a cluster
    #[command(subcommand)]
    Addons(addons::Command<S>),
    /// Collect diagnostic data for a bug report
    #[command(subcommand)]
    Debug(debug::Command<S>),
}

impl<S: Args> Command<S> {
    /// Returns the flags that select the cluster.
    pub fn selection(&self) -> &S {
        match self {
            Self::Why(On { selection, .. })
            | Self::History(On { selection, .. })
            | Self::Undo(On { selection, .. })
            | Self::Release(On { selection, .. })
            | Self::Dashboard(On { selection, .. })
            | Self::Addons(
                addons::Command::List(On { selection, .. })
                | addons::Command::Enable(On { selection, .. })
                | addons::Command::Disable(On { selection, .. }),
            )
            | Self::Debug(debug::Command::Bundle(On { selection, .. })) => selection,
        }
    }

    /// Runs the command, and returns its exit code.
    pub async fn run(&self, cluster: &dyn Cluster) -> anyhow::Result<ExitCode> {
        match self {
            Self::Why(On { options, .. }) => return why::run(options, cluster).await,
            Self::Undo(On { options, .. }) => return undo::run(options, cluster).await,
            Self::History(On { options, .. }) => history::run(options, cluster).await?,
            Self::Release(On { options, .. }) => release::run(options, cluster).await?,
            Self::Dashboard(On { options, .. }) => dashboard::open(options, cluster).await?,
            Self::Addons(command) => addons::run(command, cluster).await?,
            Self::Debug(command) => debug::run(command, cluster).await?,
        }
        Ok(ExitCode::SUCCESS)
    }
}
