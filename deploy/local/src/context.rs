//! Writes and removes the kubeconfig context of a local cluster.

use crate::profile;
use std::path::Path;
use trireme_config::kubeconfig;
use trireme_config::pki::{Holder, Pki};

/// Makes a cluster of any driver the current context of the user's kubeconfig.
pub fn write(name: &str, server: &str, pki: &Pki) -> anyhow::Result<()> {
    let entry = kubeconfig::Entry {
        name: &profile::context(name),
        server,
        ca_pem: &pki.ca()?,
        identity: &pki.identity(Holder::Admin)?,
    };
    kubeconfig::paths()?
        .iter()
        .try_for_each(|path| kubeconfig::add(path, &entry))
}

/// Removes the cluster's context. Root's and a user's cluster may have the same name, so one that leads
/// elsewhere stays.
pub fn remove(name: &str, server: &str, pki: &Pki) -> anyhow::Result<()> {
    for path in kubeconfig::paths()? {
        if !is_of_another(&path, name, server, pki) {
            kubeconfig::remove(&path, &profile::context(name))?;
        }
    }
    Ok(())
}

/// Fails if the context with the cluster's name leads to another cluster.
pub fn ensure_own(name: &str, server: &str, pki: &Pki) -> anyhow::Result<()> {
    anyhow::ensure!(
        !is_of_another(&kubeconfig::path()?, name, server, pki),
        taken(name)
    );
    Ok(())
}

pub fn taken(name: &str) -> String {
    format!(
        "the context `{}` of your kubeconfig belongs to another cluster; `trireme update-context -p {name}` replaces it",
        profile::context(name)
    )
}

/// A cluster may get another port or another CA, but not both between two writes of its context.
fn is_of_another(path: &Path, name: &str, server: &str, pki: &Pki) -> bool {
    let entry = kubeconfig::read_context(path, &profile::context(name));
    entry.is_ok_and(|entry| entry.server != server && pki.ca().ok() != Some(entry.ca_pem))
}
