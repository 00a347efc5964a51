//! A CronJob that forbids concurrency has one unfinished Job at most, deletes only finished ones,
//! and forgets no run.
//!
//! Source: `docs/concepts/workloads/controllers/cron-jobs` of Kubernetes, "Concurrency policy" and "Jobs
//! history limits".

use super::Judged as _;
use super::{Change, Objects, text};
use crate::fields::outcome;
use chaos_store::Violation;

const CRON_JOBS: &str = "/registry/batch/cronjobs/";
const JOBS: &str = "/registry/batch/jobs/cron-jobs/";
const LAST_RUN: &str = "/status/lastScheduleTime";

pub(super) fn check(changes: &[Change]) -> Result<(), Violation> {
    let mut jobs = Objects::default();
    for change in changes {
        if change.is_of(JOBS) {
            jobs.apply(change);
            let unfinished = jobs.0.values().filter(|job| outcome(job).is_none());
            change.require(unfinished.count() <= 1, "the runs of a CronJob don't overlap")?;
            let had_finished = change.before.as_ref().and_then(outcome).is_some();
            change.require(
                had_finished || !change.begins_deletion(),
                "a CronJob deletes only finished Jobs",
            )?;
        } else if change.is_of(CRON_JOBS)
            && let (Some(before), Some(after)) = (&change.before, &change.after)
        {
            change.require(
                text(before, LAST_RUN) <= text(after, LAST_RUN),
                "a CronJob forgets no run",
            )?;
        }
    }
    Ok(())
}
