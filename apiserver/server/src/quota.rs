//! ResourceQuota: what a write uses is added to the quotas of its namespace, or the write is refused.
//!
//! The last check before a write, so that refused writes use nothing. Writes that wait for the quotas of one namespace are
//! charged together: a quota is written once for all of them, so hundreds of parallel creations neither refuse each other
//! nor stand in line. A write that fails afterwards leaves its share counted until the quota controller counts again, as
//! upstream. Follows apiserver/pkg/admission/plugin/resourcequota/controller.go (Kubernetes 1.36).

use crate::cache::Filter;
use crate::state::{State, read_error};
use crate::verbs::{Next, Ownership, Writer, change_object};
use apiserver_core::admission::QuotaCharge;
use apiserver_core::{ApiError, Resource, tree};
use serde_json::Value;
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;
use support::Backoff;
use tokio::sync::oneshot;
use tokio::time::Instant;

/// How long a write waits for its quotas; upstream's time.
const TIMEOUT: Duration = Duration::from_secs(10);

/// The writes that wait, by namespace.
#[derive(Default)]
pub(crate) struct QuotaQueues(Mutex<BTreeMap<String, Arc<NamespaceQueue>>>);

#[derive(Default)]
struct NamespaceQueue {
    waiting: Mutex<Vec<Waiting>>,
    /// Held by the write that charges the quotas for all that are waiting.
    serving: tokio::sync::Mutex<()>,
}

struct Waiting {
    charge: QuotaCharge,
    dry_run: bool,
    outcome: oneshot::Sender<Result<(), ApiError>>,
}

impl QuotaQueues {
    fn for_namespace(&self, namespace: &str) -> Arc<NamespaceQueue> {
        let mut queues = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        // Namespaces come and go, so empty queues are removed.
        queues.retain(|name, queue| name == namespace || Arc::strong_count(queue) > 1);
        Arc::clone(queues.entry(namespace.to_owned()).or_default())
    }
}

impl NamespaceQueue {
    fn enter(&self, waiting: Waiting) {
        let mut queue = self.waiting.lock().unwrap_or_else(PoisonError::into_inner);
        queue.push(waiting);
    }

    fn take(&self) -> Vec<Waiting> {
        std::mem::take(&mut self.waiting.lock().unwrap_or_else(PoisonError::into_inner))
    }
}

/// Charges the quotas of the object's namespace with what `new` uses beyond `old`.
///
/// # Errors
/// 403 when a quota doesn't allow it or needs amounts that the object doesn't tell.
pub(crate) async fn charge(
    state: &State,
    resource: &Resource,
    writer: &Writer,
    new: &Value,
    old: Option<&Value>,
) -> Result<(), ApiError> {
    let namespace = tree::namespace(new);
    if state.env.sabotage.is(support::Bug::QuotaNotCharged) {
        return Ok(());
    }
    if namespace.is_empty() || !has_quotas(state, resource, namespace, old).await? {
        return Ok(());
    }
    let Some(charge) = QuotaCharge::of(resource, &writer.subresource, new, old) else {
        return Ok(());
    };
    let queue = state.quotas.for_namespace(namespace);
    let deadline = Instant::now() + state.store.connectivity().scaled_timeout(TIMEOUT);
    let too_long = || ApiError::internal("resource quota evaluation timed out");
    loop {
        let (outcome, mut result) = oneshot::channel();
        queue.enter(Waiting {
            charge: charge.clone(),
            dry_run: writer.dry_run,
            outcome,
        });
        let serving = tokio::time::timeout_at(deadline, queue.serving.lock());
        let serving = serving.await.map_err(|_| too_long())?;
        match result.try_recv() {
            Ok(result) => return result,
            // The serving task ended early, because its client disconnected.
            Err(oneshot::error::TryRecvError::Closed) => continue,
            Err(oneshot::error::TryRecvError::Empty) => {}
        }
        let batch = queue.take();
        let served = tokio::time::timeout_at(deadline, Box::pin(serve(state, namespace, &batch))).await;
        // After a failure, a quota may have been charged. So all writes fail, and none is charged again.
        let rejections = served.unwrap_or_else(|_| Err(too_long()));
        let rejections = rejections.unwrap_or_else(|error| vec![Some(error); batch.len()]);
        for (waiting, rejection) in batch.into_iter().zip(rejections) {
            // The request may have ended meanwhile.
            let _ = waiting.outcome.send(rejection.map_or(Ok(()), Err));
        }
        drop(serving);
        if let Ok(result) = result.try_recv() {
            return result;
        }
    }
}

/// The store confirms that there are none only for writes that can use more. The renewal of a lease doesn't wait for it.
async fn has_quotas(
    state: &State,
    resource: &Resource,
    namespace: &str,
    old: Option<&Value>,
) -> Result<bool, ApiError> {
    if !quotas_of(state, namespace).await?.is_empty() {
        return Ok(true);
    }
    let can_grow = matches!(
        resource.gvr.resource.as_str(),
        "pods" | "services" | "persistentvolumeclaims"
    );
    if old.is_some() && !can_grow {
        return Ok(false);
    }
    let cache = state.filled("", "v1", "resourcequotas").await?;
    state.absences.has_objects(state, &cache, namespace).await
}

/// The quotas of a namespace as this server knows them.
async fn quotas_of(state: &State, namespace: &str) -> Result<Vec<Arc<Value>>, ApiError> {
    let cache = state.filled("", "v1", "resourcequotas").await?;
    let filter = Filter {
        namespace: Some(namespace.to_owned()),
        ..Filter::default()
    };
    let entries = cache.list(&filter).0;
    Ok(entries.iter().map(|entry| entry.shared()).collect())
}

/// Charges all quotas of the namespace for all writes in `queue` that fit into every one of them. Returns the refusals.
async fn serve(state: &State, namespace: &str, queue: &[Waiting]) -> Result<Vec<Option<ApiError>>, ApiError> {
    let mut rejections = evaluate(&quotas_of(state, namespace).await?, queue);
    if rejections.iter().any(Option::is_some) {
        // Usage that was released a moment ago may not be visible here yet.
        let cache = state.filled("", "v1", "resourcequotas").await?;
        let fresh = state.caches.fresh(&cache).await;
        fresh.map_err(|error| read_error(&error))?;
        rejections = evaluate(&quotas_of(state, namespace).await?, queue);
    }
    for quota in quotas_of(state, namespace).await? {
        let counts = queue.iter().zip(&rejections).any(|(waiting, rejection)| {
            rejection.is_none() && !waiting.dry_run && !matches!(waiting.charge.add_to(&quota), Ok(None))
        });
        if counts {
            write(state, namespace, tree::name(&quota), queue, &mut rejections).await?;
        }
    }
    Ok(rejections)
}

/// For each write, why it doesn't fit after those before it, if it doesn't.
fn evaluate(quotas: &[Arc<Value>], queue: &[Waiting]) -> Vec<Option<ApiError>> {
    let mut running: Vec<Value> = quotas.iter().map(|quota| Value::clone(quota)).collect();
    let mut evaluate = |waiting: &Waiting| {
        let next: Result<Vec<_>, _> = running.iter().map(|quota| waiting.charge.add_to(quota)).collect();
        match next {
            Err(rejection) => return Some(rejection),
            Ok(_) if waiting.dry_run => {}
            Ok(next) => {
                for (quota, next) in running.iter_mut().zip(next) {
                    if let Some(next) = next {
                        *quota = next;
                    }
                }
            }
        }
        None
    };
    queue.iter().map(&mut evaluate).collect()
}

/// Writes one quota for all waiting requests that fit. If the stored quota has less room than expected, the others are
/// refused.
async fn write(
    state: &State,
    namespace: &str,
    name: &str,
    queue: &[Waiting],
    rejections: &mut [Option<ApiError>],
) -> Result<(), ApiError> {
    let registry = state.registry();
    let Some(quotas) = registry.lookup("", "v1", "resourcequotas") else {
        return Ok(());
    };
    let allowed: Vec<usize> = (0..queue.len())
        .filter(|index| rejections[*index].is_none() && !queue[*index].dry_run)
        .collect();
    let mut late = Vec::new();
    let mut change = |current: Option<&Value>| {
        let current = current.ok_or_else(|| ApiError::not_found(&quotas.group_resource(), name))?;
        let mut object = current.clone();
        late.clear();
        for index in &allowed {
            match queue[*index].charge.add_to(&object) {
                Ok(Some(next)) => object = next,
                Ok(None) => {}
                Err(rejection) => late.push((*index, rejection)),
            }
        }
        Ok(Next {
            object,
            ownership: Ownership::Done,
        })
    };
    let mut own = Writer::loopback(state.now());
    own.subresource = "status".to_owned();
    let mut backoff = Backoff::new(
        Duration::from_millis(5),
        Duration::from_millis(200),
        state.env.random.fork(),
    );
    loop {
        match change_object(state, quotas, &mut own, namespace, name, &mut change).await {
            // Other replicas and the controller write it, too. The time of the writes that wait is the bound.
            Err(error) if error.code == 409 => tokio::time::sleep(backoff.delay()).await,
            // The quota went away meanwhile.
            Err(error) if error.code == 404 => return Ok(()),
            Err(error) => return Err(error),
            Ok(_) => break,
        }
    }
    for (index, rejection) in late {
        rejections[index] = Some(rejection);
    }
    Ok(())
}
