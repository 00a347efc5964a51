//! Defaults of jobs (`pkg/apis/batch/v1/defaults.go`, 1.36).

use jsontree::Value;
use kubeview::batch_v1::{CronJob, CronJobSpec, Job, JobSpec, PodFailurePolicyOnPodConditionsPattern};
use kubeview::{Edit, View};

use super::pod;

pub(super) fn job(object: &mut Value) {
    let mut job = Job::edit(object);
    let mut spec = job.spec();
    pod::template(spec.template());
    if spec.view().parallelism().is_none() {
        spec.set_default(JobSpec::COMPLETIONS, 1);
        spec.set(JobSpec::PARALLELISM, 1);
    }
    let is_per_index = spec.view().backoff_limit_per_index().is_some();
    spec.set_default(JobSpec::BACKOFF_LIMIT, if is_per_index { i32::MAX } else { 6 });
    spec.set_default(JobSpec::COMPLETION_MODE, "NonIndexed");
    spec.set_default(JobSpec::SUSPEND, false);
    spec.set_default(JobSpec::MANUAL_SELECTOR, false);
    let has_policy = spec.view().pod_failure_policy().is_set();
    let replacement = if has_policy {
        "Failed"
    } else {
        "TerminatingOrFailed"
    };
    spec.set_default(JobSpec::POD_REPLACEMENT_POLICY, replacement);
    failure_policy(spec);
}

fn failure_policy(mut spec: Edit<'_, JobSpec<'static>>) {
    for mut rule in spec.pod_failure_policy().rules() {
        for mut condition in rule.on_pod_conditions() {
            condition.set_if_zero(PodFailurePolicyOnPodConditionsPattern::STATUS, "True");
        }
    }
}

pub(super) fn cron_job(object: &mut Value) {
    let mut job = CronJob::edit(object);
    let mut spec = job.spec();
    pod::template(spec.job_template().spec().template());
    failure_policy(spec.job_template().spec());
    spec.set_if_zero(CronJobSpec::CONCURRENCY_POLICY, "Allow");
    spec.set_default(CronJobSpec::SUSPEND, false);
    spec.set_default(CronJobSpec::SUCCESSFUL_JOBS_HISTORY_LIMIT, 3);
    spec.set_default(CronJobSpec::FAILED_JOBS_HISTORY_LIMIT, 1);
}
