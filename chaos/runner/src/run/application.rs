//! The probes, checks and invariants that monitor the user's application.

use crate::check::Check;
use crate::cli::Run;
use crate::cluster::Cluster;
use crate::probe::Probe;
use anyhow::Context as _;
use chaos_engine::{Journal, Source};
use std::sync::Arc;
use std::time::Duration;
use tokio::task::JoinSet;
use trireme_host::requests;

pub struct Application {
    probes: Vec<Arc<Probe>>,
    checks: Vec<Check>,
}

impl Application {
    /// Creates the probes and checks, and waits until each has succeeded once.
    pub async fn find(cluster: &dyn Cluster, options: &Run, time_limit: Duration) -> anyhow::Result<Self> {
        let failing = |what: &dyn std::fmt::Display| format!("{what} doesn't succeed before any fault");
        let max_outage = options.rules().max_outage;
        let mut probes = Vec::new();
        let mut checks = Vec::new();
        for url in &options.probes {
            let probe = Probe::new(cluster, url, max_outage).await?;
            let answered = requests::wait_for(time_limit, || async { Ok(probe.attempt().await) });
            answered.await.with_context(|| failing(&probe))?;
            probes.push(Arc::new(probe));
        }
        let profile = &cluster.inventory().name;
        let given = options
            .checks
            .iter()
            .map(|command| Check::new(profile, command, max_outage));
        for check in given.chain(
            options
                .invariants
                .iter()
                .map(|command| Check::invariant(profile, command)),
        ) {
            check
                .await_success(time_limit)
                .await
                .with_context(|| failing(&check))?;
            checks.push(check);
        }
        Ok(Self { probes, checks })
    }

    pub fn start(self, journal: &Journal, observers: &mut JoinSet<()>) {
        for probe in self.probes {
            let series = journal.add_series(&probe.to_string(), Source::Application);
            observers.spawn(probe.repeat(journal.clone(), series));
        }
        for check in self.checks {
            let series = journal.add_series(&check.to_string(), check.source);
            observers.spawn(check.repeat(journal.clone(), series));
        }
    }
}
