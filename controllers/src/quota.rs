//! ResourceQuota: keeps each quota's `status.hard` and `status.used` up to date.
//!
//! Admission adds to `status.used` before it accepts an object. This controller recounts usage from its caches, which
//! may not show a newly admitted object yet. So it waits until the quota hasn't changed for a moment.

mod plan;
#[cfg(test)]
mod tests;
mod usage;

pub(crate) use usage::{Usage, requests};

use crate::action::Plan;
use crate::garbage_collector::Monitor;
use crate::object::{Key, MetaView};
use crate::pod_state;
use crate::runner::{Cache, Context, Controller, Informers, Watches};
use k8s_openapi::api::core::v1::{PersistentVolumeClaim, Pod, ResourceQuota, Service};
use k8s_openapi::api::resource::v1::ResourceClaim;
use plan::{Observed, plan};
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;
use tokio::time::Instant;

/// How long a quota must stay unchanged before it is recounted. A new object reaches the caches much sooner.
const QUIET_PERIOD: Duration = Duration::from_millis(300);
/// A quota that keeps changing is recounted this often anyway. Upstream recounts every 5 minutes.
const MAX_RECOUNT_DELAY: Duration = Duration::from_secs(5);

pub struct QuotaController {
    quotas: Cache<ResourceQuota>,
    pods: Cache<Pod>,
    services: Cache<Service>,
    claims: Cache<PersistentVolumeClaim>,
    device_claims: Cache<ResourceClaim>,
    monitor: Arc<Monitor>,
    recounts: Arc<Mutex<BTreeMap<Key, PendingRecount>>>,
}

/// When a quota that awaits a recount first changed, and when it last did.
struct PendingRecount {
    since: Instant,
    changed: Instant,
}

impl QuotaController {
    pub fn new(informers: &Informers, monitor: &Arc<Monitor>) -> Self {
        Self {
            quotas: informers.of(),
            pods: informers.of(),
            services: informers.of(),
            claims: informers.of(),
            device_claims: informers.of(),
            monitor: Arc::clone(monitor),
            recounts: Arc::default(),
        }
    }

    /// How long to wait before recounting the quota, or `None` if it can be recounted now.
    fn recount_delay(&self, key: &Key) -> Option<Duration> {
        let mut recounts = lock(&self.recounts);
        let pending = recounts.get(key)?;
        let wait = QUIET_PERIOD.saturating_sub(pending.changed.elapsed());
        if wait.is_zero() || pending.since.elapsed() >= MAX_RECOUNT_DELAY {
            recounts.remove(key);
            return None;
        }
        Some(wait)
    }
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Whether `spec.hard` differs from `status.hard`.
fn is_new(quota: &ResourceQuota) -> bool {
    let wanted = quota.spec.as_ref().and_then(|spec| spec.hard.as_ref());
    let have = quota.status.as_ref().and_then(|status| status.hard.as_ref());
    wanted != have
}

fn of_namespace(quotas: &Cache<ResourceQuota>, namespace: &str) -> Vec<Key> {
    let quotas = quotas.list_namespace(namespace);
    quotas.iter().map(|quota| Key::of(&quota.metadata)).collect()
}

impl Controller for QuotaController {
    fn name(&self) -> &'static str {
        "resourcequota-controller"
    }

    fn watch(&self, watches: &mut Watches<'_>) {
        let recounts = Arc::clone(&self.recounts);
        watches.on(&self.quotas, move |change| {
            let Some(quota) = &change.new else {
                return Vec::new();
            };
            let key = Key::of(&quota.metadata);
            let now = Instant::now();
            if change.old.is_some() && !is_new(quota) {
                let mut recounts = lock(&recounts);
                let pending = recounts.entry(key.clone()).or_insert(PendingRecount {
                    since: now,
                    changed: now,
                });
                pending.changed = now;
            }
            vec![key]
        });
        // Only changes that may reduce usage trigger a recount. Admission has already counted increases.
        let quotas = self.quotas.clone();
        watches.on(&self.pods, move |change| {
            let Some(old) = &change.old else {
                return Vec::new();
            };
            let spec = |pod: &Pod| pod.spec.as_ref().map(|spec| spec.containers.clone());
            let less = change.new.as_ref().is_none_or(|new| {
                pod_state::is_finished(new) != pod_state::is_finished(old)
                    || new.metadata.is_terminating() != old.metadata.is_terminating()
                    || spec(new) != spec(old)
            });
            if less {
                of_namespace(&quotas, old.metadata.namespace())
            } else {
                Vec::new()
            }
        });
        let quotas = self.quotas.clone();
        watches.on(&self.services, move |change| {
            let old = change.old.as_ref();
            let same = change.new.as_ref().map(|new| &new.spec) == old.map(|old| &old.spec);
            old.filter(|_| !same)
                .map(|old| of_namespace(&quotas, old.metadata.namespace()))
                .unwrap_or_default()
        });
        let quotas = self.quotas.clone();
        watches.on(&self.claims, move |change| {
            let old = change.old.as_ref();
            let same = change.new.as_ref().map(|new| &new.spec) == old.map(|old| &old.spec);
            old.filter(|_| !same)
                .map(|old| of_namespace(&quotas, old.metadata.namespace()))
                .unwrap_or_default()
        });
        let quotas = self.quotas.clone();
        watches.on(&self.device_claims, move |change| {
            // A ResourceClaim's spec is immutable, so only its deletion reduces usage.
            let gone = change.old.as_ref().filter(|_| change.new.is_none());
            gone.map(|claim| of_namespace(&quotas, claim.metadata.namespace()))
                .unwrap_or_default()
        });
        let (quotas, queue) = (self.quotas.clone(), watches.queue());
        self.monitor.counts().listen(Box::new(move |namespace, resource| {
            let counted = format!("count/{resource}");
            let counts = |quota: &ResourceQuota| {
                let hard = quota.spec.as_ref().and_then(|spec| spec.hard.as_ref());
                hard.is_some_and(|hard| hard.contains_key(&counted) || hard.contains_key(resource))
            };
            for quota in quotas.list_namespace(namespace) {
                if counts(&quota) {
                    queue.add(Key::of(&quota.metadata));
                }
            }
        }));
    }

    fn plan(&self, key: &Key, context: &Context) -> Plan {
        let Some(quota) = self.quotas.get(key) else {
            lock(&self.recounts).remove(key);
            return Plan::nothing();
        };
        if !is_new(&quota)
            && let Some(wait) = self.recount_delay(key)
        {
            return Plan {
                requeue_after: Some(wait),
                ..Plan::default()
            };
        }
        let complete = self.monitor.is_complete();
        plan(&Observed {
            pods: self.pods.list_namespace(&key.namespace),
            services: self.services.list_namespace(&key.namespace),
            claims: self.claims.list_namespace(&key.namespace),
            device_claims: self.device_claims.list_namespace(&key.namespace),
            count: &|resource| complete.then(|| self.monitor.counts().of(&key.namespace, resource)),
            quota,
            now: context.now,
        })
    }
}
