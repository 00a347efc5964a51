//! Records the cluster's diagnosis during a run.

use crate::namespaces;
use chaos_engine::{Journal, Problem};
use std::time::Duration;
use tokio::time::sleep;
use trireme_client::diagnosis::{self, EVERYTHING};
use trireme_host::output::printable;

const POLL_INTERVAL: Duration = Duration::from_secs(3);

/// Runs until it is dropped. Failed requests are skipped, because the writers record the API's outages.
pub async fn watch(client: kube::Client, journal: Journal) {
    loop {
        if let Ok(report) = diagnosis::fetch(&client, EVERYTHING).await {
            let problems = report.problems.into_iter().map(|problem| Problem {
                rule: problem.rule,
                about: problem
                    .about
                    .map(|about| printable(&about.to_string()))
                    .unwrap_or_default(),
                cause: printable(&problem.cause),
                evidence: problem.evidence,
                remedy: problem.remedy,
                ..Problem::default()
            });
            // The test's own pods suffer from its faults too.
            let is_own = |problem: &Problem| problem.about.split(' ').any(namespaces::is_own);
            journal.note_problems(problems.filter(|problem| !is_own(problem)).collect());
        }
        sleep(POLL_INTERVAL).await;
    }
}
