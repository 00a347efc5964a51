//! Leader election by a Lease object: one of several candidates acts, the others stand by.
//!
//! Invariants:
//! - A leader measures its time from before it sent the last successful renewal, and writes nothing after
//!   `renew_deadline`. A candidate measures from when it saw that renewal, and takes over `lease_duration` later at the
//!   earliest. The deadline is the shorter of the two, so two leaders never act at once, whatever their wall clocks
//!   say.
//! - A lease is taken over only from the exact version that was watched for that long (`resourceVersion`).
//! - A paused leader that wakes up finds that its deadline has passed before it can write: see [`Leadership::fenced`].
//!
//! A slow leader isn't replaced. While its process is known to run, candidates leave it the lease for `patience` (see
//! `presence.rs`), and its writes wait until it has renewed the lease. The renewal succeeds only if no other leader has
//! written the lease in between. A leader that runs but gets no answers may be cut off, and gives up sooner.
//!
//! The same check lets a leader that writes nothing renew its lease rarely: candidates see that it lives without any
//! request to the API. Its first write after a while waits for a renewal. If a firewall hides the process, an idle leader is
//! replaced once. It then knows, and renews often.
//!
//! Names and fields follow client-go's `tools/leaderelection`, with shorter times.

mod lease;
mod presence;
mod trouble;

pub use trouble::Trouble;

use crate::informer::Informer;
use k8s_openapi::api::coordination::v1::Lease;
use kube::Api;
use kube::api::PostParams;
use kube::runtime::watcher;
use lease::LeaseRecord;
use presence::{LOOK_AGAIN, Presence, Sign, TIME_TO_BE_SURE, UNANSWERED_LOOKS, look, own_ip};
use std::future::Future;
use std::net::IpAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::Duration;
use support::Env;
use support::panics::{self, Panicked};
use tokio::sync::{Notify, watch};
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;
use tokio_util::task::AbortOnDropHandle;
use trouble::Check;

/// A running leader gives up after this time without a successful renewal.
const GIVE_UP: Duration = Duration::from_secs(5);

/// Names and times of an election.
#[derive(Debug, Clone)]
pub struct LeaderElectionConfig {
    pub namespace: String,
    /// Upstream's name of the lease, such as `kube-scheduler`.
    pub name: String,
    /// The candidate's name. A random suffix makes it unique to the process.
    pub identity: String,
    /// How long candidates watch a silent leader before they take over. Stored in an annotation of the Lease.
    pub lease_duration: Duration,
    /// How long a leader acts after its last successful renewal. Less than `lease_duration`.
    pub renew_deadline: Duration,
    pub renew_interval: Duration,
    /// Interval between renewals of a leader that writes nothing, if candidates can see that its process is alive.
    pub idle_interval: Duration,
    /// How long candidates watch a silent leader whose process is alive. Other clients of the Lease see this
    /// duration.
    pub patience: Duration,
    /// The address at which other candidates can see that this process is alive. `None` means the address from which
    /// it reaches the API servers.
    pub ip: Option<IpAddr>,
}

impl LeaderElectionConfig {
    /// A lease of 1.7 s in `kube-system`, renewed every 0.5 s while the leader writes: a standby takes over at most
    /// 1.7 s after the leader's death, and one renewal may fail. Upstream: 15 s, 10 s and 2 s. A leader that is only
    /// slow keeps the lease for 10 s.
    pub fn new(name: &str, identity: &str) -> Self {
        Self {
            namespace: "kube-system".to_owned(),
            name: name.to_owned(),
            identity: identity.to_owned(),
            lease_duration: Duration::from_millis(1700),
            renew_deadline: Duration::from_millis(1500),
            renew_interval: Duration::from_millis(500),
            idle_interval: Duration::from_secs(3),
            patience: Duration::from_secs(10),
            ip: None,
        }
    }
}

/// The lease is lost, or may be.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("leadership lost")]
pub struct LeadershipLost;

/// A candidate. It watches the lease from the start.
pub struct LeaderElection {
    api: Api<Lease>,
    config: LeaderElectionConfig,
    identity: String,
    env: Env,
    lease: Informer<Lease>,
    /// Whether other candidates seem unable to see that this process is alive.
    is_hidden: Arc<AtomicBool>,
    check: Check,
}

impl LeaderElection {
    /// Starts to watch the lease; must be called inside a tokio runtime.
    pub fn new(client: kube::Client, config: LeaderElectionConfig, env: &Env) -> Self {
        let api = Api::namespaced(client, &config.namespace);
        let selector = format!("metadata.name={}", config.name);
        let lease = Informer::new(api.clone(), watcher::Config::default().fields(&selector), env);
        let identity = format!("{}_{}", config.identity, env.random.uuid());
        Self {
            api,
            config,
            identity,
            env: env.clone(),
            lease,
            is_hidden: Arc::default(),
            check: Arc::new(|_| None),
        }
    }

    /// Publishes the result of `check` in the lease. It gets the time for which this candidate has led, and must not block.
    #[must_use]
    pub fn with_check(self, check: impl Fn(Duration) -> Option<Trouble> + Send + Sync + 'static) -> Self {
        Self {
            check: Arc::new(check),
            ..self
        }
    }

    /// This candidate's name in the lease.
    pub fn identity(&self) -> &str {
        &self.identity
    }

    /// Waits until this candidate leads; `None` when cancelled first.
    pub async fn acquire(&self, cancel: &CancellationToken) -> Option<Leadership> {
        tokio::select! {
            biased;
            () = cancel.cancelled() => None,
            leadership = panics::supervise("election", || self.campaign()) => Some(leadership),
        }
    }

    /// Runs `work` whenever this candidate leads, until cancelled. `work` is dropped when the lease is lost; it
    /// gets the leadership to fence its writes with. The lease is released at the end.
    pub async fn run<W, F>(&self, cancel: &CancellationToken, mut work: W)
    where
        W: FnMut(Leadership) -> F,
        F: Future<Output = ()>,
    {
        while let Some(leadership) = self.acquire(cancel).await {
            tracing::info!(lease = self.config.name, identity = self.identity, "leading");
            tokio::select! {
                biased;
                () = leadership.lost() => {
                    tracing::warn!(lease = self.config.name, identity = self.identity, "leadership lost");
                }
                () = work(leadership.clone()) => {}
                () = cancel.cancelled() => {}
            }
            leadership.release().await;
            if cancel.is_cancelled() {
                return;
            }
        }
    }

    async fn campaign(&self) -> Leadership {
        self.lease.synced().await;
        // Done now, while nothing is waiting for it.
        let ip = match self.config.ip {
            Some(ip) => Some(ip),
            None => own_ip(&self.env, &self.api).await,
        };
        let mut changes = self.lease.subscribe();
        let mut observed_at = Instant::now();
        // The results of the last checks of the leader's process.
        let (mut is_gone, mut unanswered) = (false, 0);
        loop {
            while changes.try_recv().is_some() {
                observed_at = Instant::now();
                (is_gone, unanswered) = (false, 0);
            }
            let current = self.lease.store().list().pop();
            let record = current.as_deref().map(LeaseRecord::of);
            let free_at = match &record {
                None => observed_at,
                Some(_) if self.env.sabotage.is(support::Bug::LeaseTakenEarly) => observed_at,
                Some(record) => record.free_at(observed_at, &self.identity),
            };
            let now = Instant::now();
            // Checked early enough that an unreachable machine doesn't delay the takeover.
            let look_at = free_at.checked_sub(TIME_TO_BE_SURE).unwrap_or(free_at);
            let presence = record.and_then(|record| record.presence);
            let until = match presence {
                Some(_) if is_gone || free_at == observed_at || now >= observed_at + self.config.patience => {
                    free_at
                }
                Some(_) if now < look_at => look_at,
                Some(address) => match look(&self.env, address).await {
                    Sign::Alive => {
                        unanswered = 0;
                        now + LOOK_AGAIN
                    }
                    Sign::Gone => {
                        is_gone = true;
                        continue;
                    }
                    Sign::Unanswered => {
                        unanswered += 1;
                        is_gone = unanswered >= UNANSWERED_LOOKS;
                        continue;
                    }
                },
                None => free_at,
            };
            if until <= now {
                if let Some(leadership) = self.take(current.as_deref(), ip).await {
                    return leadership;
                }
                // Another candidate was faster, or the API doesn't answer. Try again when the cache has caught up.
                let pause = self.env.random.jitter(self.config.renew_interval / 4, 1.0);
                tokio::time::sleep(pause).await;
                continue;
            }
            tokio::select! {
                biased;
                _ = changes.recv() => {
                    observed_at = Instant::now();
                    (is_gone, unanswered) = (false, 0);
                }
                () = tokio::time::sleep_until(until) => {}
            }
        }
    }

    async fn take(&self, current: Option<&Lease>, ip: Option<IpAddr>) -> Option<Leadership> {
        let presence = match ip {
            Some(ip) => Presence::open(&self.env, ip).await,
            None => None,
        };
        let sent_at = Instant::now();
        let holder = (
            self.identity.as_str(),
            presence.as_ref().map(|presence| presence.address),
        );
        let mut lease = lease::taken(current, &self.config, holder, self.env.clock.now());
        lease::set_trouble(&mut lease, (self.check)(Duration::ZERO));
        let post = PostParams::default();
        let request = async {
            match current {
                None => self.api.create(&post, &lease).await,
                Some(_) => self.api.replace(&self.config.name, &post, &lease).await,
            }
        };
        match tokio::time::timeout(self.config.renew_deadline, request).await {
            Ok(Ok(lease)) => Some(self.lead(lease, sent_at, presence)),
            Ok(Err(error)) => {
                tracing::debug!(
                    lease = self.config.name,
                    error = &error as &dyn std::error::Error,
                    "not taken"
                );
                None
            }
            Err(_) => None,
        }
    }

    fn lead(&self, lease: Lease, renewed_at: Instant, presence: Option<Presence>) -> Leadership {
        let term = Arc::new(Term {
            valid_until: watch::Sender::new(renewed_at + self.config.renew_deadline),
            lost: CancellationToken::new(),
            stop: CancellationToken::new(),
            writes: AtomicUsize::new(0),
            write_started: Notify::new(),
        });
        let renewal = Renewal {
            api: self.api.clone(),
            config: self.config.clone(),
            identity: self.identity.clone(),
            env: self.env.clone(),
            term: Arc::clone(&term),
            lease,
            unanswered: None,
            failing_since: None,
            request_timeout: self.config.renew_deadline / 3,
            presence,
            is_hidden: Arc::clone(&self.is_hidden),
            check: Arc::clone(&self.check),
            elected_at: renewed_at,
        };
        let task = AbortOnDropHandle::new(panics::spawn("lease renewal", renewal.run()));
        Leadership {
            term,
            task: Arc::new(tokio::sync::Mutex::new(Some(task))),
        }
    }
}

/// The right to act, as long as it's held. Cheap to clone; dropping the last clone stops the renewals.
#[derive(Clone)]
pub struct Leadership {
    term: Arc<Term>,
    task: Arc<tokio::sync::Mutex<Option<RenewalTask>>>,
}

type RenewalTask = AbortOnDropHandle<Result<(), Panicked>>;

struct Term {
    /// Until when the leader may write.
    valid_until: watch::Sender<Instant>,
    lost: CancellationToken,
    stop: CancellationToken,
    /// The number of writes in progress.
    writes: AtomicUsize,
    write_started: Notify,
}

/// A write in progress. Meanwhile, the lease is renewed often.
struct Writing<'a>(&'a Term);

impl<'a> Writing<'a> {
    fn start(term: &'a Term) -> Self {
        term.writes.fetch_add(1, Ordering::Relaxed);
        term.write_started.notify_one();
        Self(term)
    }
}

impl Drop for Writing<'_> {
    fn drop(&mut self) {
        self.0.writes.fetch_sub(1, Ordering::Relaxed);
    }
}

impl Term {
    fn valid_until(&self) -> Instant {
        *self.valid_until.borrow()
    }

    fn extend(&self, until: Instant) {
        self.valid_until.send_replace(until);
    }
}

impl Leadership {
    /// Whether the lease is certainly held at this moment.
    pub fn is_held(&self) -> bool {
        !self.term.lost.is_cancelled() && Instant::now() < self.term.valid_until()
    }

    /// Waits until the lease is lost.
    pub async fn lost(&self) {
        self.term.lost.cancelled().await;
    }

    /// Cancelled when the lease is lost.
    pub fn lost_token(&self) -> CancellationToken {
        self.term.lost.clone()
    }

    /// Runs a write while the lease is held. When it could be taken over, the write waits until it is renewed or lost.
    ///
    /// # Errors
    /// When the lease is lost; the write then may or may not have happened.
    pub async fn fenced<T>(&self, write: impl Future<Output = T>) -> Result<T, LeadershipLost> {
        let _writing = Writing::start(&self.term);
        let mut write = std::pin::pin!(write);
        let mut validity = self.term.valid_until.subscribe();
        loop {
            let until = *validity.borrow_and_update();
            if until <= Instant::now() {
                tokio::select! {
                    biased;
                    () = self.term.lost.cancelled() => return Err(LeadershipLost),
                    // The sender lives in the term, which is held here.
                    _ = validity.changed() => {}
                }
                continue;
            }
            tokio::select! {
                biased;
                () = self.term.lost.cancelled() => return Err(LeadershipLost),
                // Checked before the write is polled, because a process that was paused must not send it late.
                () = tokio::time::sleep_until(until) => {}
                done = &mut write => return Ok(done),
            }
        }
    }

    /// Releases the lease, so that another candidate takes over at once.
    pub async fn release(self) {
        self.term.stop.cancel();
        let task = self.task.lock().await.take();
        if let Some(task) = task {
            // It ends within its own deadline; a panic in it can't be helped here.
            let _ = task.await;
        }
        self.term.lost.cancel();
    }
}

/// Renews the lease of one term in the background.
struct Renewal {
    api: Api<Lease>,
    config: LeaderElectionConfig,
    identity: String,
    env: Env,
    term: Arc<Term>,
    lease: Lease,
    /// A renewal without an answer: its content, and when it was sent.
    unanswered: Option<(Lease, Instant)>,
    /// When the first renewal failed that no successful one has followed.
    failing_since: Option<Instant>,
    /// Grows while there are no answers, because a server may need longer under load.
    request_timeout: Duration,
    /// Exists as long as this leader may write.
    presence: Option<Presence>,
    is_hidden: Arc<AtomicBool>,
    check: Check,
    elected_at: Instant,
}

/// The result of a renewal that didn't lose the lease.
enum Renewed {
    Surely,
    Perhaps,
}

impl Renewal {
    async fn run(mut self) {
        // A panic ends the term.
        let _lost = self.term.lost.clone().drop_guard();
        let stop = self.term.stop.clone();
        // Without a sign of life, others take over as soon as the lease has expired.
        let is_shown = self.presence.is_some();
        // Set after a renewal that failed or came late.
        let mut retry_after = None;
        loop {
            tokio::select! {
                biased;
                () = stop.cancelled() => break,
                () = async {
                    match retry_after {
                        Some(pause) => tokio::time::sleep(pause).await,
                        None => self.due().await,
                    }
                } => {}
            }
            let until = self.term.valid_until();
            let renewed = tokio::select! {
                biased;
                // A renewal in progress would make the release fail because of its version. It ends within the lease,
                // so wait for it.
                renewed = self.renew() => renewed,
                () = async {
                    if is_shown {
                        stop.cancelled().await;
                    }
                    tokio::time::sleep_until(until).await;
                } => Err(LeadershipLost),
            };
            retry_after = match renewed {
                // The answer took longer than the lease is valid. Renew it again at once.
                Ok(Renewed::Surely) if self.term.valid_until() <= Instant::now() => Some(Duration::ZERO),
                Ok(Renewed::Surely) => None,
                Ok(Renewed::Perhaps) if !self.gives_up() => Some(self.config.renew_interval / 4),
                _ => {
                    self.term.lost.cancel();
                    return;
                }
            };
        }
        // From here on, this leader does nothing more. The next one may start as soon as the release arrives.
        self.term.lost.cancel();
        let released = lease::released(&self.lease, self.env.clock.now());
        let post = PostParams::default();
        let request = self.api.replace(&self.config.name, &post, &released);
        match tokio::time::timeout(self.config.renew_deadline, request).await {
            Ok(Ok(_)) => tracing::info!(lease = self.config.name, "released"),
            _ => tracing::debug!(
                lease = self.config.name,
                "releasing the lease failed; it will expire"
            ),
        }
    }

    /// Waits until the lease has to be renewed again after a successful renewal.
    async fn due(&self) {
        let now = Instant::now();
        let writes = async {
            if self.term.writes.load(Ordering::Relaxed) == 0 {
                self.term.write_started.notified().await;
            }
            tokio::time::sleep_until(now + self.config.renew_interval).await;
        };
        // The end of a trouble is published without delay.
        if lease::has_trouble(&self.lease)
            || self.presence.is_none()
            || self.is_hidden.load(Ordering::Relaxed)
        {
            return tokio::time::sleep(self.config.renew_interval).await;
        }
        tokio::select! {
            () = writes => {}
            () = tokio::time::sleep_until(now + self.config.idle_interval) => {}
        }
    }

    /// Whether renewals have failed for too long. Time counts from the first failure, so that a leader that was
    /// paused tries again when it wakes up.
    fn gives_up(&mut self) -> bool {
        let now = Instant::now();
        let since = *self.failing_since.get_or_insert(now);
        now >= since + GIVE_UP
    }

    fn has_renewed(&mut self, lease: Lease, sent_at: Instant) -> Renewed {
        self.unanswered = None;
        self.failing_since = None;
        self.request_timeout = self.config.renew_deadline / 3;
        self.lease = lease;
        self.term.extend(sent_at + self.config.renew_deadline);
        Renewed::Surely
    }

    /// Renews the lease once. Failures that say nothing about the lease aren't errors.
    async fn renew(&mut self) -> Result<Renewed, LeadershipLost> {
        let sent_at = Instant::now();
        let mut renewed = lease::renewed(&self.lease, &self.config, self.env.clock.now());
        lease::set_trouble(&mut renewed, (self.check)(self.elected_at.elapsed()));
        let post = PostParams::default();
        let request = self.api.replace(&self.config.name, &post, &renewed);
        // Initially shorter than the deadline, so that there is time to ask another server if this one is silent.
        match tokio::time::timeout(self.request_timeout, request).await {
            Ok(Ok(lease)) => Ok(self.has_renewed(lease, sent_at)),
            Ok(Err(kube::Error::Api(status))) if status.code == 409 || status.code == 404 => {
                // Either another candidate has the lease, or an earlier renewal arrived late.
                let read = self.api.get_opt(&self.config.name);
                match tokio::time::timeout(self.request_timeout, read).await {
                    Ok(Ok(Some(lease))) if LeaseRecord::of(&lease).holder == self.identity => {
                        Ok(self.arrived(lease))
                    }
                    Ok(Ok(_)) => {
                        let renewed_at = self.term.valid_until() - self.config.renew_deadline;
                        if sent_at >= renewed_at + self.config.lease_duration {
                            self.is_hidden.store(true, Ordering::Relaxed);
                        }
                        Err(LeadershipLost)
                    }
                    Ok(Err(_)) | Err(_) => Ok(Renewed::Perhaps),
                }
            }
            Ok(Err(error)) => {
                tracing::debug!(
                    lease = self.config.name,
                    error = &error as &dyn std::error::Error,
                    "not renewed"
                );
                Ok(Renewed::Perhaps)
            }
            Err(_) => {
                self.unanswered = Some((renewed, sent_at));
                self.request_timeout = (self.request_timeout * 2).min(GIVE_UP);
                Ok(Renewed::Perhaps)
            }
        }
    }

    /// The lease is ours, but in another version than the last response contained. If it matches the unanswered
    /// renewal, that renewal counts from when it was sent.
    fn arrived(&mut self, lease: Lease) -> Renewed {
        let unanswered = self.unanswered.take();
        let sent_at = unanswered
            .filter(|(sent, _)| lease::renewed_at(sent) == lease::renewed_at(&lease))
            .map(|(_, at)| at);
        match sent_at {
            Some(sent_at) => self.has_renewed(lease, sent_at),
            None => {
                self.lease = lease;
                Renewed::Perhaps
            }
        }
    }
}
