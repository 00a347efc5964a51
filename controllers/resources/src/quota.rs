//! ResourceQuota: keeps each quota's `status.hard` and `status.used` up to date.
//!
//! Admission adds to `status.used` before it accepts an object. This controller recounts usage from its
//! caches, which may not show a newly admitted object yet. So the controller recounts only after the quota
//! has been unchanged for a short time.

mod plan;
#[cfg(test)]
mod tests;

use crate::garbage_collector::Monitor;
use controllers_runtime::action::Plan;
use controllers_runtime::object::{Key, MetaView, Object};
use controllers_runtime::runner::{Cache, Context, Controller, Informers, SyncError, Urgency, Watches};
use controllers_runtime::trimming::with_containers;
use futures::future::BoxFuture;
use jiff::Timestamp;
use k8s_openapi::api::core::v1::{PersistentVolumeClaim, Pod, ResourceQuota, Service};
use k8s_openapi::api::resource::v1::ResourceClaim;
use kuberules::quota::{Usage, expiry};
use parking_lot::Mutex;
use plan::{Observed, PodUsage, plan};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;

/// How long a quota must stay unchanged before it is recounted. A new object reaches the caches much sooner.
const QUIET_PERIOD: Duration = Duration::from_millis(300);
/// A quota that keeps changing is recounted this often anyway.
const MAX_RECOUNT_DELAY: Duration = Duration::from_secs(5);
/// Every quota is recounted this often, because the last recount may have missed an object that was admitted
/// but not cached yet. Source: `--resource-quota-sync-period` (1.36).
const RECOUNT_PERIOD: Duration = Duration::from_secs(300);
/// How many pods are counted before other tasks get the thread.
const PODS_PER_TURN: usize = 100;
/// The pause after a recount, for each full turn. It limits the share of a core that a very large
/// namespace takes.
const PAUSE_PER_TURN: Duration = Duration::from_millis(10);

pub struct QuotaController {
    quotas: Cache<ResourceQuota>,
    pods: Cache<Pod>,
    services: Cache<Service>,
    claims: Cache<PersistentVolumeClaim>,
    device_claims: Cache<ResourceClaim>,
    monitor: Arc<Monitor>,
    recounts: Arc<Mutex<BTreeMap<Key, PendingRecount>>>,
    /// The earliest time of each quota's next recount.
    paused_until: Mutex<BTreeMap<Key, Instant>>,
}

/// The times of the first and the latest change to a quota since its usage was last recounted.
struct PendingRecount {
    since: Instant,
    changed: Instant,
}

impl QuotaController {
    pub fn new(informers: &Informers, monitor: &Arc<Monitor>) -> Self {
        monitor.request_shared(informers);
        Self {
            quotas: informers.cache(),
            pods: informers.cache(),
            services: informers.cache(),
            claims: informers.cache(),
            device_claims: informers.cache(),
            monitor: Arc::clone(monitor),
            recounts: Arc::default(),
            paused_until: Mutex::default(),
        }
    }

    /// Requeues a namespace's quotas when an object is deleted or its usage changes.
    /// Creations are ignored, because quota admission has already counted them.
    fn watch_usage<K: Object, U: PartialEq + 'static>(
        &self,
        watches: &mut Watches<'_>,
        cache: &Cache<K>,
        usage: fn(&K) -> U,
    ) {
        let quotas = self.quotas.clone();
        watches.paced(
            cache,
            |_| Urgency::Soon,
            move |change| {
                let Some(old) = &change.old else { return Vec::new() };
                let keys = quotas.keys_in(old.meta().namespace(), |_| true);
                if keys.is_empty() || change.new.as_ref().is_some_and(|new| usage(new) == usage(old)) {
                    return Vec::new();
                }
                keys
            },
        );
    }

    /// How long to wait before recounting the quota, or `None` if it can be recounted now.
    fn recount_delay(&self, key: &Key) -> Option<Duration> {
        let until = self.paused_until.lock().get(key).copied();
        let pause = until.map(|until| until.saturating_duration_since(Instant::now()));
        if pause.is_some_and(|pause| !pause.is_zero()) {
            return pause;
        }
        let mut recounts = self.recounts.lock();
        let pending = recounts.get(key)?;
        let wait = QUIET_PERIOD.saturating_sub(pending.changed.elapsed());
        if wait.is_zero() || pending.since.elapsed() >= MAX_RECOUNT_DELAY {
            recounts.remove(key);
            return None;
        }
        Some(wait)
    }
}

/// What a pod uses, until when, and the deadline that puts it into the scope `Terminating`.
/// Source: `pkg/quota/v1/install/update_filter.go` (1.36).
fn charge(pod: &Pod) -> (Usage, Option<Timestamp>, Option<i64>) {
    let deadline = pod.spec.as_ref().and_then(|spec| spec.active_deadline_seconds);
    (Usage::for_pod(&with_containers(pod), None), expiry(pod), deadline)
}

/// Whether `spec.hard` differs from `status.hard`.
fn is_new(quota: &ResourceQuota) -> bool {
    let wanted = quota.spec.as_ref().and_then(|spec| spec.hard.as_ref());
    let have = quota.status.as_ref().and_then(|status| status.hard.as_ref());
    wanted != have
}

impl Controller for QuotaController {
    fn name(&self) -> &'static str {
        "resourcequota-controller"
    }

    fn watch(&self, watches: &mut Watches<'_>) {
        let recounts = Arc::clone(&self.recounts);
        watches.on(&self.quotas, move |change| {
            let Some(quota) = &change.new else {
                if let Some(old) = &change.old {
                    recounts.lock().remove(&Key::from_meta(&old.metadata));
                }
                return Vec::new();
            };
            let key = Key::from_meta(&quota.metadata);
            let now = Instant::now();
            if change.old.is_some() && !is_new(quota) {
                let mut recounts = recounts.lock();
                let pending = recounts.entry(key.clone()).or_insert(PendingRecount {
                    since: now,
                    changed: now,
                });
                pending.changed = now;
            }
            vec![key]
        });
        self.watch_usage(watches, &self.pods, charge);
        self.watch_usage(watches, &self.services, Usage::for_service);
        self.watch_usage(watches, &self.claims, Usage::for_claim);
        self.watch_usage(watches, &self.device_claims, Usage::for_device_claim);
        let quotas = self.quotas.clone();
        let queue = watches.queue();
        self.monitor.counts().listen(Box::new(move |namespace, resource| {
            let counted = format!("count/{resource}");
            let counts = |quota: &ResourceQuota| {
                let hard = quota.spec.as_ref().and_then(|spec| spec.hard.as_ref());
                hard.is_some_and(|hard| hard.contains_key(&counted) || hard.contains_key(resource))
            };
            for key in quotas.keys_in(namespace, counts) {
                queue.add(key);
            }
        }));
        self.monitor.start();
    }

    fn is_obsolete(&self, key: &Key) -> bool {
        self.quotas.get(key).is_none()
    }

    fn sync<'a>(&'a self, key: &'a Key, context: &'a Context) -> BoxFuture<'a, Result<Plan, SyncError>> {
        Box::pin(async move {
            let Some(quota) = self.quotas.get(key) else {
                self.recounts.lock().remove(key);
                self.paused_until.lock().remove(key);
                return Ok(Plan::nothing());
            };
            if !is_new(&quota)
                && let Some(wait) = self.recount_delay(key)
            {
                return Ok(Plan::wait(wait));
            }
            let mut pods = PodUsage::default();
            let mut pause = Duration::ZERO;
            // A pod that changes after its portion was read causes another recount.
            for some in self.pods.store().peek_namespace(&key.namespace, PODS_PER_TURN) {
                pods.add(&quota, &some, context.now);
                if some.len() == PODS_PER_TURN {
                    pause += PAUSE_PER_TURN;
                    tokio::task::yield_now().await;
                }
            }
            self.paused_until
                .lock()
                .insert(key.clone(), Instant::now() + pause);
            let mut plan = plan(&Observed {
                pods,
                services: self.services.list_namespace(&key.namespace),
                claims: self.claims.list_namespace(&key.namespace),
                device_claims: self.device_claims.list_namespace(&key.namespace),
                count: &|resource| self.monitor.count(&key.namespace, resource),
                quota,
            });
            plan.schedule_requeue(RECOUNT_PERIOD);
            Ok(plan)
        })
    }
}
