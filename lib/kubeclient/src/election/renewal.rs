//! Renews the lease of one term in the background, and releases it at the end.

use super::LeadershipLost;
use super::candidacy::{Candidacy, Report};
use super::lease;
use super::requests::{LeaseError, LeaseRequests, Reply};
use super::runtime_probe::RuntimeProbe;
use crate::term::{Protection, Term};
use k8s_openapi::api::coordination::v1::Lease;
use parking_lot::Mutex;
use std::error::Error;
use std::sync::Arc;
use std::time::Duration;
use support::{Env, ticks};
use tokio::time::{Instant, sleep, sleep_until, timeout};

/// A leader steps down when its renewals have failed for this long or for its lease duration,
/// whichever is longer.
const MIN_RENEW_DEADLINE: Duration = Duration::from_secs(5);
const RETRY_DELAY: Duration = Duration::from_millis(125);
/// The timeout for releasing the lease at shutdown. If the lease duration is shorter, that is the timeout.
const RELEASE_TIMEOUT: Duration = Duration::from_secs(10);

pub(super) struct Renewal {
    pub requests: Arc<LeaseRequests>,
    pub env: Env,
    pub term: Arc<Term>,
    /// The newest known version of the lease.
    pub lease: Lease,
    pub candidacy: Arc<Mutex<Candidacy>>,
    /// Set if the leader works in another runtime than this task.
    pub probe: Option<RuntimeProbe>,
    pub elected_at: Instant,
}

impl Renewal {
    pub(super) async fn run(mut self) {
        // The guard ends the term even if this task panics.
        let _lost = self.term.lost.clone().drop_guard();
        let stop = self.term.stop.clone();
        if stop.run_until_cancelled(self.keep()).await.is_some() {
            return;
        }
        // The leader stops working before the release is sent, because the next leader may start
        // as soon as it arrives.
        self.term.lost.cancel();
        let time_limit = lease::LeaseRecord::from_lease(&self.lease)
            .duration
            .min(RELEASE_TIMEOUT);
        match timeout(time_limit, self.release()).await {
            Ok(Ok(())) => tracing::info!(lease = self.requests.name, "released the lease"),
            _ => tracing::debug!(
                lease = self.requests.name,
                "failed to release the lease; it will expire"
            ),
        }
    }

    /// Renews the lease until it is lost.
    async fn keep(&mut self) -> LeadershipLost {
        let mut due = self.elected_at + Protection::Fence.renew_interval();
        // When the first of the current series of failed renewals was sent.
        let mut failing_since = None;
        loop {
            // After a slow renewal, the next one is due at once.
            due = due.max(Instant::now());
            tokio::select! {
                biased;
                () = self.term.renewal_wanted.notified() => {}
                () = sleep_until(due) => {}
            }
            let (sent_at, clock) = (Instant::now(), self.env.clock.now());
            match self.renew().await {
                Ok(Some(protection)) => {
                    self.requests.times().note(due.min(sent_at).elapsed());
                    (due, failing_since) = (sent_at + ticks::align(clock, protection.renew_interval()), None);
                }
                Ok(None) => return LeadershipLost,
                Err(error) => {
                    let time_limit = lease::LeaseRecord::from_lease(&self.lease)
                        .duration
                        .max(MIN_RENEW_DEADLINE);
                    // A single failure never ends the term, so that a leader whose process was
                    // paused tries again.
                    if failing_since.is_some_and(|since: Instant| since.elapsed() >= time_limit) {
                        tracing::warn!(
                            lease = self.requests.name,
                            error = &error as &dyn Error,
                            "failed to renew the lease; stepping down"
                        );
                        return LeadershipLost;
                    }
                    tracing::debug!(
                        lease = self.requests.name,
                        error = &error as &dyn Error,
                        "failed to renew the lease; retrying"
                    );
                    failing_since.get_or_insert(sent_at);
                    sleep(RETRY_DELAY).await;
                }
            }
        }
    }

    /// Renews the lease once. `None` means that the term is over.
    async fn renew(&mut self) -> Result<Option<Protection>, LeaseError> {
        // Read the clock before sending, so that the lease ends earlier for the leader than for any
        // candidate.
        let sent_at = Instant::now();
        let announced = self
            .term
            .announce(|protection| self.requests.times().lease_duration(protection));
        let mut renewed = lease::renewed(&self.lease, announced.1, self.env.clock.now());
        lease::set_report(&mut renewed, &self.report(announced.0));
        match self.requests.write(&renewed).await {
            Ok(reply) => self.adopt(reply),
            // Either another candidate has the lease, or a hedged copy of this renewal or an
            // earlier renewal was stored.
            Err(LeaseError::Conflict | LeaseError::NotFound) => {
                if !self.refresh_lease().await? {
                    return Ok(None);
                }
                if lease::renewed_at(&self.lease) != lease::renewed_at(&renewed) {
                    return Err(LeaseError::Conflict);
                }
            }
            Err(error) => return Err(error),
        }
        self.term.renewed(sent_at, announced);
        Ok(Some(announced.0))
    }

    fn report(&mut self, protection: Protection) -> Report {
        let mut candidacy = self.candidacy.lock();
        let blocked = self.probe.as_mut().and_then(RuntimeProbe::check);
        let degraded = blocked.or_else(|| candidacy.degraded(self.elected_at.elapsed()));
        match protection {
            Protection::Fence => candidacy.report(degraded, Instant::now()),
            // Unfenced writes rely on the lease lasting as long as it says.
            Protection::Margin => Report {
                degraded,
                offers_lease: false,
            },
        }
    }

    /// Reads the lease again, and returns whether it still belongs to this leader's current term.
    async fn refresh_lease(&mut self) -> Result<bool, LeaseError> {
        let reply = self.requests.read().await?;
        let ours = reply.filter(|reply| lease::is_same_term(&reply.lease, &self.lease));
        Ok(ours.map(|reply| self.adopt(reply)).is_some())
    }

    fn adopt(&mut self, reply: Reply) {
        if !reply.can_fence {
            self.term.needs_margin();
        }
        self.lease = reply.lease;
    }

    async fn release(&mut self) -> Result<(), LeaseError> {
        loop {
            let released = lease::released(&self.lease, self.env.clock.now());
            match self.requests.write(&released).await {
                // A renewal that was still in flight changed the lease, so the release is retried.
                Err(LeaseError::Conflict) if self.refresh_lease().await? => {}
                written => return written.map(drop),
            }
        }
    }
}
