//! What the servers have saved, and what is overdue. It is kept in a Lease, because it changes all the time.

use crate::last_backup;
use crate::settings::{MAX_CLOCK_SKEW, Schedule, Settings, interval_text};
use anyhow::Context as _;
use diagnosis_core::{Problem, Scope, Severity};
use jiff::{SignedDuration, Timestamp};
use k8s_openapi::api::coordination::v1::Lease;
use kube::api::{Api, Patch, PatchParams, PostParams};
use parking_lot::Mutex;
use serde_json::json;
use std::collections::BTreeMap;
use std::path::Path;
use support::metrics::{Exposition, Labels};
use trireme_formats::backup_policy::Policy;
use trireme_host::requests;

const NAME: &str = "trireme-backup-progress";
const SCHEDULE: &str = "trireme.io/schedule";
/// How long a full backup may take.
const GRACE_PERIOD: SignedDuration = SignedDuration::from_mins(15);
/// How old the record of shipped changes may be.
const MAX_SHIPPING_LAG: SignedDuration = SignedDuration::from_mins(2);
const MAX_REASON_CHARS: usize = 500;

/// The samples of the last look, so that a scrape waits for nothing.
static SAMPLES: Mutex<[Option<i64>; 3]> = Mutex::new([None; 3]);
const GAUGES: [(&str, &str); 3] = [
    (
        "trireme_backup_interval_seconds",
        "Interval between scheduled backups.",
    ),
    (
        "trireme_backup_last_success_timestamp_seconds",
        "Time of the cluster's newest scheduled backup, in seconds since 1970; 0 if there is none.",
    ),
    (
        "trireme_backup_changes_shipped_timestamp_seconds",
        "Time up to which changes are known to be in the bucket, in seconds since 1970; 0 if none are.",
    ),
];

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Work {
    Folder,
    Bucket,
    Changes,
}

impl Work {
    /// Returns the annotations for its last success and for a failure since then.
    fn annotations(self) -> [&'static str; 2] {
        match self {
            Self::Folder => ["trireme.io/folder", "trireme.io/folder-failure"],
            Self::Bucket => ["trireme.io/bucket", "trireme.io/bucket-failure"],
            Self::Changes => ["trireme.io/changes", "trireme.io/changes-failure"],
        }
    }
}

#[derive(Debug, Default)]
pub struct Progress(BTreeMap<String, String>);

pub fn leases(client: &kube::Client) -> Api<Lease> {
    Api::namespaced(client.clone(), last_backup::NAMESPACE)
}

impl Progress {
    pub async fn read(client: &kube::Client) -> anyhow::Result<Self> {
        let lease = requests::bounded(leases(client).get_opt(NAME)).await?;
        Ok(Self(
            lease
                .and_then(|lease| lease.metadata.annotations)
                .unwrap_or_default(),
        ))
    }

    pub fn last(&self, work: Work, now: Timestamp) -> Option<Timestamp> {
        let time: Timestamp = self.0.get(work.annotations()[0])?.parse().ok()?;
        (time <= now + MAX_CLOCK_SKEW).then_some(time)
    }

    pub fn bucket_fails(&self) -> bool {
        [Work::Bucket, Work::Changes]
            .iter()
            .any(|work| self.0.contains_key(work.annotations()[1]))
    }

    pub fn schedule(&self) -> anyhow::Result<Option<Schedule>> {
        let schedule = self.0.get(SCHEDULE).map(|text| serde_json::from_str(text));
        schedule
            .transpose()
            .context("failed to read the schedule of backups")
    }

    fn problems(&self, schedule: &Schedule, now: Timestamp) -> Vec<Problem> {
        let problem = |work: Work| {
            let last = self.last(work, now);
            let reason = self.0.get(work.annotations()[1]);
            let (due, grace, cause) = match work {
                Work::Folder => (
                    schedule.due(last, now),
                    GRACE_PERIOD,
                    "The scheduled backup is overdue.",
                ),
                Work::Bucket => (
                    schedule.due(last, now),
                    GRACE_PERIOD,
                    "Full backups to the bucket fail or are overdue.",
                ),
                Work::Changes => (
                    schedule.begins(now).max(last.unwrap_or_default()),
                    MAX_SHIPPING_LAG,
                    "Changes don't reach the bucket.",
                ),
            };
            let late = now.duration_since(due);
            let newest = last.map_or_else(
                || "none that can be restored".to_owned(),
                |last| format!("{last:.0}"),
            );
            let evidence = [format!("last success: {newest}")]
                .into_iter()
                .chain(reason.cloned());
            let remedy = "`journalctl -u trireme-server` on the servers gives the reason. `trireme backup schedule` \
                          changes where backups go.";
            // After a gap in the changes, the bucket needs a full backup before it is due.
            let is_needed = !late.is_negative() || work != Work::Folder;
            (late > grace || reason.is_some() && is_needed).then(|| Problem {
                severity: Severity::Warning,
                rule: "backup".to_owned(),
                scope: Scope::Cluster,
                cause: cause.to_owned(),
                evidence: evidence.collect(),
                remedy: remedy.to_owned(),
                ..Problem::default()
            })
        };
        works(&schedule.policy).into_iter().filter_map(problem).collect()
    }

    /// Sets the values that [`metrics`] returns.
    pub fn publish(&self, policy: Option<&Policy>, now: Timestamp) {
        let works = policy.map(works).unwrap_or_default();
        let second = |work: &Work| self.last(*work, now).map_or(0, Timestamp::as_second);
        let last = works
            .iter()
            .filter(|work| **work != Work::Changes)
            .map(second)
            .min();
        let every = last.and(policy).and_then(|policy| policy.interval().ok());
        let shipped = works.iter().find(|work| **work == Work::Changes).map(second);
        *SAMPLES.lock() = [
            every.and_then(|every| every.as_secs().try_into().ok()),
            last,
            shipped,
        ];
    }
}

fn works(policy: &Policy) -> Vec<Work> {
    let mut works: Vec<_> = policy.uses_folder().then_some(Work::Folder).into_iter().collect();
    if policy.bucket().is_some() {
        works.extend([Work::Bucket, Work::Changes]);
    }
    works
}

/// Returns the backup metrics in the Prometheus text format.
pub fn metrics() -> String {
    let samples = *SAMPLES.lock();
    let mut all = Exposition::default();
    for ((name, help), value) in GAUGES.into_iter().zip(samples) {
        all.describe(name, help);
        if let Some(value) = value {
            all.gauge(name, &Labels::default(), value);
        }
    }
    all.into_text()
}

/// Records a success, and removes an earlier failure.
pub async fn succeeded(client: &kube::Client, work: Work, time: Timestamp) -> anyhow::Result<()> {
    let [success, failure] = work.annotations();
    annotate(client, json!({success: time.to_string(), failure: null})).await
}

/// Withdraws the successes of `works`, because what they have written to `place` can't be restored.
pub async fn withdraw(client: &kube::Client, works: &[Work], place: &Path) {
    let withdrawing = async {
        annotate(
            client,
            works.iter().map(|work| (work.annotations()[0], ())).collect(),
        )
        .await?;
        last_backup::forget(client, place).await
    };
    if let Err(error) = withdrawing.await {
        tracing::warn!(
            error = format!("{error:#}"),
            "failed to record the loss of a backup"
        );
    }
}

/// Logs a failure of `server`, and records it for `trireme status`.
pub async fn failed(client: &kube::Client, work: Work, server: &str, error: &anyhow::Error) {
    tracing::warn!(
        ?work,
        error = format!("{error:#}"),
        "failed to back up the cluster; trying again"
    );
    let reason: String = format!("{server}: {error:#}")
        .chars()
        .take(MAX_REASON_CHARS)
        .collect();
    let [_, failure] = work.annotations();
    if let Err(error) = annotate(client, json!({failure: reason})).await {
        tracing::debug!(error = format!("{error:#}"), "failed to record a failed backup");
    }
}

async fn annotate(client: &kube::Client, annotations: serde_json::Value) -> anyhow::Result<()> {
    let leases = leases(client);
    let options = PatchParams::default();
    let patch = Patch::Merge(json!({"metadata": {"annotations": annotations}}));
    match requests::bounded(leases.patch(NAME, &options, &patch)).await {
        Err(error) if requests::is_status(&error, 404) => {}
        patched => return patched.map(drop),
    }
    let mut lease = Lease::default();
    lease.metadata.name = Some(NAME.to_owned());
    match requests::bounded(leases.create(&PostParams::default(), &lease)).await {
        Err(error) if !requests::is_status(&error, 409) => Err(error),
        _ => requests::bounded(leases.patch(NAME, &options, &patch))
            .await
            .map(drop),
    }
}

/// Tells `trireme status` what the servers should do. Only the store's settings decide what they do.
pub async fn announce(client: &kube::Client, settings: &Settings) -> anyhow::Result<()> {
    let schedule = serde_json::to_string(&settings.schedule())?;
    annotate(client, json!({SCHEDULE: schedule})).await
}

/// Like [`announce`], for a command. If it fails, a server makes up for it.
pub async fn announce_soon(client: &kube::Client, settings: &Settings) {
    if let Err(error) = announce(client, settings).await {
        tracing::debug!(
            error = format!("{error:#}"),
            "failed to announce the schedule of backups"
        );
    }
}

/// Describes a schedule in one line.
pub fn describe(policy: &Policy) -> String {
    if policy.disabled {
        return "off".to_owned();
    }
    let folder = policy.uses_folder().then(|| match &policy.folder {
        Some(folder) => format!("{} on each server", folder.display()),
        None => "each server's data directory".to_owned(),
    });
    let bucket = policy
        .bucket()
        .map(|s3| format!("{}, which also gets all changes", s3.url));
    format!(
        "every {} to {}; the last {} are kept",
        interval_text(policy.interval().unwrap_or_default().as_secs()),
        folder
            .into_iter()
            .chain(bucket)
            .collect::<Vec<_>>()
            .join(" and to "),
        policy.kept()
    )
}

/// Returns the schedule and its problems for `trireme status`, or `None` if there is none that
/// the user may see.
pub async fn examine(client: &kube::Client) -> anyhow::Result<Option<(String, Vec<Problem>)>> {
    let progress = match Progress::read(client).await {
        Err(error) if requests::is_status(&error, 403) => return Ok(None),
        progress => progress?,
    };
    Ok(progress.schedule()?.map(|schedule| {
        let problems = progress.problems(&schedule, Timestamp::now());
        (describe(&schedule.policy), problems)
    }))
}

#[cfg(test)]
mod tests {
    use super::{Progress, Settings, Work};
    use jiff::Timestamp;

    #[test]
    fn a_backup_is_overdue_after_its_grace_or_a_failure_but_not_in_a_new_cluster() {
        let at = |minutes: i64| Timestamp::from_second(1_800_000_000 + minutes * 60).expect("a time");
        let mut settings = Settings::by_default(None, at(0));
        let mut progress = Progress::default();
        let late = |progress: &Progress, minutes: [i64; 2]| {
            minutes.map(|minutes| progress.problems(&settings.schedule(), at(minutes)).len())
        };
        assert_eq!(late(&progress, [0, 21]), [0, 1]);
        let [success, failure] = Work::Folder.annotations().map(str::to_owned);
        progress.0.insert(success, at(10).to_string());
        assert_eq!(late(&progress, [371, 386]), [0, 1]);
        progress.0.insert(failure, "m1: the disk is full".to_owned());
        assert_eq!(late(&progress, [369, 371]), [0, 1]);
        settings.policy.disabled = true;
        assert!(progress.problems(&settings.schedule(), at(9999)).is_empty());
    }
}
