//! Determines which scheduled run of a CronJob is due. Source: `pkg/controller/cronjob/utils.go`
//! `mostRecentScheduleTime`, `nextScheduleTimeDuration` (1.36).

use controllers_runtime::object::MetaView;
use cron::Schedule;
use jiff::{SignedDuration, Timestamp};
use k8s_openapi::api::batch::v1::CronJob;
use kuberules::well_known::SCHEDULE_CHANGED;
use std::time::Duration;

/// Missing more runs than this causes a warning event, because a clock may be wrong.
const MANY_MISSED_RUNS: i64 = 100;
/// The CronJob is requeued this long after its scheduled time, to allow for clock skew.
const SKEW_ALLOWANCE: Duration = Duration::from_millis(100);

/// The state of a schedule at the current time.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct Due {
    /// The most recent scheduled time that has passed without a run.
    pub start: Option<Timestamp>,
    pub missed_many: bool,
}

/// The message is upstream's, which finds the same zero time twice.
#[derive(Debug, thiserror::Error)]
#[error("time difference between two schedules is less than 1 second")]
pub struct NeverDue;

/// Finds the run that is due at `now`.
///
/// # Errors
/// Fails if the schedule names no date that exists, such as 31 February.
pub fn due(cron: &CronJob, schedule: &Schedule, now: Timestamp) -> Result<Due, NeverDue> {
    let mut earliest = last_start(cron);
    if let Some(seconds) = cron.spec.starting_deadline_seconds {
        let oldest = now
            .checked_sub(SignedDuration::from_secs(seconds.max(0)))
            .unwrap_or(Timestamp::MIN);
        earliest = earliest.max(oldest);
    }
    let first = schedule.next(earliest).ok_or(NeverDue)?;
    if first > now {
        return Ok(Due::default());
    }
    let one = Due {
        start: Some(first),
        missed_many: false,
    };
    let Some(second) = schedule.next(first).filter(|second| *second <= now) else {
        return Ok(one);
    };
    let period = second.duration_since(first).as_secs().max(1);
    // There may be billions of missed runs, so their number is an estimate.
    let missed = now.duration_since(first).as_secs() / period + 1;
    Ok(Due {
        start: Some(schedule.latest(second, now)),
        missed_many: missed > MANY_MISSED_RUNS,
    })
}

/// The time until the next scheduled run. The periods of `@every` count from the last start, not from `now`.
pub fn wait(cron: &CronJob, schedule: &Schedule, now: Timestamp) -> Option<Duration> {
    let mut next = schedule.next(last_start(cron))?;
    if next <= now {
        next = schedule.next(schedule.latest(next, now))?;
    }
    let left = next.duration_since(now);
    Duration::try_from(left).ok().map(|left| left + SKEW_ALLOWANCE)
}

/// Returns the time after which runs count. One that a new schedule puts into the past was never missed.
fn last_start(cron: &CronJob) -> Timestamp {
    let last = cron
        .status
        .as_ref()
        .and_then(|status| status.last_schedule_time.as_ref());
    let last = last.map_or_else(|| cron.metadata.created_at(), |time| time.0);
    let changed = cron
        .metadata
        .annotation(SCHEDULE_CHANGED)
        .and_then(|time| time.parse().ok());
    changed.map_or(last, |changed| last.max(changed))
}
