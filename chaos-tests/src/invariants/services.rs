//! No two Services have one cluster IP or node port. Only a pod that has been ready is a ready
//! endpoint, and a terminating endpoint is never ready. An informer that receives deltas holds
//! only versions that were stored.
//!
//! Source: `docs/concepts/services-networking/cluster-ip-allocation` and
//! `docs/concepts/services-networking/endpoint-slices` ("Conditions") of Kubernetes.

use super::Judged as _;
use super::{Change, Objects, PODS, text};
use crate::fields::{is_available, items, uid};
use chaos_store::Violation;
use serde_json::Value;
use std::collections::BTreeSet;

pub(super) const SERVICES: &str = "/registry/services/";
const SLICES: &str = "/registry/discovery.k8s.io/endpointslices/services/";

pub(super) fn check(changes: &[Change], seen_slices: &[Value]) -> Result<(), Violation> {
    let mut services = Objects::default();
    let mut have_been_ready = BTreeSet::new();
    for change in changes {
        if change.is_of(SERVICES) {
            services.apply(change);
            let mut taken = BTreeSet::new();
            let are_unique = services
                .0
                .values()
                .flat_map(allocations)
                .all(|one| taken.insert(one));
            change.require(are_unique, "no two Services have one cluster IP or node port")?;
        }
        let Some(object) = &change.after else { continue };
        if change.is_of(PODS) && is_available(object) {
            have_been_ready.insert((uid(object), text(object, "/status/podIP")));
        } else if change.is_of(SLICES) {
            for endpoint in items(object, "/endpoints") {
                let pod = (text(endpoint, "/targetRef/uid"), text(endpoint, "/addresses/0"));
                let conditions = &endpoint["conditions"];
                let may_be_ready = have_been_ready.contains(&pod) && conditions["terminating"] != true;
                change.require(
                    may_be_ready || conditions["ready"] == false,
                    "only ready pods are ready endpoints",
                )?;
            }
        }
    }
    check_seen(changes, seen_slices)
}

fn allocations(service: &Value) -> impl Iterator<Item = String> {
    let addresses = items(service, "/spec/clusterIPs")
        .iter()
        .filter(|address| *address != "None");
    let ports = items(service, "/spec/ports")
        .iter()
        .filter_map(|port| port.get("nodePort"));
    addresses.chain(ports).map(Value::to_string)
}

fn check_seen(changes: &[Change], seen_slices: &[Value]) -> Result<(), Violation> {
    for seen in seen_slices {
        let revision = text(seen, "/metadata/resourceVersion").parse().unwrap_or(0);
        // The informer may have been ahead of the recorders when the world ended.
        let Some(change) = changes.iter().find(|change| change.revision >= revision) else {
            continue;
        };
        let stored = change.after.as_ref().or(change.before.as_ref());
        let is_same = |stored: &Value| {
            uid(stored) == uid(seen) && items(stored, "/endpoints") == items(seen, "/endpoints")
        };
        change.require(
            stored.is_some_and(is_same),
            "deltas give the EndpointSlice that was stored",
        )?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::{SLICES, check};
    use crate::invariants::history;
    use serde_json::json;

    #[test]
    fn shared_addresses_and_ports_are_detected() {
        for spec in [
            json!({"clusterIPs": ["10.96.0.7"]}),
            json!({"ports": [{"nodePort": 30_007}]}),
        ] {
            let services =
                ["/registry/services/n/a", "/registry/services/n/b"].map(|key| (key, json!({"spec": spec})));
            assert!(check(&history(&services[..1]), &[]).is_ok());
            assert!(check(&history(&services), &[]).is_err());
        }
    }

    #[test]
    fn a_slice_that_was_never_stored_is_detected() {
        let slice =
            |address: &str| json!({"endpoints": [{"addresses": [address], "conditions": {"ready": false}}]});
        let changes = history(&[(SLICES, slice("10.244.0.1"))]);
        assert!(check(&changes, &[slice("10.244.0.1")]).is_ok());
        assert!(check(&changes, &[slice("10.244.0.2")]).is_err());
    }
}
