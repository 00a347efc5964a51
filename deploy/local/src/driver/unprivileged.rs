//! The driver of clusters whose files this process can't read. It uses the context in the user's
//! kubeconfig, and sees no processes or faults.
//!
//! Commands that need more are sent into a sandbox before they get here, or else ask for root.
//!
//! Root may have clusters that aren't in the kubeconfig, so `status` for an unknown name exits with 1, not 5.

use super::namespaces::Namespaces;
use super::report::Report;
use super::{Driver, Operation};
use crate::cli::{Snapshot, Up};
use crate::sandbox::{self, Sandbox};
use crate::{context, network, profile};
use anyhow::{bail, ensure};
use trireme_config::config_file::cluster::ClusterFile;
use trireme_config::kubeconfig::{self, Destination};
use trireme_host::process::Processes;
use trireme_machines::overview::Overview;

/// The user's kubeconfig lacks the context of the cluster with this name.
#[derive(Debug, thiserror::Error)]
enum NoContext {
    #[error("your kubeconfig has no cluster `{0}`; `trireme profile update-context -p {0}` adds it")]
    Sandboxed(String),
    #[error(
        "cluster `{0}` belongs to root, and isn't in your kubeconfig; use sudo, or add it with \
         `sudo trireme profile update-context -p {0}`"
    )]
    OfRoot(String),
    /// A stopped cluster of root leaves no trace that a user could see.
    #[error(
        "you have no cluster `{0}`, and only root can tell whether root has one; use sudo, or create your own \
         with `trireme up -p {0}`"
    )]
    Unknown(String),
}

pub struct Unprivileged<'a>(pub Namespaces<'a>);

impl Unprivileged<'_> {
    fn name(&self) -> &str {
        self.0.0
    }

    fn read_context(&self) -> anyhow::Result<kubeconfig::Access> {
        let name = self.name();
        let sandbox = Sandbox::find(name)?;
        let context = profile::context(name);
        let path = kubeconfig::path()?;
        if !kubeconfig::contexts(&path)?.contains(&context) {
            let name = name.to_owned();
            bail!(match sandbox {
                Some(_) => NoContext::Sandboxed(name),
                None if self.is_started()? => NoContext::OfRoot(name),
                None => NoContext::Unknown(name),
            });
        }
        let entry = kubeconfig::read_context(&path, &context)?;
        // A sandbox is reached only through its relay.
        anyhow::ensure!(
            sandbox.is_none() || entry.server.starts_with("127.0.0.1:"),
            context::taken(name)
        );
        Ok(entry)
    }

    fn is_started(&self) -> anyhow::Result<bool> {
        Ok(match Sandbox::find(self.name())? {
            Some(found) => sandbox::is_open(&found)?,
            None => network::namespace_exists(&profile::lan_namespace(self.name())),
        })
    }
}

impl Driver for Unprivileged<'_> {
    fn up<'a>(&'a self, options: &'a Up, file: Option<&'a ClusterFile>) -> Operation<'a> {
        self.0.up(options, file)
    }

    fn stop(&self) -> Operation<'_> {
        self.0.stop()
    }

    fn delete(&self) -> Operation<'_> {
        self.0.delete()
    }

    fn snapshot<'a>(&'a self, command: &'a Snapshot) -> Operation<'a> {
        self.0.snapshot(command)
    }

    fn report(&self) -> Operation<'_, Report> {
        Box::pin(async move {
            let server = self.read_context()?.server;
            let overview = if self.is_started()? {
                Some(Overview::for_status(&self.access()?, &[]).await)
            } else {
                None
            };
            Ok(Report::new(self.name(), &server, overview))
        })
    }

    fn logs(&self, component: Option<&str>) -> anyhow::Result<(Processes, Vec<String>)> {
        self.0.logs(component)
    }

    fn write_kubeconfig(&self) -> anyhow::Result<()> {
        self.0.write_kubeconfig()
    }

    fn is_at(&self, destination: &Destination) -> bool {
        match Sandbox::find(self.name()) {
            Ok(Some(sandbox)) => destination.server == format!("127.0.0.1:{}", sandbox.record.api_port),
            _ => {
                destination.context == profile::context(self.name()) && context::is_local(&destination.server)
            }
        }
    }

    fn has_keys(&self) -> bool {
        false
    }

    fn entry(&self) -> anyhow::Result<kubeconfig::Access> {
        let name = self.name();
        let entry = self.read_context()?;
        let sudo = if sandbox::exists(name) { "" } else { "sudo " };
        ensure!(
            self.is_started()?,
            "cluster `{name}` is stopped; `{sudo}trireme start -p {name}` starts it"
        );
        Ok(entry)
    }
}
