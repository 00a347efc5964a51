//! Defaults of jobs (`pkg/apis/batch/v1/defaults.go`, 1.36).

use jsontree::Value;
use kubeview::batch_v1::{CronJob, Job, JobSpec};
use kubeview::{Edit, View};

use super::pod;

pub(super) fn job(object: &mut Value) {
    let mut job = Job::edit(object);
    let mut spec = job.spec();
    pod::template(spec.template());
    if spec.view().parallelism().is_none() {
        spec.completions().set_default(1);
        spec.parallelism().set(1);
    }
    let is_per_index = spec.view().backoff_limit_per_index().is_some();
    spec.backoff_limit()
        .set_default(if is_per_index { i32::MAX } else { 6 });
    spec.completion_mode().set_default("NonIndexed");
    spec.suspend().set_default(false);
    spec.manual_selector().set_default(false);
    let has_policy = spec.view().pod_failure_policy().is_set();
    let replacement = if has_policy {
        "Failed"
    } else {
        "TerminatingOrFailed"
    };
    spec.pod_replacement_policy().set_default(replacement);
    failure_policy(spec);
}

fn failure_policy(mut spec: Edit<'_, JobSpec<'static>>) {
    for mut rule in spec.pod_failure_policy().rules() {
        for mut condition in rule.on_pod_conditions() {
            condition.status().set_if_zero("True");
        }
    }
}

pub(super) fn cron_job(object: &mut Value) {
    let mut job = CronJob::edit(object);
    let mut spec = job.spec();
    pod::template(spec.job_template().spec().template());
    failure_policy(spec.job_template().spec());
    spec.concurrency_policy().set_if_zero("Allow");
    spec.suspend().set_default(false);
    spec.successful_jobs_history_limit().set_default(3);
    spec.failed_jobs_history_limit().set_default(1);
}
