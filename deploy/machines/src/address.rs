//! The address of this machine, and what happens when it changes.
//!
//! - A worker whose address was auto-detected switches to a new address by itself. A separate file records
//!   that the address was auto-detected, so that the configuration has only flags. An
//!   address that the user has set or edited is never changed.
//! - A server's address changes only through `init` or `join` with `--address`.

use crate::restart::Restart;
use crate::setup::write_kubeconfig;
use anyhow::Context as _;
use jiff::Timestamp;
use nodeagent_server::CertificatePurpose;
use std::net::IpAddr;
use std::path::Path;
use std::time::Duration;
use tokio::net::TcpStream;
use tokio::time::{sleep, timeout};
use trireme_config::configuration::api_servers;
use trireme_config::flags::{Agent, Server};
use trireme_config::machine::{self, Part};
use trireme_config::pki::{Holder, Pki};
use trireme_config::saved;
use trireme_host::ip::is_local;
use trireme_host::output::explain;
use trireme_host::{files, yaml_edit};

/// File that records the auto-detected address. During a change, it holds the old and the new
/// address, one per line.
const DETECTED: &str = "detected-address";
const POLL_INTERVAL: Duration = Duration::from_secs(2);
const CONNECT_TIMEOUT: Duration = Duration::from_secs(3);

/// Records a worker's auto-detected address. `None` records that the user chose the address.
pub fn note_detected(pki: &Path, address: Option<IpAddr>) -> anyhow::Result<()> {
    match address {
        Some(address) => files::write(
            &pki.join(DETECTED),
            format!("{address}\n").as_bytes(),
            files::PUBLIC,
        ),
        None => files::remove(&pki.join(DETECTED)),
    }
}

/// Whether `address` was auto-detected, so that the worker replaces it when the machine's address changes.
pub fn is_detected(pki: &Path, address: IpAddr) -> bool {
    let noted = std::fs::read_to_string(pki.join(DETECTED)).unwrap_or_default();
    noted.lines().any(|line| line.parse() == Ok(address))
}

/// Whether the agent's auto-detected address is no longer assigned to this machine.
/// The agent must then wait for [`follow`] before it starts.
pub fn is_lost(agent: &Agent) -> bool {
    followed_in(agent).is_some() && !is_local(agent.address)
}

/// Waits until the agent's address is no longer assigned to this machine, then saves the new address in the
/// configuration and returns.
pub async fn follow(agent: &Agent) -> Restart {
    let Some(pki) = followed_in(agent) else {
        return std::future::pending().await;
    };
    let mut told = String::new();
    loop {
        if !is_local(agent.address) {
            match change(pki, agent).await.map_err(|error| explain(&error)) {
                Ok(address) => {
                    tracing::info!(from = %agent.address, to = %address, "the machine has a new address");
                    return Restart;
                }
                Err(error) if error == told => {}
                Err(error) => {
                    tracing::warn!(error, lost = %agent.address, "failed to find the machine's new address");
                    told = error;
                }
            }
        }
        sleep(POLL_INTERVAL).await;
    }
}

/// Returns the directory of the agent's configuration if its address was auto-detected.
fn followed_in(agent: &Agent) -> Option<&Path> {
    let file = agent.file.config.as_deref()?;
    let pki = file.parent()?;
    (file == machine::config(pki, Part::Agent) && is_detected(pki, agent.address)).then_some(pki)
}

async fn change(pki: &Path, agent: &Agent) -> anyhow::Result<IpAddr> {
    let address = source(agent).await.context("no server can be reached")?;
    let both = format!("{}\n{address}\n", agent.address);
    files::write(&pki.join(DETECTED), both.as_bytes(), files::PUBLIC)?;
    forget_serving_certificate(agent)?;
    yaml_edit::change(&machine::config(pki, Part::Agent), &|_| false, |settings| {
        settings.insert("address".to_owned(), address.to_string().into());
        Ok(())
    })?;
    note_detected(pki, Some(address))?;
    Ok(address)
}

/// Returns the source address of a successful connection to a server.
/// A route lookup isn't enough, because the route may use a link that doesn't reach the server.
async fn source(agent: &Agent) -> Option<IpAddr> {
    let network = &agent.network;
    for server in api_servers(agent) {
        if let Ok(Ok(stream)) = timeout(CONNECT_TIMEOUT, TcpStream::connect(&server)).await
            && let IpAddr::V4(address) = stream.local_addr().ok()?.ip()
            && !network.pod_cidr.v4.contains(&address)
            && !network.service_cidr.v4.contains(&address)
        {
            return Some(address.into());
        }
    }
    None
}

/// Deletes the agent's serving certificate, so that it requests one for its new address at the next start.
pub fn forget_serving_certificate(agent: &Agent) -> anyhow::Result<()> {
    files::remove(&CertificatePurpose::Serving.file(&agent.directories.data))
}

/// Issues a server's certificates for its new address and endpoints.
/// The `former` address is dropped from them, because another machine may get it.
///
/// # Errors
/// Fails if the CA keys are missing, or a file can't be written.
pub fn certify(server: &Server, former: Option<IpAddr>) -> anyhow::Result<()> {
    let pki = Pki::new(&server.keys.pki).with_validity(server.certificate_validity);
    let holders = server.holders();
    anyhow::ensure!(
        pki.can_issue(holders),
        "the keys of the CAs aren't in {}",
        server.keys.pki.display()
    );
    let mut names = saved::names(server)?;
    if let Some(former) = former {
        let kept = pki.api_server_names()?.into_iter();
        let kept: Vec<_> = kept
            .filter(|name| *name != former.to_string() && !names.own.contains(name))
            .collect();
        names.own.extend(kept);
        // Delete the old certificates, because reissued ones would inherit their subject alternative names.
        for holder in [Holder::ApiServer, Holder::StoreMember] {
            files::remove(&pki.identity_files(holder).cert)?;
        }
    }
    pki.issue(holders, &names, Timestamp::now())?;
    if server.store_only {
        return Ok(());
    }
    write_kubeconfig(&server.keys.pki, server)
}
