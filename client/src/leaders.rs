//! Reports the elected leaders of the scheduler and the controllers, and whether they are healthy.
//!
//! The API server decides whether a lease has expired, so the clock of the administrator's
//! machine doesn't matter.

use anyhow::{Context as _, ensure};
use k8s_openapi::api::coordination::v1::Lease;
use k8s_openapi::api::core::v1::ComponentStatus;
use kube::Api;
use serde::Serialize;
use std::time::Duration;
use tokio::time::{Instant, sleep};
use trireme_host::output::explain;
use trireme_host::requests as api;

/// A normal leader change completes within this time.
pub const HANDOVER_TIMEOUT: Duration = Duration::from_secs(3);
const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// Each component's display name and upstream name.
const COMPONENTS: [(&str, &str); 2] = [("scheduler", "scheduler"), ("controllers", "controller-manager")];

#[derive(Debug, Serialize)]
pub struct Leader {
    pub of: &'static str,
    /// The holder of the lease, or `None` if there is none, as after a graceful shutdown.
    pub holder: Option<String>,
    pub healthy: bool,
    /// Why the leader isn't healthy.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub message: Option<String>,
}

impl std::fmt::Display for Leader {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(
            f,
            "{}: led by {}",
            self.of,
            self.holder.as_deref().unwrap_or("nobody")
        )?;
        match &self.message {
            Some(message) => write!(f, "; NOT WORKING: {message}"),
            None => Ok(()),
        }
    }
}

/// Returns the leaders once all are healthy, or in their current state after `time_limit`.
pub async fn within(client: &kube::Client, time_limit: Duration) -> Vec<Leader> {
    let deadline = Instant::now() + time_limit;
    loop {
        let leaders =
            futures::future::join_all(COMPONENTS.map(|(of, component)| leader(client, of, component))).await;
        if leaders.iter().all(|leader| leader.healthy) || Instant::now() >= deadline {
            return leaders;
        }
        sleep(POLL_INTERVAL).await;
    }
}

/// Waits until all leaders are healthy.
pub async fn wait(client: &kube::Client, time_limit: Duration) -> anyhow::Result<()> {
    for leader in within(client, time_limit).await {
        ensure!(leader.healthy, "{leader}");
    }
    Ok(())
}

async fn leader(client: &kube::Client, of: &'static str, component: &str) -> Leader {
    let (holder, works) = match holder(client, component).await {
        Ok(holder) => (Some(holder), works(client, component).await),
        Err(error) => (None, Err(error)),
    };
    Leader {
        of,
        holder,
        healthy: works.is_ok(),
        message: works.err().map(|error| explain(&error)),
    }
}

async fn holder(client: &kube::Client, component: &str) -> anyhow::Result<String> {
    let leases: Api<Lease> = Api::namespaced(client.clone(), "kube-system");
    let lease = api::bounded(leases.get_opt(&format!("kube-{component}"))).await?;
    let holder = lease.and_then(|lease| lease.spec?.holder_identity);
    holder
        .filter(|holder| !holder.is_empty())
        .context("no leader has been elected yet")
}

async fn works(client: &kube::Client, component: &str) -> anyhow::Result<()> {
    let statuses: Api<ComponentStatus> = Api::all(client.clone());
    let status = api::bounded(statuses.get(component)).await?;
    for condition in status.conditions.unwrap_or_default() {
        ensure!(
            condition.status == "True",
            "{}",
            condition.message.unwrap_or_default()
        );
    }
    Ok(())
}
