//! What both directions need when one control plane takes over from the other.

use super::kubeadm::endpoint_in;
use anyhow::Context as _;
use kubeclient::Credentials;
use std::collections::BTreeSet;
use std::path::Path;
use std::time::Duration;
use support::Env;
use trireme_config::api;
use trireme_config::machine::{Directories, Part};
use trireme_host::files;
use trireme_machines::ownership::{CLAIMS, Ownership};
use trireme_machines::restore::Exchange;
use trireme_machines::{processes, systemd};

/// Allows for a load balancer's health checks, and for an election of the holder of a virtual IP.
const ENDPOINT_TIMEOUT: Duration = Duration::from_secs(120);

/// Waits until the endpoints in kubeadm's kubeconfigs answer.
/// That of `admin.conf` is the one that workers use.
pub async fn wait_for_endpoints(
    env: &Env,
    directory: &Path,
    ca_pem: &str,
    credentials: &Credentials,
) -> anyhow::Result<()> {
    let mut endpoints = BTreeSet::new();
    for name in ["kubelet.conf", "admin.conf"] {
        endpoints.extend(endpoint_in(&directory.join(name))?);
    }
    for address in endpoints {
        let client = api::client(env, std::slice::from_ref(&address), ca_pem, credentials.clone())?;
        api::wait_until_ready(&client, ENDPOINT_TIMEOUT).await.with_context(|| {
            format!("the API server runs, but the kubelets' endpoint {address} doesn't answer; check its load balancer or virtual IP")
        })?;
    }
    Ok(())
}

/// Stops this machine's server for good, and sets its keys and store aside.
pub async fn retire_server(directories: &Directories) -> anyhow::Result<()> {
    if systemd::is_installed(&directories.pki, Part::Server) {
        systemd::remove(Part::Server)?;
    }
    processes::stop(&directories.pki).await?;
    // An exchange for nothing leaves the directories empty.
    let exchange = Exchange::begin(directories)?;
    for remark in exchange.swap(&mut Ownership::load(directories)?)? {
        println!("  {remark}");
    }
    files::remove(&directories.config(Part::Server))?;
    exchange.finish()?;
    files::remove(&directories.pki.join(CLAIMS))
}
