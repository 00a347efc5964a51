//! Table printers for Jobs and CronJobs.

use super::age::{age, since};
use super::cell::{NONE, cells, containers, images, label_selector, name, or};
use super::{AGE, NAME, Printer, boolean, column, integer, wide};
use jiff::Timestamp;
use kubeview::View;
use kubeview::batch_v1::{CronJob, Job, JobStatus};

pub const JOBS: Printer = Printer {
    columns: &[
        NAME,
        column("Status"),
        column("Completions"),
        column("Duration"),
        AGE,
        wide("Containers"),
        wide("Images"),
        wide("Selector"),
    ],
    cells: |object, now| {
        let job = Job::new(object);
        let pod = job.spec().template().spec();
        cells![
            name(object),
            status(job),
            completions(job),
            duration(job.status(), now),
            age(object, now),
            containers(pod),
            images(pod),
            label_selector(job.spec().selector()),
        ]
    },
};

pub const CRON_JOBS: Printer = Printer {
    columns: &[
        NAME,
        column("Schedule"),
        column("Timezone"),
        boolean("Suspend"),
        integer("Active"),
        column("Last Schedule"),
        AGE,
        wide("Containers"),
        wide("Images"),
        wide("Selector"),
    ],
    cells: |object, now| {
        let spec = CronJob::new(object).spec();
        let status = CronJob::new(object).status();
        let job = spec.job_template().spec();
        let last = match status.last_schedule_time() {
            None => NONE.to_owned(),
            time => since(time, now),
        };
        cells![
            name(object),
            spec.schedule(),
            or(spec.time_zone(), NONE),
            if spec.suspend() == Some(true) {
                "True"
            } else {
                "False"
            },
            status.active().len(),
            last,
            age(object, now),
            containers(job.template().spec()),
            images(job.template().spec()),
            label_selector(job.selector()),
        ]
    },
};

fn status(job: Job<'_>) -> &'static str {
    let holds = |kind: &&str| {
        let found = job.status().conditions().iter().find(|c| c.type_() == *kind);
        found.is_some_and(|c| c.status() == "True")
    };
    let finished = ["Complete", "Failed"].into_iter().find(holds);
    finished
        .or(job.metadata().deletion_timestamp().map(|_| "Terminating"))
        .or(["Suspended", "FailureTarget", "SuccessCriteriaMet"]
            .into_iter()
            .find(holds))
        .unwrap_or("Running")
}

fn completions(job: Job<'_>) -> String {
    let done = job.status().succeeded();
    match (job.spec().completions(), job.spec().parallelism()) {
        (Some(completions), _) => format!("{done}/{completions}"),
        (None, Some(parallelism @ 2..)) => format!("{done}/1 of {parallelism}"),
        _ => format!("{done}/1"),
    }
}

fn duration(status: JobStatus<'_>, now: Timestamp) -> String {
    let end = status.completion_time().and_then(|time| time.parse().ok());
    match status.start_time() {
        None => String::new(),
        start => since(start, end.unwrap_or(now)),
    }
}
