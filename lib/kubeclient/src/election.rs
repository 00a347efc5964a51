//! Leader election with a Lease: one candidate acts, and the others stand by.
//!
//! Invariants:
//! - No write of a leader is stored after another candidate has taken its lease, however long the write was
//!   in flight. The store checks the lease's holder in the write's transaction (fencing; see `term.rs`), so
//!   safety doesn't depend on clocks.
//! - With a server that doesn't support fencing, only timing protects writes, as upstream. The leader counts
//!   the lease duration from just before it sent a renewal, and stops writing 5 s before the lease ends. A
//!   candidate counts from when it saw that renewal.
//! - A candidate takes over a lease only at a `resourceVersion` that it has seen unchanged for
//!   the whole lease duration, or at which a stalled leader offers it; see `candidacy.rs`. Only a
//!   leader with fencing does that.
//! - A slow leader keeps working. It extends the lease duration to fit the latency of its writes;
//!   see `timing.rs`.
//!
//! Names and fields follow client-go's `tools/leaderelection`.

mod candidacy;
mod lease;
mod renewal;
mod requests;
mod runtime_probe;
mod timing;

pub use lease::LeaseRecord;

use crate::degraded::Degraded;
use crate::informer::{Changes, Informer};
use crate::term::{Protection, Term};
use candidacy::{Candidacy, Report};
use futures::future::BoxFuture;
use k8s_openapi::api::coordination::v1::Lease;
use kube::Api;
use kube::api::ListParams;
use parking_lot::Mutex;
use renewal::Renewal;
use requests::{LeaseError, LeaseRequests, Reply};
use runtime_probe::RuntimeProbe;
use std::future::Future;
use std::sync::Arc;
use std::time::Duration;
use support::panics::{self, Panicked};
use support::{Bug, Env, Fitness};
use tokio::runtime::Handle;
use tokio::time::{Instant, sleep, sleep_until};
use tokio_util::sync::CancellationToken;
use tokio_util::task::AbortOnDropHandle;

/// After a failed request, a candidate waits for one to two times this duration.
const RETRY_DELAY: Duration = Duration::from_millis(125);
/// How often a candidate reports that its requests keep failing.
const WARN_INTERVAL: Duration = Duration::from_secs(30);

/// The Lease of an election and the name of this candidate.
#[derive(Debug, Clone)]
pub struct LeaderElectionConfig {
    pub namespace: String,
    /// Upstream's name of the lease, such as `kube-scheduler`.
    pub name: String,
    /// The candidate's name. A random suffix makes it unique to the process.
    pub identity: String,
}

impl LeaderElectionConfig {
    /// Creates the configuration for a Lease in `kube-system`.
    pub fn new(name: &str, identity: &str) -> Self {
        Self {
            namespace: "kube-system".to_owned(),
            name: name.to_owned(),
            identity: identity.to_owned(),
        }
    }
}

/// A client and a runtime that only elections use, so that renewals never wait behind a component's work.
/// The client must have been created inside that runtime.
#[derive(Clone)]
pub struct LeaseLane {
    pub client: kube::Client,
    pub runtime: Handle,
}

/// The error that is returned when the leader has lost its lease, or may have lost it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("leadership lost")]
pub struct LeadershipLost;

/// A candidate in a leader election. It starts to watch the lease as soon as it is created.
pub struct LeaderElection {
    requests: Arc<LeaseRequests>,
    config: LeaderElectionConfig,
    identity: String,
    env: Env,
    lease: Informer<Lease>,
    candidacy: Arc<Mutex<Candidacy>>,
}

/// The newest known version of the lease, and when it was first observed.
struct Observed {
    lease: Option<Arc<Lease>>,
    since: Instant,
}

impl Observed {
    /// Records a lease that was read. Returns whether its version differs from the known one.
    fn update(&mut self, lease: Option<Arc<Lease>>) -> bool {
        let version = |lease: &Option<Arc<Lease>>| lease.as_ref()?.metadata.resource_version.clone();
        let is_new = version(&lease) != version(&self.lease);
        if is_new {
            (self.lease, self.since) = (lease, Instant::now());
        }
        is_new
    }

    /// Waits until the watch shows a newer version.
    /// Older ones are skipped, because the watch may lag behind a direct read.
    async fn changed(&mut self, changes: &mut Changes<Lease>) {
        let number = |lease: &Option<Arc<Lease>>| {
            let version = lease.as_ref()?.metadata.resource_version.as_ref()?;
            version.parse::<u64>().ok()
        };
        loop {
            let lease = changes.recv().await.new;
            let is_older = number(&lease).is_some_and(|seen| Some(seen) < number(&self.lease));
            if !is_older && self.update(lease) {
                return;
            }
        }
    }
}

impl LeaderElection {
    /// Starts to watch the lease; must be called inside a tokio runtime.
    pub fn new(client: kube::Client, config: LeaderElectionConfig, env: &Env) -> Self {
        let api = Api::namespaced(client.clone(), &config.namespace);
        let selector = format!("metadata.name={}", config.name);
        Self {
            requests: Arc::new(LeaseRequests::new(client, &config.namespace, &config.name)),
            lease: Informer::new(api, ListParams::default().fields(&selector), env),
            identity: format!("{}_{}", config.identity, env.random.uuid()),
            config,
            env: env.clone(),
            candidacy: Arc::new(Mutex::new(Candidacy::new(Arc::new(|_| None), env))),
        }
    }

    /// Sets a health check whose result is published in the lease. A leader that keeps failing it
    /// hands over to a standby that passes it. `check` gets the time since this candidate became
    /// leader, or zero, and must not block.
    #[must_use]
    pub fn with_check(self, check: impl Fn(Duration) -> Option<Degraded> + Send + Sync + 'static) -> Self {
        Self {
            candidacy: Arc::new(Mutex::new(Candidacy::new(Arc::new(check), &self.env))),
            ..self
        }
    }

    /// Makes all requests for the lease, and runs the renewals, in `lane` if there is one.
    #[must_use]
    pub fn with_lane(mut self, lane: Option<LeaseLane>) -> Self {
        if let Some(LeaseLane { client, runtime }) = lane {
            let mut requests = LeaseRequests::new(client, &self.config.namespace, &self.config.name);
            requests.runtime = Some(runtime);
            self.requests = Arc::new(requests);
        }
        self
    }

    /// This candidate's name in the lease.
    pub fn identity(&self) -> &str {
        &self.identity
    }

    /// Waits until this candidate becomes leader. Returns `None` if it is cancelled first.
    pub fn acquire<'a>(&'a self, cancel: &'a CancellationToken) -> BoxFuture<'a, Option<Leadership>> {
        Box::pin(async move {
            tokio::select! {
                biased;
                () = cancel.cancelled() => None,
                leadership = panics::supervise("election", || self.campaign()) => Some(leadership),
            }
        })
    }

    /// Runs `work` whenever this candidate leads, until cancelled. `work` receives the
    /// `Leadership`, with which it fences its writes. Its future is dropped when the lease is
    /// lost. The lease is released at the end.
    pub async fn run<W, F>(&self, cancel: &CancellationToken, mut work: W)
    where
        W: FnMut(Leadership) -> F,
        F: Future<Output = ()>,
    {
        while let Some(leadership) = self.acquire(cancel).await {
            self.hold(&leadership, cancel, work(leadership.clone())).await;
        }
    }

    /// Runs `work` until it ends, the lease is lost or `cancel` is cancelled. Then releases the lease.
    pub async fn hold(
        &self,
        leadership: &Leadership,
        cancel: &CancellationToken,
        work: impl Future<Output = ()>,
    ) {
        tracing::info!(
            lease = self.config.name,
            identity = self.identity,
            "acquired the lease and became the leader"
        );
        tokio::select! {
            biased;
            () = leadership.lost() => {
                tracing::warn!(lease = self.config.name, identity = self.identity, "leadership lost");
            }
            () = work => {}
            () = cancel.cancelled() => {}
        }
        // `work` has been dropped by now, so it sends nothing after the next leader has taken over.
        leadership.clone().release().await;
    }

    async fn campaign(&self) -> Leadership {
        let handed_over = self.candidacy.lock().stand_by(Instant::now());
        if let Some(reason) = handed_over {
            tracing::warn!(lease = self.config.name, %reason, "failed to work as the leader; standing by");
        }
        self.lease.synced().await;
        let mut changes = self.lease.subscribe();
        let mut observed = Observed {
            lease: self.lease.store().list().pop(),
            since: Instant::now(),
        };
        // The time of the last warning or of the last change of the lease. It limits the rate of warnings.
        let mut quiet_since = Instant::now();
        loop {
            let wait = observed
                .lease
                .as_deref()
                .map_or(Duration::ZERO, |lease| self.wait_for(lease));
            let free_at = observed.since + wait;
            tokio::select! {
                biased;
                () = observed.changed(&mut changes) => {
                    quiet_since = Instant::now();
                    continue;
                }
                () = sleep_until(free_at) => {}
            }
            if !self.candidacy.lock().may_campaign(free_at.elapsed()) {
                sleep(RETRY_DELAY).await;
                continue;
            }
            let taken = async {
                if !wait.is_zero() && self.is_renewed_late(&mut observed, &mut changes).await? {
                    return Ok(None);
                }
                self.take(&mut observed).await
            };
            match taken.await {
                Ok(Some(leadership)) => return leadership,
                Ok(None) => {}
                Err(error) => {
                    if quiet_since.elapsed() >= WARN_INTERVAL {
                        quiet_since = Instant::now();
                        let error = &error as &dyn std::error::Error;
                        tracing::warn!(lease = self.config.name, error, "failed to acquire the lease");
                    }
                    // Restart the wait for the lease to expire: while the API is down, the leader
                    // can't renew it.
                    observed.since = Instant::now();
                    sleep(self.env.random.jitter(RETRY_DELAY, 1.0)).await;
                }
            }
        }
    }

    /// How long this candidate must see `lease` unchanged before it may take it.
    fn wait_for(&self, lease: &Lease) -> Duration {
        let fitness = self
            .candidacy
            .lock()
            .fitness(lease::is_degraded(lease), Instant::now());
        let bug = self.env.injected_bug;
        let takes_over =
            lease::is_offered(lease) && fitness > Fitness::Stalled && !bug.is(Bug::StalledLeaderKeepsLease);
        if takes_over || bug.is(Bug::LeaseTakenEarly) {
            return Duration::ZERO;
        }
        LeaseRecord::from_lease(lease).wait_of(&self.identity)
    }

    /// Whether a lease that seems expired has in fact been renewed. The lease is read from the API server,
    /// because the watch may be stalled. A slow read suggests slow renewals, so this then waits as long again
    /// as the read took.
    async fn is_renewed_late(
        &self,
        observed: &mut Observed,
        changes: &mut Changes<Lease>,
    ) -> Result<bool, LeaseError> {
        let read_at = Instant::now();
        let read = self.requests.read().await?;
        if observed.update(read.map(|reply| Arc::new(reply.lease))) {
            return Ok(true);
        }
        let renewed = tokio::time::timeout(read_at.elapsed(), observed.changed(changes));
        Ok(renewed.await.is_ok())
    }

    /// Tries to acquire the lease. Returns `None` if another candidate was faster.
    async fn take(&self, observed: &mut Observed) -> Result<Option<Leadership>, LeaseError> {
        let sent_at = Instant::now();
        let now = self.env.clock.now();
        let duration = self.requests.times().lease_duration(Protection::Fence);
        let mut lease = lease::taken(
            observed.lease.as_deref(),
            &self.config,
            &self.identity,
            duration,
            now,
        );
        let report = Report {
            degraded: self.candidacy.lock().degraded(Duration::ZERO),
            offers_lease: false,
        };
        lease::set_report(&mut lease, &report);
        let written = self.requests.write(&lease).await;
        if written.as_ref().err().is_none_or(LeaseError::is_definite) {
            self.requests.times().note(sent_at.elapsed());
        }
        let failure = match written {
            Ok(reply) => return self.lead(reply, sent_at).map(Some),
            Err(failure) => failure,
        };
        // The write or a hedged copy of it may have succeeded despite the error, so the lease is read again.
        match self.requests.read().await? {
            Some(reply) if lease::is_same_term(&reply.lease, &lease) => self.lead(reply, sent_at).map(Some),
            read => {
                if observed.update(read.map(|reply| Arc::new(reply.lease))) {
                    Ok(None)
                } else {
                    Err(failure)
                }
            }
        }
    }

    fn lead(&self, Reply { lease, can_fence }: Reply, elected_at: Instant) -> Result<Leadership, LeaseError> {
        let fence = lease::fence(&lease, &self.config).ok_or(LeaseError::InvalidLease)?;
        let term = Arc::new(Term::new(fence));
        if !can_fence {
            term.needs_margin();
        }
        let renewal = Renewal {
            requests: Arc::clone(&self.requests),
            env: self.env.clone(),
            term: Arc::clone(&term),
            lease,
            candidacy: Arc::clone(&self.candidacy),
            probe: self
                .requests
                .runtime
                .is_some()
                .then(|| RuntimeProbe::new(Handle::current())),
            elected_at,
        };
        let _lane = self.requests.runtime.as_ref().map(Handle::enter);
        let task = AbortOnDropHandle::new(panics::spawn("lease renewal", renewal.run()));
        Ok(Leadership {
            term,
            task: Arc::new(tokio::sync::Mutex::new(Some(task))),
        })
    }
}

/// The proof that this candidate is the leader. Cheap to clone; dropping the last clone stops the renewals.
#[derive(Clone)]
pub struct Leadership {
    term: Arc<Term>,
    task: Arc<tokio::sync::Mutex<Option<RenewalTask>>>,
}

type RenewalTask = AbortOnDropHandle<Result<(), Panicked>>;

impl Leadership {
    /// Waits until the lease is known to be lost, or is released.
    pub async fn lost(&self) {
        self.term.lost.cancelled().await;
    }

    /// Runs `write` so that its requests take effect only during this term. They must be made by
    /// a client of this crate, and not in a task that `write` spawns. After the term, the API
    /// server rejects them with 409.
    ///
    /// # Errors
    /// When the lease is lost; the write then may or may not have happened.
    pub async fn fenced<T>(&self, write: impl Future<Output = T>) -> Result<T, LeadershipLost> {
        tokio::select! {
            biased;
            () = self.term.lost.cancelled() => Err(LeadershipLost),
            done = self.term.scope(write) => Ok(done),
        }
    }

    /// Releases the lease, so that another candidate takes over at once.
    pub async fn release(self) {
        self.term.stop.cancel();
        let task = self.task.lock().await.take();
        if let Some(task) = task {
            // The renewal task, which releases the lease, has its own timeout.
            // If it panicked, the lease simply expires.
            let _ = task.await;
        }
        self.term.lost.cancel();
    }
}
