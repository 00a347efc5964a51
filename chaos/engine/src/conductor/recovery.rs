//! Waits for the cluster and the application after a fault, and for the last checks of a run.

use super::{Conductor, Ending, Machines, POLL_INTERVAL};
use crate::journal::{Incident, Record};
use crate::series::{Series, Source};
use crate::time::shown;
use std::time::Duration;
use tokio::time::sleep;

/// The application has recovered once no probe, check or workload has failed for this long in a healthy cluster.
const STABLE_PERIOD: Duration = Duration::from_secs(5);

impl<M: Machines> Conductor<'_, M> {
    /// Waits until all faults have ended, the cluster is healthy and does its work, and the application is
    /// steady. Returns an ending if no further fault may follow.
    pub(super) async fn settle(&mut self) -> Result<Option<Ending>, M::Error> {
        self.end_faults_until(Duration::MAX).await?;
        let last = self.journal.with(|record| record.incidents.last().cloned());
        if let Some(last) = last.filter(|last| last.settled.is_none()) {
            if !self.await_cluster(|| self.machines.health()).await {
                return Ok(Some(Ending::Unrecovered));
            }
            let healthy_at = self.journal.now();
            let took = shown(healthy_at.saturating_sub(self.last_end));
            self.journal
                .tell(&format!("the cluster is healthy again after {took}"));
            if !self.await_cluster(|| self.machines.work(last.number)).await {
                return Ok(Some(Ending::Unrecovered));
            }
            self.stamp(|incident| &mut incident.recovered, healthy_at);
            if !self.await_application(healthy_at).await {
                if !self.journal.with(|record| has_broken_invariant(record)) {
                    self.journal.tell("the application doesn't recover");
                }
                return Ok(Some(Ending::Broken));
            }
            self.stamp(|incident| &mut incident.settled, self.journal.now());
        }
        let has_failed = self.journal.with(|record| has_broken_invariant(record));
        Ok(has_failed.then_some(Ending::Broken))
    }

    /// Watches until `end`, and then waits for a conclusive check of each invariant and of the workloads.
    /// Workloads must have been ready for a whole tail, because a crashing container is ready after each start.
    pub(super) async fn conclude(&self, end: Duration) -> Ending {
        let has_failed = || self.journal.with(|record| has_broken_invariant(record));
        if let Some(left) = end.checked_sub(self.journal.now()).filter(|left| !left.is_zero()) {
            self.journal
                .tell(&format!("watching for another {}", shown(left)));
        }
        while self.journal.now() < end && !has_failed() {
            self.sleep_until(end.min(self.journal.now() + POLL_INTERVAL))
                .await;
        }
        if has_failed() {
            return Ending::Broken;
        }
        self.journal.with(|record| record.watched_until = Some(end));
        let deadline = end + self.time_limit;
        self.poll(|record, now| {
            let ready_by = self.readiness_deadline(record, end);
            record.stays_unready = is_unready_after(record, ready_by);
            if record.stays_unready || has_broken_invariant(record) {
                return Some(Ending::Broken);
            }
            let is_done = |series: &Series| match series.source {
                Source::Writes | Source::Application => true,
                Source::Invariant => series.has_told_since(end) || now >= deadline,
                Source::Workloads => {
                    let failed_at = last_failure(record, Source::Workloads);
                    let period = record.tail.max(STABLE_PERIOD);
                    let is_steady = failed_at.is_none_or(|at| now >= at + period)
                        && series.has_told_since(end.max(failed_at.unwrap_or_default()));
                    is_steady || now >= ready_by + period
                }
            };
            record.series.iter().all(is_done).then_some(Ending::Finished)
        })
        .await
    }

    fn stamp(&self, moment: fn(&mut Incident) -> &mut Option<Duration>, time: Duration) {
        self.journal.with(|record| {
            for incident in &mut record.incidents {
                moment(incident).get_or_insert(time);
            }
        });
    }

    /// Returns whether `check` has succeeded in the time for recovery.
    async fn await_cluster<F: Future<Output = Result<(), M::Trouble>>>(&self, check: impl Fn() -> F) -> bool {
        while let Err(trouble) = check().await {
            if self.journal.now() >= self.last_end + self.time_limit {
                self.journal
                    .tell(&format!("the cluster doesn't recover: {trouble}"));
                self.journal
                    .with(|record| record.unrecovered = Some(trouble.to_string()));
                return false;
            }
            sleep(POLL_INTERVAL).await;
        }
        true
    }

    /// Waits until the probes, checks and workloads are steady, and each invariant has held since.
    /// Returns false if an invariant fails, or one of the others does after the time for recovery.
    async fn await_application(&self, healthy_at: Duration) -> bool {
        let deadline = self.last_end + self.time_limit;
        self.poll(|record, now| {
            let failed_at = last_failure(record, Source::Application);
            record.stays_broken = failed_at.is_some_and(|at| at > deadline);
            record.stays_unready = is_unready_after(record, self.readiness_deadline(record, self.last_end));
            if record.stays_broken || record.stays_unready || has_broken_invariant(record) {
                return Some(false);
            }
            let failed_at = failed_at.max(last_failure(record, Source::Workloads));
            let since = failed_at.unwrap_or_default().max(healthy_at);
            let is_steady = |series: &Series| match series.source {
                Source::Writes => true,
                Source::Application | Source::Workloads => {
                    series.has_run_since(since) && now >= since + STABLE_PERIOD
                }
                Source::Invariant => series.has_told_since(since) || now >= deadline,
            };
            record.series.iter().all(is_steady).then_some(true)
        })
        .await
    }

    fn readiness_deadline(&self, record: &Record, since: Duration) -> Duration {
        record
            .patience
            .deadline(&record.roster, self.last_end, since, self.time_limit)
    }

    /// Waits until `outcome` returns something. It gets the record and the time.
    async fn poll<T>(&self, outcome: impl Fn(&mut Record, Duration) -> Option<T>) -> T {
        loop {
            match self.journal.with(|record| outcome(record, self.journal.now())) {
                Some(outcome) => return outcome,
                None => sleep(POLL_INTERVAL).await,
            }
        }
    }
}

fn last_failure(record: &Record, source: Source) -> Option<Duration> {
    let failures = record
        .series_from(source)
        .filter_map(|series| series.failed().next_back());
    failures.map(|sample| sample.period.to).max()
}

fn is_unready_after(record: &Record, deadline: Duration) -> bool {
    last_failure(record, Source::Workloads).is_some_and(|at| at > deadline)
}

fn has_broken_invariant(record: &Record) -> bool {
    last_failure(record, Source::Invariant).is_some()
}
