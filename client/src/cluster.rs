//! What the commands need of a cluster. The binary chooses the cluster, and knows where its keys are.

use crate::advice::Names;
use diagnosis_core::Report;
use futures::future::LocalBoxFuture;
use kubeclient::Credentials;
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use std::path::PathBuf;

/// The chosen cluster. A command connects only after it has checked its arguments.
pub trait Cluster {
    fn names(&self) -> Names;

    /// Returns a connection with the user's own rights.
    fn as_user(&self) -> anyhow::Result<Connection>;

    /// Like [`Self::as_user`], but also fails at once for the context of a stopped local cluster, whose address
    /// would lead to some other network.
    fn connect(&self) -> anyhow::Result<Connection>;

    fn as_administrator(&self) -> anyhow::Result<kube::Client>;

    /// Returns `host:port` of each API server, with the administrator's client for it alone.
    fn api_servers(&self) -> LocalBoxFuture<'_, anyhow::Result<Vec<(String, kube::Client)>>>;

    /// Asks the store's members and each API server. The report is empty without the cluster's keys.
    fn diagnose_directly(&self) -> LocalBoxFuture<'_, anyhow::Result<Report>>;

    /// Returns the last revisions of the cluster's settings, newest first. They are read as the user.
    fn revisions(&self) -> LocalBoxFuture<'_, anyhow::Result<Vec<Revision>>>;

    /// Returns the log file of each component, or `None` if the components log to the journal.
    fn log_files(&self) -> Option<Vec<(String, PathBuf)>>;
}

/// A client for a context of a kubeconfig.
pub struct Connection {
    pub client: kube::Client,
    /// The API's address, as `host:port`.
    pub server: String,
    pub context: String,
    /// The namespace of a command without `--namespace`.
    pub namespace: String,
    pub credentials: Credentials,
}

/// The settings that a revision has changed. Nodes may read it, so it has no values.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Revision {
    pub revision: u64,
    /// In seconds since the Unix epoch.
    pub time: i64,
    pub keys: BTreeSet<String>,
}
