//! The node's lease: a small object whose renewal shows that the node is alive.

use crate::context::Context;
use k8s_openapi::api::coordination::v1::{Lease, LeaseSpec};
use k8s_openapi::api::core::v1::Node;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{MicroTime, ObjectMeta};
use kube::api::{Api, PostParams};
use std::error::Error;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, MissedTickBehavior, interval, timeout};

const NAMESPACE: &str = "kube-node-lease";
/// The number of renewals within a lease's duration, as upstream (`nodeLeaseRenewIntervalFraction`).
const RENEWALS: u32 = 4;
/// The maximum timeout of a renewal, in renewal intervals. By default, this exceeds the 30 s that a webhook may take.
const LONGEST: u32 = 12;

/// Renews the lease until dropped.
pub(crate) async fn renew_lease(context: Arc<Context>) {
    let every = context.config.lease_renewal;
    let mut ticks = interval(every);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    let (mut held, mut limit) = (None, every);
    loop {
        ticks.tick().await;
        let began = Instant::now();
        match timeout(limit, renew(&context, held.take())).await {
            Ok(Ok(lease)) => held = Some(lease),
            Ok(Err(error)) => {
                tracing::warn!(error = &error as &dyn Error, "failed to renew the node's lease")
            }
            Err(_) => tracing::warn!(?limit, "failed to renew the node's lease in time"),
        }
        limit = next_limit(every, began.elapsed());
    }
}

/// Returns the timeout for the next renewal, given that the previous one took `last`.
///
/// The timeout should be short, so that a hung renewal doesn't delay the next attempt, which may reach another server.
/// But a retry must also connect and read the lease, so a fixed short timeout might never suffice for a slow server.
fn next_limit(every: Duration, last: Duration) -> Duration {
    (last * 2).clamp(every, every * LONGEST)
}

async fn renew(context: &Context, held: Option<Lease>) -> kube::Result<Lease> {
    let leases: Api<Lease> = Api::namespaced(context.client.clone(), NAMESPACE);
    let name = &context.config.node_name;
    let params = PostParams::default();
    // Try the cached lease first. If there is none, or somebody else has changed it, read it below.
    if let Some(mut lease) = held {
        lease.spec = Some(spec(context));
        match leases.replace(name, &params, &lease).await {
            Ok(lease) => return Ok(lease),
            Err(kube::Error::Api(response)) if response.is_conflict() || response.is_not_found() => {}
            Err(error) => return Err(error),
        }
    }
    if let Some(mut lease) = leases.get_opt(name).await? {
        lease.spec = Some(spec(context));
        return leases.replace(name, &params, &lease).await;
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
        spec: Some(spec(context)),
    };
    leases.create(&params, &lease).await
}

fn spec(context: &Context) -> LeaseSpec {
    let seconds = (context.config.lease_renewal * RENEWALS).as_secs().max(1);
    LeaseSpec {
        holder_identity: Some(context.config.node_name.clone()),
        lease_duration_seconds: i32::try_from(seconds).ok(),
        renew_time: Some(MicroTime(context.env.clock.now())),
        ..LeaseSpec::default()
    }
}

#[cfg(test)]
mod tests {
    use super::next_limit;
    use std::time::Duration;

    #[test]
    fn the_limit_of_a_renewal_follows_the_last_one() {
        let after = |ms| next_limit(Duration::from_secs(3), Duration::from_millis(ms)).as_millis();
        assert_eq!(
            [5, 2000, 3000, 6000, 24_000].map(after),
            [3000, 4000, 6000, 12_000, 36_000]
        );
    }
}
