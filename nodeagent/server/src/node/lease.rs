//! The node's lease: a small object whose renewal shows that the node is alive.
//!
//! In a large cluster, nodes renew less often. Invariants:
//! - A node waits longer only after it has stored a longer duration, which the node controller
//!   uses as its grace period.
//! - The duration shrinks in small steps, so that a controller may compare a new duration with an
//!   older renewal.

use k8s_openapi::api::coordination::v1::{Lease, LeaseSpec};
use k8s_openapi::api::core::v1::Node;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{MicroTime, ObjectMeta};
use kube::api::{Api, ListParams, PostParams};
use nodeagent_server_runtime::context::Context;
use std::error::Error;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;
use support::ticks;
use tokio::sync::watch;
use tokio::time::{Instant, sleep, sleep_until, timeout};

const NAMESPACE: &str = "kube-node-lease";
/// The number of renewals within a lease's duration, as upstream (`nodeLeaseRenewIntervalFraction`).
const RENEWALS: u32 = 4;
/// The maximum timeout of a renewal, in renewal intervals.
/// By default, this exceeds the 30 s that a webhook may take.
const LONGEST: u32 = 12;

/// The rate of renewals that all nodes together aim not to exceed, for each second.
const CLUSTER_RATE: u32 = 100;
/// The longest interval that a node chooses by itself. It is the kubelet's.
const MAX_INTERVAL: Duration = Duration::from_secs(10);
/// How much one renewal may shorten the interval.
const MAX_INTERVAL_STEP: Duration = Duration::from_secs(1);
/// The number of intervals between two counts of the nodes: at first and after a change, and once
/// the size is steady.
const RECOUNT_SOON: u32 = 8;
const RECOUNT_RARELY: u32 = 64;

/// Renews the lease until dropped.
pub(crate) async fn renew_lease(context: Arc<Context>) {
    let wanted = watch::Sender::new(context.config.lease_renewal);
    tokio::join!(keep_renewing(&context, &wanted), follow_size(&context, &wanted));
}

async fn keep_renewing(context: &Context, wanted: &watch::Sender<Duration>) {
    let shortest = context.config.lease_renewal;
    let mut held = None;
    let mut every = shortest;
    let mut limit = first_limit(shortest, context.own_node.started.elapsed());
    loop {
        let (began, clock) = (Instant::now(), context.env.clock.now());
        let was_held = held.is_some();
        let wanted = *wanted.borrow();
        let before = every;
        match timeout(limit, renew(context, held.take(), wanted)).await {
            Ok(Ok((lease, interval))) => (held, every) = (Some(lease), interval),
            Ok(Err(error)) => {
                tracing::warn!(error = &error as &dyn Error, "failed to renew the node's lease")
            }
            Err(_) => tracing::warn!(?limit, "failed to renew the node's lease in time"),
        }
        let fails = &context.own_node.renewal_fails;
        fails.store(held.is_none(), Ordering::Relaxed);
        limit = next_limit(every.max(wanted), began.elapsed());
        let random = &context.env.random;
        let wait = match (was_held, held.is_some()) {
            // Retry once soon. Later attempts keep the usual pace, to spare a server that is overloaded.
            (true, false) => shortest,
            // Nodes start, recover and slow down together, so each of them then picks a random phase.
            (_, true) if !was_held || every > before => random.jitter(every / 100, 99.0),
            // The few nodes of a small cluster share the store's syncs.
            (_, true) if every == shortest => ticks::align(clock, every),
            _ => random.jitter(every.mul_f64(0.98), 0.04),
        };
        sleep_until(began + wait).await;
    }
}

/// Counts the cluster's nodes now and then, and sets the intervals of renewals and pings that
/// suit their number.
async fn follow_size(context: &Context, wanted: &watch::Sender<Duration>) {
    let shortest = context.config.lease_renewal;
    if !context.config.lease_renewal_adapts || shortest >= MAX_INTERVAL {
        return;
    }
    let nodes: Api<Node> = Api::all(context.client.clone());
    // A page of one node tells how many others there are.
    let one = ListParams::default().limit(1);
    let mut intervals = RECOUNT_SOON / 2;
    loop {
        intervals = (intervals * 2).min(RECOUNT_RARELY);
        // The count matters most when the servers are slow, so only the client's own timeout applies.
        match nodes.list_metadata(&one).await {
            Ok(page) => {
                let others = page.metadata.remaining_item_count.unwrap_or(0);
                let interval = interval_for(u32::try_from(others).unwrap_or(0).saturating_add(1), shortest);
                context.connections.set_one_of_many(interval > shortest);
                if wanted.send_replace(interval) != interval {
                    intervals = RECOUNT_SOON;
                }
            }
            Err(error) => {
                tracing::debug!(error = &error as &dyn Error, "failed to count the nodes");
                intervals = RECOUNT_SOON;
            }
        }
        let pause = *wanted.borrow() * intervals;
        sleep(context.env.random.jitter(pause, 0.25)).await;
    }
}

/// The interval for a cluster of this size. It is a whole number of seconds unless it is the `shortest`.
fn interval_for(nodes: u32, shortest: Duration) -> Duration {
    if Duration::from_secs(nodes.into()) <= shortest * CLUSTER_RATE {
        return shortest;
    }
    let seconds = Duration::from_secs(nodes.div_ceil(CLUSTER_RATE).into());
    seconds.min(MAX_INTERVAL).max(shortest)
}

/// The interval that follows a renewal of a lease whose `stored` duration is this many seconds.
fn next_interval(wanted: Duration, stored: i32) -> Duration {
    let stored = Duration::from_secs(stored.try_into().unwrap_or(0)) / RENEWALS;
    wanted.max(stored.min(MAX_INTERVAL).saturating_sub(MAX_INTERVAL_STEP))
}

/// Returns the timeout for the first renewal. The time that the `registration` took shows how
/// slow the servers are.
fn first_limit(every: Duration, registration: Duration) -> Duration {
    (registration * 2).min(MAX_INTERVAL).max(every)
}

/// Returns the timeout for the next renewal, given that the previous one took `last`.
///
/// The timeout should be short, so that a hung renewal doesn't delay the next attempt, which may reach
/// another server. But a retry must also connect and read the lease, so a fixed short timeout might never
/// suffice for a slow server.
fn next_limit(every: Duration, last: Duration) -> Duration {
    (last * 2).clamp(every, every * LONGEST)
}

/// Returns the stored lease, and the interval that it allows.
async fn renew(context: &Context, held: Option<Lease>, wanted: Duration) -> kube::Result<(Lease, Duration)> {
    let leases: Api<Lease> = Api::namespaced(context.client.clone(), NAMESPACE);
    let name = &context.config.node_name;
    let params = PostParams::default();
    let refresh = |lease: &mut Lease| {
        let stored = lease.spec.as_ref().and_then(|spec| spec.lease_duration_seconds);
        let stored = stored.filter(|_| context.config.lease_renewal_adapts);
        let interval = next_interval(wanted, stored.unwrap_or(0));
        lease.spec = Some(spec(context, interval));
        // A server keeps the stored ones.
        lease.metadata.managed_fields = None;
        interval
    };
    // Try the cached lease first. If there is none, or somebody else has changed it, read it below.
    if let Some(mut lease) = held {
        let interval = refresh(&mut lease);
        match leases.replace(name, &params, &lease).await {
            Ok(lease) => return Ok((lease, interval)),
            Err(kube::Error::Api(response)) if response.is_conflict() || response.is_not_found() => {}
            Err(error) => return Err(error),
        }
    }
    if let Some(mut lease) = leases.get_opt(name).await? {
        let interval = refresh(&mut lease);
        return Ok((leases.replace(name, &params, &lease).await?, interval));
    }
    let nodes: Api<Node> = Api::all(context.client.clone());
    let owner = nodes.get_opt(name).await?.and_then(|node| node.metadata.uid);
    let lease = Lease {
        metadata: ObjectMeta {
            name: Some(name.clone()),
            namespace: Some(NAMESPACE.to_owned()),
            owner_references: owner.map(|uid| vec![context.node_owner(uid)]),
            ..ObjectMeta::default()
        },
        spec: Some(spec(context, wanted)),
    };
    Ok((leases.create(&params, &lease).await?, wanted))
}

fn spec(context: &Context, interval: Duration) -> LeaseSpec {
    let seconds = (interval * RENEWALS).as_secs().max(1);
    LeaseSpec {
        holder_identity: Some(context.config.node_name.clone()),
        lease_duration_seconds: i32::try_from(seconds).ok(),
        renew_time: Some(MicroTime(context.env.clock.now())),
        ..LeaseSpec::default()
    }
}

#[cfg(test)]
mod tests {
    use super::{first_limit, interval_for, next_interval, next_limit};
    use std::time::Duration;

    #[test]
    fn the_interval_grows_with_the_cluster_up_to_the_kubelets() {
        let seconds = |nodes| interval_for(nodes, Duration::from_secs(3)).as_secs();
        assert_eq!(
            [1, 300, 301, 500, 1000, 50_000].map(seconds),
            [3, 3, 4, 5, 10, 10]
        );
        assert!((1..=5000).all(|nodes| u64::from(nodes) <= 500 * seconds(nodes)));
    }

    #[test]
    fn the_interval_grows_at_once_and_shrinks_by_a_second() {
        let next = |wanted, stored| next_interval(Duration::from_secs(wanted), stored).as_secs();
        assert_eq!(
            [next(10, 12), next(3, 40), next(3, 16), next(3, 12)],
            [10, 9, 3, 3]
        );
        assert_eq!([next(3, 3600), next(3, -1)], [9, 3]);
    }

    #[test]
    fn the_first_limit_follows_the_registration() {
        let after = |seconds| first_limit(Duration::from_secs(3), Duration::from_secs(seconds)).as_secs();
        assert_eq!([0, 4, 600].map(after), [3, 8, 10]);
    }

    #[test]
    fn the_limit_of_a_renewal_follows_the_last_one() {
        let after = |ms| next_limit(Duration::from_secs(3), Duration::from_millis(ms)).as_millis();
        assert_eq!(
            [5, 2000, 3000, 6000, 24_000].map(after),
            [3000, 4000, 6000, 12_000, 36_000]
        );
    }
}
