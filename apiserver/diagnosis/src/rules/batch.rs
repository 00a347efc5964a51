//! Jobs that fail, and CronJobs that don't run.

use super::{pod, workload};
use crate::context::{Context, GRACE_PERIOD, condition, controller_of, holds, metadata};
use crate::finding::Finding;
use crate::kind;
use crate::plane::{CONTROLLERS, lease_of};
use crate::references::pod_selector;
use crate::words::{Meaning, count, explain, labelled, list, span};
use jsontree::Value;
use kubeview::View;
use kubeview::batch_v1::{CronJob, Job};
use kubeview::core_v1::Pod;

#[rustfmt::skip]
const FAILURES: &[Meaning] = &[
    ("deadlineexceeded", "it ran for longer than activeDeadlineSeconds", "Raise the deadline or make the work shorter, and create the Job again."),
    ("backofflimitexceeded", "its pods failed more often than backoffLimit allows", "Remove the cause, and create the Job again. With `restartPolicy: Never`, failed pods keep their logs."),
];

pub(super) fn job(context: &Context<'_>, job: &Value, is_subject: bool) -> Option<Finding> {
    let view = Job::new(job);
    let status = view.status();
    let name = view.metadata().name();
    if holds(job, "Complete") || holds(job, "SuccessCriteriaMet") {
        return None;
    }
    if holds(job, "Failed") {
        if !is_subject && is_superseded(context, job) {
            return None;
        }
        let failed = condition(job, "Failed");
        let (cause, remedy) = explain(
            &format!("The Job {name} has failed"),
            FAILURES,
            failed.reason(),
            "Remove the cause, and create the Job again.",
        );
        return Some(with_failed_pod(
            context,
            job,
            Finding::failing("job", &cause, remedy).evidence(failed.message()),
        ));
    }
    let is_idle = context.unchanged_for(job) >= GRACE_PERIOD;
    if view.spec().suspend() == Some(true) || view.spec().parallelism() == Some(0) {
        // A queue suspends its Jobs until it is their turn.
        let is_queued = view
            .metadata()
            .labels()
            .keys()
            .any(|key| key.ends_with("/queue-name"));
        return (is_idle && !is_queued).then(|| {
            Finding::warning(
                "suspended",
                "It is suspended, so it starts no pods.",
                "Set spec.suspend to false, and parallelism to at least 1.",
            )
            .evidence(condition(job, "Suspended").message())
        });
    }
    if status.active() < view.spec().parallelism().unwrap_or(1)
        && let Some(finding) = workload::failed_creation(context, job, "pods")
    {
        return Some(finding);
    }
    if status.failed() >= 2 && status.succeeded() == 0 && !(is_idle && status.active() > 0) {
        let finding = Finding::warning(
            "job",
            &format!("The pods of the Job {name} keep failing."),
            "Correct what their log complains about.",
        );
        return Some(with_failed_pod(
            context,
            job,
            finding.evidence(&count(status.failed(), "failure")),
        ));
    }
    (is_idle && status.start_time().is_none()).then(|| {
        Finding::warning(
            "unobserved",
            "No controller has started it.",
            "Check that its controller runs.",
        )
        .evidence(&labelled(
            "It is managed by",
            view.spec().managed_by().unwrap_or("the Job controller"),
        ))
        .suspect([lease_of(CONTROLLERS)])
    })
}

/// Whether a later run of the Job's CronJob has succeeded.
fn is_superseded(context: &Context<'_>, job: &Value) -> bool {
    let owner = controller_of(job)
        .filter(|owner| owner.kind() == kind::CRON_JOB)
        .and_then(|owner| context.find(&owner));
    let success = owner.and_then(|owner| context.since(CronJob::new(&owner).status().last_successful_time()));
    success.is_some_and(|success| success < context.age(job))
}

fn with_failed_pod(context: &Context<'_>, job: &Value, mut finding: Finding) -> Finding {
    let pods =
        pod_selector(job).and_then(|pods| context.source.select(kind::POD, metadata(job).namespace(), &pods));
    let Some(failed) = context
        .read(pods.unwrap_or_default())
        .find(|pod| Pod::new(pod).status().phase() == "Failed")
    else {
        return finding;
    };
    let why = pod::failure(context, &failed).problem;
    finding.problem.log = why.log;
    finding.evidence(&why.cause).all_evidence(why.evidence)
}

pub(super) fn cron_job(context: &Context<'_>, cron_job: &Value) -> Option<Finding> {
    let view = CronJob::new(cron_job);
    let spec = view.spec();
    let stated = format!("Its schedule is {}", spec.schedule());
    let last: jiff::Timestamp = view
        .status()
        .last_schedule_time()
        .or(view.metadata().creation_timestamp())?
        .parse()
        .ok()?;
    // The controller applies no new schedule to the past.
    let changed = view
        .metadata()
        .annotations()
        .get(kuberules::well_known::SCHEDULE_CHANGED);
    let last = changed
        .and_then(|time| time.parse().ok())
        .map_or(last, |changed| last.max(changed));
    let schedule = cron::zone(spec.time_zone().unwrap_or(""))
        .and_then(|zone| cron::Schedule::parse(spec.schedule(), zone).ok());
    let Some(due) = schedule.and_then(|schedule| schedule.next(last)) else {
        return (spec.suspend() != Some(true)).then(|| {
            Finding::failing(
                "schedule",
                "Its schedule is never due.",
                "Correct its schedule or its timeZone.",
            )
            .evidence(&stated)
        });
    };
    let late = context.now.as_second() - due.as_second();
    if late < GRACE_PERIOD || context.unchanged_for(cron_job) < GRACE_PERIOD {
        return None;
    }
    let active = list(view.status().active().iter().map(|job| job.name()));
    let finding = if spec.suspend() == Some(true) {
        Finding::warning(
            "suspended",
            "It is suspended, so it starts no Jobs.",
            "Set spec.suspend to false.",
        )
    } else if spec.concurrency_policy() == "Forbid" && !active.is_empty() {
        Finding::warning(
            "schedule",
            &format!(
                "It skips runs, because its Job {active} is still active and its concurrencyPolicy is Forbid."
            ),
            "Find out why that Job takes so long, or limit it with activeDeadlineSeconds.",
        )
        .vague()
    } else if let Some(finding) = workload::failed_creation(context, cron_job, "Jobs") {
        finding
    } else {
        Finding::failing(
            "schedule",
            "It has missed a run.",
            "Raise startingDeadlineSeconds if it is set, and check that the controllers work.",
        )
        .evidence(&context.reported(cron_job, &["MissSchedule", "TooManyMissedTimes"]))
        .suspect([lease_of(CONTROLLERS)])
    };
    Some(finding.evidence(&format!("{stated}; a run was due {} ago", span(late))))
}
