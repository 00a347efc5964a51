//! Access to a local cluster for non-root users, through the context that `sudo trireme up` added to their
//! kubeconfig. Outside of its enclosure, a cluster is reached in the same way.

use crate::enclosure::Enclosure;
use crate::{network, profile};
use anyhow::{Context as _, ensure};
use k8s_openapi::api::core::v1::Node;
use kube::ResourceExt as _;
use kube::api::Api;
use std::net::Ipv4Addr;
use trireme_config::simulated_nodes::real_nodes;
use trireme_config::{api, kubeconfig};
use trireme_machines::access::Access;
use trireme_machines::setup::CONTROL_PLANE;

pub struct UserAccess {
    name: String,
    pub context: String,
    pub entry: kubeconfig::Access,
    pub enclosure: Option<Enclosure>,
}

impl UserAccess {
    /// Reads the cluster's context from the user's kubeconfig.
    /// Returns `None` if the user may read the cluster's own files.
    ///
    /// # Errors
    /// When the user's kubeconfig has no context for the cluster.
    pub fn of(name: &str) -> anyhow::Result<Option<Self>> {
        let enclosure = Enclosure::find(name)?;
        if enclosure.is_none() && !profile::is_hidden(name) {
            return Ok(None);
        }
        let context = profile::context(name);
        let entry = kubeconfig::read_context(&kubeconfig::path()?, &context).with_context(|| {
            let remedy = match enclosure {
                Some(_) => format!("`trireme update-context -p {name}` adds it"),
                None => format!(
                    "`trireme up -p {name}` creates one of your own. For root's, use sudo, or add it with \
                     `sudo trireme update-context -p {name}`"
                ),
            };
            format!("your kubeconfig has no cluster `{name}`; {remedy}")
        })?;
        // An enclosure is reached only through its relay.
        anyhow::ensure!(
            enclosure.is_none() || entry.server.starts_with("127.0.0.1:"),
            crate::context::taken(name)
        );
        Ok(Some(Self {
            name: name.to_owned(),
            context,
            entry,
            enclosure,
        }))
    }

    pub fn is_stopped(&self) -> bool {
        match &self.enclosure {
            Some(enclosure) => !enclosure.is_open(),
            None => !network::namespace_exists(&profile::lan_namespace(&self.name)),
        }
    }

    /// # Errors
    /// When the cluster is stopped.
    pub fn ensure_started(&self) -> anyhow::Result<()> {
        let sudo = if self.enclosure.is_some() { "" } else { "sudo " };
        ensure!(
            !self.is_stopped(),
            "cluster `{0}` is stopped; `{sudo}trireme start -p {0}` starts it",
            self.name
        );
        Ok(())
    }

    /// # Errors
    /// When the cluster is stopped, or the credentials can't be used.
    pub fn access(&self) -> anyhow::Result<Access> {
        self.ensure_started()?;
        Access::remote(&self.entry)
    }
}

/// The addresses of the real nodes, workers first.
pub async fn node_addresses(client: &kube::Client) -> anyhow::Result<Vec<Ipv4Addr>> {
    let nodes = api::bounded(Api::<Node>::all(client.clone()).list(&real_nodes())).await?;
    let mut nodes = nodes.items;
    nodes.sort_by_key(|node| node.labels().contains_key(CONTROL_PLANE));
    let addresses = nodes
        .iter()
        .filter_map(|node| api::internal_address(node)?.parse().ok());
    Ok(addresses.collect())
}
