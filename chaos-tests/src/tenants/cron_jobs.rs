//! Has a CronJob that forbids concurrent runs, and makes the next run due as soon as one has started.
//!
//! A CronJob runs at most once a minute, which is too rare for a world. So this one last ran half a day ago,
//! and each new schedule names the minute after the last run. Without the time of that change, the controller
//! catches up on that run.

use super::requests::path_of;
use super::{Tenant, exiting_pod};
use crate::fields::{items, outcome, text};
use anyhow::ensure;
use jiff::{SignedDuration, Timestamp, Unit};
use serde_json::json;

const CRON_JOBS: &str = "/apis/batch/v1/namespaces/cron-jobs/cronjobs";
const JOBS: &str = "/apis/batch/v1/namespaces/cron-jobs/jobs";

pub(super) async fn run(tenant: &Tenant) {
    let now = tenant.env.clock.now();
    let mut due = now.round(Unit::Minute).unwrap_or(now) - SignedDuration::from_hours(12);
    let cron = json!({"metadata": {"name": "report"}, "spec": {
        "schedule": daily_at(due),
        "timeZone": "UTC",
        "concurrencyPolicy": "Forbid",
        "successfulJobsHistoryLimit": 1,
        "failedJobsHistoryLimit": 0,
        "jobTemplate": {"spec": {"backoffLimit": 0, "template": exiting_pod("report", 0, 1)}},
    }});
    let path = path_of(CRON_JOBS, &tenant.create(CRON_JOBS, &cron).await);
    let backdated = json!({"status": {"lastScheduleTime": due.to_string()}});
    tenant.change(&format!("{path}/status"), &backdated).await;
    while tenant.next_round().await.is_some() {
        for _ in 0..2 {
            due += SignedDuration::from_mins(1);
            tenant
                .change(&path, &json!({"spec": {"schedule": daily_at(due)}}))
                .await;
            let unmarked = json!({"metadata": {"annotations": {"trireme.io/schedule-changed": ""}}});
            tenant.change(&path, &unmarked).await;
            let starts = async || {
                let status = tenant.get(&path).await?["status"].take();
                ensure!(text(&status, "/lastScheduleTime") == due.to_string(), "{status}");
                Ok(())
            };
            tenant
                .until_due("a CronJob starts the run that is due", starts)
                .await;
        }
    }
    let is_tidy = async || {
        let status = tenant.get(&path).await?["status"].take();
        ensure!(items(&status, "/active").is_empty(), "{status}");
        let outcomes: Vec<_> = tenant.list(JOBS).await?.iter().map(outcome).collect();
        ensure!(matches!(outcomes[..], [] | [Some("Complete")]), "{outcomes:?}");
        Ok(())
    };
    tenant
        .until_due("a CronJob keeps only the Jobs of its history", is_tidy)
        .await;
}

fn daily_at(time: Timestamp) -> String {
    time.strftime("%-M %-H * * *").to_string()
}
