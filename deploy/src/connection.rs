//! Hands the chosen cluster to the client's commands.

use diagnosis_core::Report;
use futures::future::LocalBoxFuture;
use std::cell::OnceCell;
use std::path::PathBuf;
use trireme_client::advice::Names;
use trireme_client::cluster::{Cluster, Connection, Revision};
use trireme_config::kubeconfig::Selection;
use trireme_local::{access, choice};
use trireme_machines::access::Access;
use trireme_machines::cli::{Cluster as Which, Target};
use trireme_machines::convergence::directive::last_changes;
use trireme_machines::overview::Overview;

/// Credentials are read once, because a kubeconfig's plugin may ask the user for them.
pub struct ChosenCluster {
    target: Target,
    user: OnceCell<Selection>,
    administrator: OnceCell<Access>,
}

impl ChosenCluster {
    pub fn new(target: Target) -> Self {
        Self {
            target,
            user: OnceCell::new(),
            administrator: OnceCell::new(),
        }
    }

    fn user(&self) -> anyhow::Result<&Selection> {
        get_or_try_init(&self.user, || access::as_user(&self.target))
    }

    fn administrator(&self) -> anyhow::Result<&Access> {
        get_or_try_init(&self.administrator, || access::open(&self.target))
    }
}

impl Cluster for ChosenCluster {
    fn names(&self) -> Names {
        choice::names(&self.target.cluster())
    }

    fn as_user(&self) -> anyhow::Result<Connection> {
        let user = self.user()?;
        Ok(Connection {
            client: Access::remote(&user.access)?.client,
            server: user.access.server.clone(),
            context: user.context.clone(),
            namespace: user.namespace.as_deref().unwrap_or("default").to_owned(),
            credentials: user.access.credentials.clone(),
        })
    }

    fn connect(&self) -> anyhow::Result<Connection> {
        access::with_keys(self.user()?, &self.target)?;
        self.as_user()
    }

    fn as_administrator(&self) -> anyhow::Result<kube::Client> {
        Ok(self.administrator()?.client.clone())
    }

    fn api_servers(&self) -> LocalBoxFuture<'_, anyhow::Result<Vec<(String, kube::Client)>>> {
        Box::pin(async {
            let access = self.administrator()?;
            let with_client = |server: String| access.client_of(&server).map(|client| (server, client));
            access.api_servers().await?.into_iter().map(with_client).collect()
        })
    }

    fn diagnose_directly(&self) -> LocalBoxFuture<'_, anyhow::Result<Report>> {
        Box::pin(async {
            let access = access::with_keys(self.user()?, &self.target)?;
            Ok(match access.keys {
                Some(_) => Overview::read(&access, &[]).await.diagnosis,
                None => Report::default(),
            })
        })
    }

    fn revisions(&self) -> LocalBoxFuture<'_, anyhow::Result<Vec<Revision>>> {
        Box::pin(async { last_changes(&self.as_user()?.client).await })
    }

    fn log_files(&self) -> Option<Vec<(String, PathBuf)>> {
        let Which::Local(name) = self.target.cluster() else {
            return None;
        };
        let Ok(cluster) = trireme_local::cluster::Cluster::open(&name) else {
            return Some(Vec::new());
        };
        let names = cluster.components().into_iter().map(|(name, _)| name);
        Some(
            names
                .map(|name| (name.clone(), cluster.processes.log(&name)))
                .collect(),
        )
    }
}

fn get_or_try_init<T>(cell: &OnceCell<T>, open: impl FnOnce() -> anyhow::Result<T>) -> anyhow::Result<&T> {
    match cell.get() {
        Some(value) => Ok(value),
        None => open().map(|value| cell.get_or_init(|| value)),
    }
}
