//! TTL after finished: deletes Jobs some time after they ended.
//! Source: `pkg/controller/ttlafterfinished/ttlafterfinished_controller.go` (1.36).

use super::ending::condition;
use controllers_runtime::action::{Action, Plan, Propagation, time_left};
use controllers_runtime::object::{Key, MetaView};
use controllers_runtime::runner::{Cache, Context, Controller, Informers, Watches};
use jiff::{SignedDuration, Timestamp};
use k8s_openapi::api::batch::v1::Job;

pub fn plan(job: &Job, now: Timestamp) -> Plan {
    let seconds = job.spec.as_ref().and_then(|spec| spec.ttl_seconds_after_finished);
    let ended = job.status.as_ref().and_then(|status| {
        let condition = condition(status, "Complete").or_else(|| condition(status, "Failed"))?;
        condition.last_transition_time.as_ref().map(|time| time.0)
    });
    let (Some(seconds), Some(ended)) = (seconds, ended) else {
        return Plan::nothing();
    };
    if job.metadata.is_terminating() {
        return Plan::nothing();
    }
    let left = SignedDuration::from_secs(seconds.into()) - now.duration_since(ended);
    match time_left(left) {
        Some(left) => Plan::wait(left),
        // Delete only this version, because the TTL may have been extended.
        None => vec![Action::delete_seen_with(job, Propagation::Foreground)].into(),
    }
}

pub struct TtlAfterFinishedController {
    jobs: Cache<Job>,
}

impl TtlAfterFinishedController {
    pub fn new(informers: &Informers) -> Self {
        Self {
            jobs: informers.cache(),
        }
    }
}

impl Controller for TtlAfterFinishedController {
    fn name(&self) -> &'static str {
        "ttl-after-finished-controller"
    }

    fn watch(&self, watches: &mut Watches<'_>) {
        watches.objects(&self.jobs);
    }

    fn plan(&self, key: &Key, context: &Context) -> Plan {
        self.jobs
            .get(key)
            .map(|job| plan(&job, context.now))
            .unwrap_or_default()
    }
}
