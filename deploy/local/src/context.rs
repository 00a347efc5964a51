//! Writes the kubeconfig context of a local cluster.

use crate::profile;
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
