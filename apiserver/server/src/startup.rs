//! Objects that the server creates and maintains: namespaces, default roles, its own address.
//!
//! Every replica does this at start-up and then periodically. Existing objects are kept.

mod account_tokens;
mod components;
mod disabled_parts;
mod endpoints;
mod ensure;
mod identity;
mod local_services;
mod policy;
mod service;

pub(crate) use account_tokens::sync_token_secrets;

use crate::config::Presence;
use crate::health::Health;
use crate::services::repair;
use crate::state::State;
use crate::store::StoreError;
use apiserver_core::ApiError;
use ensure::ensure_all;
use jsontree::{Value, json};
use kuberules::built_in::Disabled;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;
use support::{Backoff, ticks};
use tokio::time::Instant;

/// Upstream's intervals: endpoint reconciler and identity lease 10 s, system namespaces 1 min, repair 3 min.
const INTERVAL: Duration = Duration::from_secs(10);
const MAINTENANCE_INTERVAL: Duration = ticks::TICK.saturating_mul(13);
const OBJECTS_INTERVAL: Duration = Duration::from_secs(60);
const REPAIR_INTERVAL: Duration = Duration::from_secs(180);
const INITIAL_BACKOFF: Duration = Duration::from_millis(300);
const MAX_BACKOFF: Duration = Duration::from_secs(3);
/// The interval between repairs of Service IP reservations during start-up. It is longer than any store call,
/// so no write in progress can own a reservation that has had no Service for this long.
const STARTUP_REPAIR_INTERVAL: Duration = Duration::from_secs(20);

/// Creates the start-up objects, marks the server as started, and maintains the objects until dropped.
pub(crate) async fn run(state: Arc<State>, health: Arc<Health>, disabled: Disabled, presence: Presence) {
    let mut backoff = Backoff::new(INITIAL_BACKOFF, MAX_BACKOFF, state.env.random.fork());
    let mut suspects = BTreeMap::new();
    let mut repair_at = Instant::now();
    while let Err(error) = objects(&state, disabled).await {
        tracing::warn!(%error, "failed to create the start-up objects; retrying");
        // Only deletions make room in a full store, and they need a ready server. The loop below tries again.
        if error == StoreError::Full.into() {
            break;
        }
        // A replica may have reserved the IP of `default/kubernetes` and died before it wrote the Service.
        // Without a repair, no replica would ever become ready.
        if Instant::now() >= repair_at {
            repair_at = Instant::now() + STARTUP_REPAIR_INTERVAL;
            log(
                "failed to repair the IP and node port reservations of Services",
                repair(&state, &mut suspects).await,
            );
        }
        tokio::time::sleep(backoff.delay()).await;
    }
    disabled_parts::warn_if_overruled(&state, disabled);
    health.started.store(true, Ordering::Relaxed);
    let mut objects_at = Instant::now() + OBJECTS_INTERVAL;
    let mut repair_at = Instant::now() + REPAIR_INTERVAL;
    let mut suspects = BTreeMap::new();
    let maintenance = async {
        loop {
            log(
                "failed to renew the API server's identity Lease",
                identity::renew(&state, presence.hostname.as_deref()).await,
            );
            log(
                "failed to restore the default ServiceCIDR or the Service default/kubernetes",
                service::restore(&state).await,
            );
            log(
                "failed to mark the local APIServices as available",
                local_services::mark_available(&state).await,
            );
            if Instant::now() >= objects_at {
                objects_at = Instant::now() + OBJECTS_INTERVAL;
                log(
                    "failed to reconcile the start-up objects",
                    objects(&state, disabled).await,
                );
            }
            if Instant::now() >= repair_at {
                repair_at = Instant::now() + REPAIR_INTERVAL;
                log(
                    "failed to repair the IP and node port reservations of Services",
                    repair(&state, &mut suspects).await,
                );
            }
            tokio::time::sleep(ticks::align(state.now(), MAINTENANCE_INTERVAL)).await;
        }
    };
    let listing = async {
        if presence.has_endpoint {
            stay_listed(&state).await;
        }
    };
    tokio::join!(biased; listing, maintenance);
}

/// Keeps this replica in the endpoints of `default/kubernetes`. The replica's store key expires unless it is
/// renewed, so this loop must not wait for slower maintenance work.
///
/// A replica with a wrong clock leaves the endpoints, because it would refuse the pods' tokens.
async fn stay_listed(state: &State) {
    let mut is_outvoted = state.clock_check.subscribe();
    loop {
        let began = Instant::now();
        let renewed = if *is_outvoted.borrow_and_update() {
            endpoints::leave(state).await
        } else {
            endpoints::renew(state).await
        };
        let next = began + next_renewal(began.elapsed(), renewed.is_ok());
        log("failed to update the endpoints of default/kubernetes", renewed);
        let _ = tokio::time::timeout_at(next, is_outvoted.changed()).await;
    }
}

/// The time from the beginning of a renewal that `took` so long to the beginning of the next one.
fn next_renewal(took: Duration, succeeded: bool) -> Duration {
    if succeeded {
        // On a busy server, the next renewal may take as long as this one, so it begins that much earlier.
        INTERVAL.saturating_sub(took)
    } else {
        took + MAX_BACKOFF
    }
}

/// Removes this replica from the endpoints of `default/kubernetes` during a graceful shutdown.
pub(crate) async fn leave(state: &State) {
    let left = tokio::time::timeout(
        state.store.connectivity().scaled_timeout(Duration::from_secs(3)),
        endpoints::leave(state),
    )
    .await;
    match left {
        Ok(left) => log(
            "failed to remove this server from the endpoints of default/kubernetes",
            left,
        ),
        Err(_) => tracing::warn!("timed out removing this server from the endpoints of default/kubernetes"),
    }
}

fn log(what: &str, outcome: Result<(), ApiError>) {
    if let Err(error) = outcome {
        tracing::warn!(%error, "{what}");
    }
}

async fn objects(state: &State, disabled: Disabled) -> Result<(), ApiError> {
    // The server must not become ready before it serves all existing CRDs.
    crate::custom::catch_up(state).await?;
    let mut all = kubeschema::startup_objects();
    let mut objects_of = |resource: &str| all.remove(resource).unwrap_or_default();
    ensure_all(state, "", "namespaces", objects_of("namespaces")).await?;
    // This precedes the roles, so that no component of a new cluster reads the Namespace without its list.
    disabled_parts::seed(state, disabled).await?;
    let mut roles = objects_of("clusterroles");
    roles.push(components::controllers_role(&roles));
    roles.push(components::network_policies_role());
    roles.push(components::metrics_role());
    policy::reconcile(state, "clusterroles", roles).await?;
    policy::allow_nodes_once(state).await?;
    let mut bindings = objects_of("clusterrolebindings");
    bindings.extend(components::bindings());
    policy::reconcile(state, "clusterrolebindings", bindings).await?;
    let mut roles = objects_of("roles");
    roles.extend([
        components::cluster_info_role(),
        components::dns_role(),
        components::dns_service_role(),
    ]);
    policy::reconcile(state, "roles", roles).await?;
    let mut bindings = objects_of("rolebindings");
    bindings.extend([
        components::cluster_info_binding(),
        components::dns_binding(),
        components::dns_service_binding(),
    ]);
    policy::reconcile(state, "rolebindings", bindings).await?;
    for (group, resource) in [
        ("scheduling.k8s.io", "priorityclasses"),
        ("flowcontrol.apiserver.k8s.io", "prioritylevelconfigurations"),
        ("flowcontrol.apiserver.k8s.io", "flowschemas"),
    ] {
        ensure_all(state, group, resource, objects_of(resource)).await?;
    }
    let mut services = objects_of("apiservices");
    services.retain(|service| !local_services::is_disabled(service, &state.registry()));
    ensure_all(state, "apiregistration.k8s.io", "apiservices", services).await?;
    service::ensure(state).await?;
    ensure_all(state, "", "configmaps", vec![authentication_config(state)]).await
}

/// Builds the ConfigMap from which extension API servers read the client CA.
fn authentication_config(state: &State) -> Value {
    json!({
        "metadata": {"name": "extension-apiserver-authentication", "namespace": "kube-system"},
        "data": {"client-ca-file": state.config.client_ca_pem},
    })
}

#[cfg(test)]
mod tests {
    use super::next_renewal;
    use std::time::Duration;

    #[test]
    fn a_slow_renewal_brings_the_next_one_forward() {
        for (took, next) in [(0, 10), (1, 9), (4, 6), (10, 0), (60, 0)] {
            let found = next_renewal(Duration::from_secs(took), true);
            assert_eq!(found, Duration::from_secs(next), "after a renewal of {took} s");
        }
    }

    #[test]
    fn a_failed_renewal_is_repeated_three_seconds_after_its_end() {
        for took in [0, 4, 60] {
            let found = next_renewal(Duration::from_secs(took), false);
            assert_eq!(found, Duration::from_secs(took + 3));
        }
    }
}
