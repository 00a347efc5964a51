//! A virtual IP for the API servers. The server that holds a Lease assigns the address to itself and
//! announces it by ARP.
//!
//! - A server competes for the Lease only through its own API server, so the address is always on
//!   a working server.
//! - A server releases the address by itself as soon as its Lease renewals are no longer stored.
//! - The address has a lifetime in the kernel, so it also expires if the process is killed or hangs.

mod arp;
mod machine;

use anyhow::Context as _;
use k8s_openapi::api::coordination::v1::Lease;
use kube::runtime::watcher;
use kube::{Api, Client};
use kubeclient::{Informer, LeaderElection, LeaderElectionConfig, LeaseRecord};
use machine::Machine;
use std::io;
use std::time::Duration;
use support::Env;
use support::panics::supervise;
use tokio::time::{Instant, sleep, sleep_until};
use tokio_util::sync::CancellationToken;
use trireme_config::api;
use trireme_config::flags::{Server, VirtualIp};

const LEASE: &str = "trireme-virtual-ip";
/// How often the address is renewed in the kernel.
const REFRESH_INTERVAL: Duration = Duration::from_millis(500);
/// The interval between gratuitous ARP announcements. During the first interval, a new holder announces the
/// address at every refresh, because packets get lost and the former holder may still answer ARP requests.
const ANNOUNCE_INTERVAL: Duration = Duration::from_secs(5);
/// How long a server that failed to hold the address waits before it competes again.
const FAILURE_BACKOFF: Duration = Duration::from_secs(2);

/// Checks that a new cluster can use the address.
///
/// # Errors
/// Fails if the address is in use, or isn't in one of this machine's subnets.
pub fn check(flag: VirtualIp) -> anyhow::Result<()> {
    flag.virtual_ip.map_or(Ok(()), machine::check)
}

/// Competes for the virtual IP until cancelled.
///
/// # Errors
/// Fails if the server has no virtual IP, or its keys can't be read.
pub async fn run(server: Server, cancel: CancellationToken) -> anyhow::Result<()> {
    let env = Env::production();
    let address = server.virtual_ip.virtual_ip;
    let machine = Machine {
        address: address.context("no virtual IP is set")?,
    };
    let client = api::of_server(&env, &server)?;
    supervise("virtual IP", || {
        keep(&machine, &client, &server.name, &env, &cancel)
    })
    .await;
    Ok(())
}

/// Operations on this machine's virtual IP.
trait Address: Sync {
    /// Fails if the machine has no working link to the address's subnet.
    fn check_link(&self) -> io::Result<()>;
    /// Adds the address or renews its lifetime.
    fn hold(&self) -> impl Future<Output = io::Result<()>> + Send;
    fn announce(&self) -> impl Future<Output = io::Result<()>> + Send;
    fn release(&self) -> impl Future<Output = ()> + Send;
}

/// Competes for the address until cancelled. `client` must connect only to this machine's API server.
async fn keep(address: &impl Address, client: &Client, name: &str, env: &Env, cancel: &CancellationToken) {
    let config = LeaderElectionConfig::new(LEASE, name);
    let selection = watcher::Config::default().fields(&format!("metadata.name={LEASE}"));
    let lease = Informer::new(Api::namespaced(client.clone(), &config.namespace), selection, env);
    let election = LeaderElection::new(client.clone(), config, env);
    // An earlier process may have left the address assigned.
    address.release().await;
    let mut logged = None;
    while !cancel.is_cancelled() {
        let mut result = address.check_link();
        if result.is_ok()
            && let Some(leadership) = election.acquire(cancel).await
        {
            tracing::info!("holding the virtual IP");
            result = tokio::select! {
                biased;
                () = cancel.cancelled() => Ok(()),
                () = leadership.lost() => Ok(()),
                failed = hold(address, &lease, election.identity()) => failed,
            };
            address.release().await;
            leadership.release().await;
            tracing::info!("released the virtual IP");
        }
        let failure = result.err().map(|error| error.to_string());
        if let Some(error) = &failure {
            if logged != failure {
                tracing::warn!(error, "failed to hold the virtual IP");
            }
            cancel.run_until_cancelled(sleep(FAILURE_BACKOFF)).await;
        }
        logged = failure;
    }
}

/// Holds the address while the stored Lease names this server and hasn't expired. Returns only with an error.
async fn hold(address: &impl Address, lease: &Informer<Lease>, identity: &str) -> io::Result<()> {
    let mut changes = lease.subscribe();
    let mut stored = lease.store().list().pop();
    loop {
        // Keep waiting, because renewals may resume after a store outage.
        let Some(mut valid_until) = end_of(stored.as_deref(), identity) else {
            stored = changes.recv().await.new;
            continue;
        };
        let since = Instant::now();
        let mut announced_at = Instant::now();
        let mut due = Instant::now();
        loop {
            tokio::select! {
                biased;
                change = changes.recv() => match end_of(change.new.as_deref(), identity) {
                    Some(end) => valid_until = end,
                    None => break,
                },
                () = sleep_until(valid_until) => break,
                () = sleep_until(due) => {
                    address.hold().await?;
                    if since.elapsed() < ANNOUNCE_INTERVAL || announced_at.elapsed() >= ANNOUNCE_INTERVAL {
                        address.announce().await?;
                        announced_at = Instant::now();
                    }
                    due = Instant::now() + REFRESH_INTERVAL;
                }
            }
        }
        address.release().await;
        stored = None;
    }
}

/// Returns the expiry of a Lease that was just stored, if this server holds it.
fn end_of(lease: Option<&Lease>, identity: &str) -> Option<Instant> {
    let record = LeaseRecord::from_lease(lease?);
    (record.holder == identity).then(|| Instant::now() + record.duration)
}

#[cfg(test)]
mod tests;
