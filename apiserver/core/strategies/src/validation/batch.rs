//! Validates Jobs and CronJobs (`pkg/apis/batch/validation/validation.go`).

mod failure_policy;
mod indexes;
mod status;

use apiserver_objects_core::field_error::{ErrorList, FieldError, FieldPath};
use apiserver_objects_core::label_selector::{self, LabelSelector};
use apiserver_objects_core::{names, tree};
use jiff::tz::TimeZone;
use jsontree::Value;
use kubeview::batch_v1::{CronJob, CronJobSpec, Job, JobSpec, JobStatus};
use kubeview::core_v1::{Affinity, Container, PodSpec, PodTemplateSpec};
use kubeview::{Items, List, View};

use self::failure_policy::{failure_policy, success_policy};
use super::{check, pod, workload};
use crate::validation::check::{supported, tree_of};

pub(super) use status::job_status;

const INDEXED: &str = "Indexed";
const MAX_PARALLELISM_INDEXED: i64 = 100_000;
/// Above this many completions, a Job with `backoffLimitPerIndex` must limit `maxFailedIndexes`
/// and `parallelism`.
const MAX_COMPLETIONS_SOFT: i64 = 100_000;
const MAX_PARALLELISM_MANY: i64 = 10_000;
const MAX_FAILED_INDEXES: i64 = 100_000;

pub(super) fn job(job: &Value) -> ErrorList {
    let job = Job::new(job);
    let name = job.metadata().name();
    let spec = job.spec();
    let mut errors = generated_selector(job);
    errors.extend(job_with_selector(spec, &FieldPath::new("spec")));
    if let Some(completions @ 1..) = spec.completions().filter(|_| is_indexed(spec)) {
        let host = format!("{name}-{}", completions - 1);
        if !names::dns1123_label(&host, false).is_empty() {
            let why = format!("will not able to create pod with invalid DNS label: {host}");
            errors.push(FieldError::invalid(&FieldPath::new("metadata.name"), name, why));
        }
    }
    errors
}

fn is_indexed(spec: JobSpec<'_>) -> bool {
    spec.completion_mode() == Some(INDEXED)
}

/// Checks that a Job's generated selector matches only that Job's pods.
fn generated_selector(job: Job<'_>) -> ErrorList {
    let mut errors = ErrorList::new();
    let meta = job.metadata();
    let selector = job.spec().selector();
    if job.spec().manual_selector() == Some(true) || !selector.is_set() {
        return errors;
    }
    let path = FieldPath::new("spec.template.metadata.labels");
    let labels = job.spec().template().metadata().labels();
    let expected = [
        ("batch.kubernetes.io/controller-uid", meta.uid()),
        ("batch.kubernetes.io/job-name", meta.name()),
        ("controller-uid", meta.uid()),
        ("job-name", meta.name()),
    ];
    for (key, value) in expected {
        let why = format!("must be '{value}'");
        match labels.get(key) {
            Some(found) if found == value => {}
            Some(_) => errors.push(FieldError::invalid(&path.key(key), labels.raw().cloned(), why)),
            None => errors.push(FieldError::required(&path.key(key), why)),
        }
    }
    let label = |key: &str| Some(expected.iter().find(|(known, _)| *known == key)?.1);
    let is_valid = label_selector::validate(selector, &path).is_empty();
    if is_valid && !LabelSelector::from_object(selector.raw()).matches_labels(label) {
        let path = FieldPath::new("spec.selector");
        let why = "`selector` not auto-generated";
        errors.push(FieldError::invalid(&path, selector.raw().cloned(), why));
    }
    errors
}

/// Whether `error` demands a prefixed label in an update of a Job that lacked one (`RequirePrefixedLabels`).
pub(super) fn is_waived(error: &FieldError, old: &Value) -> bool {
    let labels = Job::new(old).spec().template().metadata().labels();
    let keys = [
        "batch.kubernetes.io/controller-uid",
        "batch.kubernetes.io/job-name",
    ];
    let field = error.field.as_str();
    field.starts_with("spec.template.metadata.labels[batch.kubernetes.io/")
        && !keys.into_iter().all(|key| labels.contains_key(key))
}

fn job_with_selector(spec: JobSpec<'_>, path: &FieldPath) -> ErrorList {
    let mut errors = job_spec(spec, path);
    if !spec.selector().is_set() {
        errors.push(FieldError::required(&path.child("selector"), ""));
    }
    let problems = check::selector(spec, JobSpec::SELECTOR, path);
    if problems.is_empty() {
        let selector = LabelSelector::from_object(spec.selector().raw());
        errors.extend(workload::template_matches(&selector, spec.template(), path));
    }
    errors.extend(problems);
    errors
}

fn job_spec(spec: JobSpec<'_>, path: &FieldPath) -> ErrorList {
    let numbers = [
        JobSpec::PARALLELISM,
        JobSpec::COMPLETIONS,
        JobSpec::ACTIVE_DEADLINE_SECONDS,
        JobSpec::BACKOFF_LIMIT,
        JobSpec::TTL_SECONDS_AFTER_FINISHED,
        JobSpec::BACKOFF_LIMIT_PER_INDEX,
        JobSpec::MAX_FAILED_INDEXES,
    ];
    let mut errors = check::not_negative(spec, &numbers, path);
    let field = JobSpec::COMPLETION_MODE;
    let modes = ["NonIndexed", INDEXED];
    errors.extend(check::optional_one_of(spec, field, path, &modes));
    if is_indexed(spec) {
        errors.extend(indexed_numbers(spec, path));
    } else if matches!(spec.completion_mode(), None | Some("NonIndexed")) {
        for field in [JobSpec::BACKOFF_LIMIT_PER_INDEX, JobSpec::MAX_FAILED_INDEXES] {
            if let Some(number) = spec.get(field) {
                let why = "requires indexed completion mode";
                errors.push(FieldError::invalid(&path.child(field), number.clone(), why));
            }
        }
    }
    if spec.backoff_limit_per_index().is_none() && spec.max_failed_indexes().is_some() {
        let why = "when maxFailedIndexes is specified";
        errors.push(FieldError::required(&path.child("backoffLimitPerIndex"), why));
    }
    if let Some(name) = spec.managed_by() {
        errors.extend(managed_by(name, &path.child("managedBy")));
    }
    if let Some(policy) = spec.pod_replacement_policy() {
        let path = path.child("podReplacementPolicy");
        if !spec.pod_failure_policy().is_set() {
            errors.extend(supported(policy, &path, &["Failed", "TerminatingOrFailed"]));
        } else {
            errors.extend(supported(policy, &path, &["Failed"]));
        }
    }
    errors.extend(failure_policy(spec, &path.child("podFailurePolicy")));
    errors.extend(success_policy(spec, &path.child("successPolicy")));
    errors.extend(pod::template(tree_of(spec.template()), &path.child("template")));
    let policy = spec.template().spec().restart_policy();
    let path = path.child("template.spec.restartPolicy");
    match policy {
        "OnFailure" if spec.pod_failure_policy().is_set() => {
            let why = "only \"Never\" is supported when podFailurePolicy is specified";
            errors.push(FieldError::invalid(&path, policy, why));
        }
        // An unset `restartPolicy` defaults to `Always`, so report `Always` as missing and list
        // the valid values.
        "" | "Always" => errors.push(FieldError::required(
            &path,
            "valid values: \"OnFailure\", \"Never\"",
        )),
        _ => errors.extend(supported(policy, &path, &["OnFailure", "Never"])),
    }
    errors
}

fn indexed_numbers(spec: JobSpec<'_>, path: &FieldPath) -> ErrorList {
    let mut errors = ErrorList::new();
    let completions = spec.completions();
    let most = spec.max_failed_indexes();
    if completions.is_none() {
        errors.push(FieldError::required(
            &path.child("completions"),
            "when completion mode is Indexed",
        ));
    }
    if let Some(most) = most.filter(|most| completions.is_some_and(|all| *most > all)) {
        let why = "must be less than or equal to completions";
        errors.push(FieldError::invalid(&path.child("maxFailedIndexes"), most, why));
    }
    let is_large = completions > Some(MAX_COMPLETIONS_SOFT) && spec.backoff_limit_per_index().is_some();
    if is_large && most.is_none() {
        let why = format!("must be specified when completions is above {MAX_COMPLETIONS_SOFT}");
        errors.push(FieldError::required(&path.child("maxFailedIndexes"), why));
    }
    let mut limit = |field, max: i64, when: &str| {
        if let Some(number) = spec.get_as::<Option<i64>>(field).filter(|number| *number > max) {
            let why = format!("must be less than or equal to {max}{when}");
            errors.push(FieldError::invalid(&path.child(field), number, why));
        }
    };
    limit(
        JobSpec::PARALLELISM,
        MAX_PARALLELISM_INDEXED,
        " when completion mode is Indexed",
    );
    limit(JobSpec::MAX_FAILED_INDEXES, MAX_FAILED_INDEXES, "");
    if is_large {
        let when = format!(
            " when completions are above {MAX_COMPLETIONS_SOFT} and used with backoff limit per index"
        );
        limit(JobSpec::PARALLELISM, MAX_PARALLELISM_MANY, &when);
        limit(JobSpec::MAX_FAILED_INDEXES, MAX_PARALLELISM_MANY, &when);
    }
    errors
}

fn managed_by(name: &str, path: &FieldPath) -> ErrorList {
    const MAX_LENGTH: usize = 63;
    let mut errors = check::domain_prefixed_path(name, path);
    errors.extend((name.len() > MAX_LENGTH).then(|| FieldError::too_long(path, MAX_LENGTH)));
    errors
}

/// Checks what an update of a Job changes. The scheduling constraints and resources of a
/// suspended Job may still change.
pub(super) fn job_update(new: &Value, old: &Value) -> ErrorList {
    let old = Job::new(old);
    let path = FieldPath::new("spec");
    let now = Job::new(new).spec();
    let before = old.spec();
    let mut errors = ErrorList::new();
    if !is_indexed(now) {
        errors.extend(check::immutable(now, before, &[JobSpec::COMPLETIONS], &path));
    } else if ![None, before.completions(), now.parallelism()].contains(&now.completions()) {
        let why = "can only be modified in tandem with spec.parallelism";
        errors.push(FieldError::invalid(
            &path.child("completions"),
            now.completions(),
            why,
        ));
    }
    let fixed = [
        JobSpec::SELECTOR,
        JobSpec::COMPLETION_MODE,
        JobSpec::POD_FAILURE_POLICY,
        JobSpec::MANAGED_BY,
        JobSpec::BACKOFF_LIMIT_PER_INDEX,
        JobSpec::SUCCESS_POLICY,
    ];
    errors.extend(check::immutable(now, before, &fixed, &path));
    if !is_idle(old) {
        errors.extend(check::immutable(now, before, &[JobSpec::TEMPLATE], &path));
        return errors;
    }
    let mut allowed = tree_of(before.template()).clone();
    copy_mutable_fields(now.template(), &mut allowed);
    let now = now.template();
    let allowed = PodTemplateSpec::new(&allowed);
    errors.extend(check::immutable(
        now,
        allowed,
        &[PodTemplateSpec::SPEC],
        &path.child("template"),
    ));
    errors
}

/// Copies the fields of a pod spec that may change while its Job is suspended and has no running pods.
fn copy_mutable_fields<'a>(from: PodTemplateSpec<'a>, to: &mut Value) {
    let mut to = PodTemplateSpec::edit(to);
    let copy_resources = |from: List<'a, Container<'a>>, to: Items<'_, Container<'static>>| {
        for (mut to, from) in to.zip(from) {
            if to.view().name() == from.name() {
                to.copy_from(from, Container::RESOURCES);
            }
        }
    };
    let from = from.spec();
    let mut to = to.spec();
    copy_resources(from.containers(), to.containers());
    copy_resources(from.init_containers(), to.init_containers());
    to.affinity().copy_from(from.affinity(), Affinity::NODE_AFFINITY);
    if from.affinity().is_set() {
        to.affinity().ensure();
    } else if to.view().affinity().raw().is_some_and(tree::is_empty) {
        to.remove(PodSpec::AFFINITY);
    }
    to.copy_from(from, PodSpec::NODE_SELECTOR);
    to.copy_from(from, PodSpec::TOLERATIONS);
    to.copy_from(from, PodSpec::SCHEDULING_GATES);
}

/// Whether the job is suspended and has no running pods.
/// Then queueing systems may still change its resources and node selection (`shouldAllowMutablePodTemplate`).
fn is_idle(job: Job<'_>) -> bool {
    let status = job.status();
    job.spec().suspend() == Some(true)
        && (is_true(status, "Suspended") || status.start_time().is_none())
        && status.active() == 0
}

/// Whether the condition of this type is true.
fn is_true(status: JobStatus<'_>, kind: &str) -> bool {
    let mut conditions = status.conditions().iter();
    conditions.any(|condition| condition.type_() == kind && condition.status() == "True")
}

/// A CronJob appends eleven characters to its name to name its Jobs, and the result must fit a DNS label.
const MAX_CRON_JOB_NAME: usize = names::LABEL_MAX - 11;

pub(super) fn cron_job_name(object: &Value) -> Option<FieldError> {
    let name = tree::name(object);
    (name.len() > MAX_CRON_JOB_NAME).then(|| {
        let why = format!("must be no more than {MAX_CRON_JOB_NAME} characters");
        FieldError::invalid(&FieldPath::new("metadata.name"), name, why)
    })
}

pub(super) fn cron_job(object: &Value) -> ErrorList {
    let spec = CronJob::new(object).spec();
    let path = FieldPath::new("spec");
    let mut errors: Vec<_> = time_zone(spec).into_iter().collect();
    let text = spec.schedule();
    let schedule_path = path.child("schedule");
    if text.is_empty() {
        errors.push(FieldError::required(&schedule_path, ""));
    } else {
        // The CronJob controller uses the same parser.
        if let Err(why) = cron::Schedule::parse(text, TimeZone::UTC) {
            errors.push(FieldError::invalid(&schedule_path, text, why.to_string()));
        }
        if text.contains("TZ") {
            let why = "cannot use TZ or CRON_TZ in schedule, use timeZone field instead";
            errors.push(FieldError::invalid(&schedule_path, text, why));
        }
    }
    let numbers = [
        CronJobSpec::STARTING_DEADLINE_SECONDS,
        CronJobSpec::SUCCESSFUL_JOBS_HISTORY_LIMIT,
        CronJobSpec::FAILED_JOBS_HISTORY_LIMIT,
    ];
    errors.extend(check::not_negative(spec, &numbers, &path));
    let field = CronJobSpec::CONCURRENCY_POLICY;
    let policies = ["Allow", "Forbid", "Replace"];
    errors.extend(check::one_of(spec, field, &path, &policies));
    let job = spec.job_template().spec();
    let path = path.child("jobTemplate.spec");
    errors.extend(job_spec(job, &path));
    if let Some(selector) = job.selector().raw() {
        let path = path.child("selector");
        let why = "`selector` will be auto-generated";
        errors.push(FieldError::invalid(&path, selector.clone(), why));
    }
    if job.manual_selector() == Some(true) {
        let path = path.child("manualSelector");
        errors.push(FieldError::not_supported(&path, true, &["nil", "false"]));
    }
    errors
}

/// Checks that `timeZone` is in the database that the CronJob controller uses.
fn time_zone(spec: CronJobSpec<'_>) -> Option<FieldError> {
    let zone = spec.time_zone()?;
    let path = FieldPath::new("spec.timeZone");
    let why = if zone.is_empty() {
        "timeZone must be nil or non-empty string".to_owned()
    } else if zone.eq_ignore_ascii_case("Local") {
        "timeZone must be an explicit time zone as defined in https://www.iana.org/time-zones".to_owned()
    } else if cron::zone(zone).is_none() {
        format!("unknown time zone {zone}")
    } else {
        return None;
    };
    Some(FieldError::invalid(&path, zone, why))
}

#[cfg(test)]
mod tests;
