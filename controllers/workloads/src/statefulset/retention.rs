//! `persistentVolumeClaimRetentionPolicy`: makes the set or the pod the owner of a PVC, so that the garbage
//! collector deletes the PVC with it. The policy may change at any time, so each plan checks the owners.
//! Source: `stateful_set_utils.go` `isClaimOwnerUpToDate`, `updateClaimOwnerRefForSetAndPod`,
//! `stateful_pod_control.go` `PodClaimIsStale` (1.36).

use controllers_runtime::action::Action;
use controllers_runtime::object::{MetaView, controller_reference};
use k8s_openapi::api::apps::v1::{StatefulSet, StatefulSetSpec};
use k8s_openapi::api::core::v1::{PersistentVolumeClaim, Pod};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::OwnerReference;

/// Whether PVCs are deleted with the set (`whenDeleted`), and with a pod that is scaled away (`whenScaled`).
#[derive(Clone, Copy)]
pub struct Retention {
    pub with_set: bool,
    pub with_pod: bool,
}

impl Retention {
    pub fn from_spec(spec: &StatefulSetSpec) -> Self {
        let policy = spec.persistent_volume_claim_retention_policy.as_ref();
        let deletes = |when: Option<&String>| when.is_some_and(|when| when == "Delete");
        Self {
            with_set: deletes(policy.and_then(|policy| policy.when_deleted.as_ref())),
            with_pod: deletes(policy.and_then(|policy| policy.when_scaled.as_ref())),
        }
    }
}

/// The writes that set the owners of `claim` according to the policy. `stays` is false for a pod that is
/// being scaled away.
pub fn own(
    set: &StatefulSet,
    retention: Retention,
    claim: &PersistentVolumeClaim,
    pod: &Pod,
    stays: bool,
) -> Vec<Action> {
    let set_reference = controller_reference::<StatefulSet>(&set.metadata);
    let pod_reference = controller_reference::<Pod>(&pod.metadata);
    let owners = claim.metadata.owners();
    let outlived = |ours: &OwnerReference| {
        owners
            .iter()
            .any(|owner| names_same(owner, ours) && owner.uid != ours.uid)
    };
    if outlived(&set_reference) || outlived(&pod_reference) {
        // The PVC is owned by an earlier set or pod with this name, so leave it to the garbage collector.
        return Vec::new();
    }
    let (ours, others): (Vec<&OwnerReference>, Vec<&OwnerReference>) = owners
        .iter()
        .partition(|owner| owner.uid == set_reference.uid || owner.uid == pod_reference.uid);
    let foreign = (retention.with_set || retention.with_pod)
        && others.iter().any(|owner| owner.controller == Some(true));
    let wanted = if foreign {
        None
    } else if retention.with_pod && !stays {
        Some(&pod_reference)
    } else if retention.with_set {
        Some(&set_reference)
    } else {
        None
    };
    let right = match (ours.as_slice(), wanted) {
        ([], None) => true,
        ([only], Some(wanted)) => only.uid == wanted.uid && only.controller == Some(true),
        _ => false,
    };
    if right {
        return Vec::new();
    }
    let owners: Vec<&OwnerReference> = others.into_iter().chain(wanted).collect();
    let mut actions = vec![Action::set_owners(claim, &owners)];
    if foreign {
        let name = claim.metadata.name();
        let message = format!(
            "PersistentVolumeClaim {name} has a conflicting OwnerReference that acts as a managing controller, \
             the retention policy is ignored for this claim"
        );
        actions.push(Action::record(set, true, "ConflictingController", message));
    }
    actions
}

/// Whether the PVC is terminating, or will be deleted with an earlier pod named `pod`. A new pod must then
/// wait for a new PVC.
pub fn leaves(retention: Retention, claim: &PersistentVolumeClaim, pod: &str) -> bool {
    claim.metadata.is_terminating()
        || (retention.with_pod
            && claim
                .metadata
                .owners()
                .iter()
                .any(|owner| owner.kind == "Pod" && owner.name == pod))
}

fn names_same(a: &OwnerReference, b: &OwnerReference) -> bool {
    a.api_version == b.api_version && a.kind == b.kind && a.name == b.name
}

#[cfg(test)]
mod tests {
    use super::{Retention, leaves, own};
    use controllers_runtime::action::Action;
    use controllers_runtime::testing::{merged, object, owned_by, pod};
    use k8s_openapi::api::apps::v1::StatefulSet;
    use k8s_openapi::api::core::v1::PersistentVolumeClaim;
    use serde_json::{Value, json};
    use std::sync::Arc;

    fn claim(owners: &[Value]) -> Arc<PersistentVolumeClaim> {
        object(json!({"metadata": {"name": "data-db-0", "namespace": "default", "ownerReferences": owners}}))
    }

    /// The kinds of the claim's new owners.
    fn owners(retention: Retention, before: &[Value], stays: bool) -> Vec<String> {
        let set = object::<StatefulSet>(json!({"metadata": {"name": "db", "uid": "uid-db"}}));
        let pod = pod("db-0", None, json!({}));
        let actions = own(&set, retention, &claim(before), &pod, stays);
        let after = match actions.first() {
            Some(Action::Patch { patch, .. }) => patch["metadata"]["ownerReferences"].clone(),
            _ => json!(before),
        };
        let after = after.as_array().cloned().unwrap_or_default();
        after
            .iter()
            .map(|owner| owner["kind"].as_str().unwrap_or_default().to_owned())
            .collect()
    }

    /// A policy that changes from `Delete` to `Retain` must keep the data.
    #[test]
    fn claims_follow_the_policy_of_now_whatever_it_was() {
        let set = owned_by("apps/v1", "StatefulSet", "db");
        let pod_reference = owned_by("v1", "Pod", "db-0");
        let states = [vec![], vec![set], vec![pod_reference]];
        for (with_set, with_pod, stays, expected) in [
            (false, false, true, None),
            (true, false, true, Some("StatefulSet")),
            (true, false, false, Some("StatefulSet")),
            (false, true, true, None),
            (false, true, false, Some("Pod")),
            (true, true, true, Some("StatefulSet")),
            (true, true, false, Some("Pod")),
        ] {
            let retention = Retention { with_set, with_pod };
            for before in &states {
                let after = owners(retention, before, stays);
                assert_eq!(
                    after.first().map(String::as_str),
                    expected,
                    "{with_set} {with_pod} {stays} {before:?}"
                );
                assert!(after.len() <= 1);
            }
        }
    }

    #[test]
    fn claims_of_earlier_sets_and_of_others_are_let_be() {
        let all = Retention {
            with_set: true,
            with_pod: true,
        };
        let earlier = merged(owned_by("apps/v1", "StatefulSet", "db"), json!({"uid": "before"}));
        assert_eq!(owners(all, &[earlier], true), ["StatefulSet"]);
        let other = owned_by("example.com/v1", "Backup", "b");
        assert_eq!(owners(all, std::slice::from_ref(&other), true), ["Backup"]);
        let ours = owned_by("apps/v1", "StatefulSet", "db");
        assert_eq!(owners(all, &[other, ours], true), ["Backup"]);
    }

    #[test]
    fn a_claim_that_goes_with_an_earlier_pod_is_not_taken_again() {
        let with_pod = Retention {
            with_set: false,
            with_pod: true,
        };
        let condemned = claim(&[owned_by("v1", "Pod", "db-0")]);
        assert!(leaves(with_pod, &condemned, "db-0"));
        assert!(!leaves(with_pod, &claim(&[]), "db-0"));
        let keeps = Retention {
            with_set: true,
            with_pod: false,
        };
        assert!(!leaves(keeps, &condemned, "db-0"));
        let going =
            object(json!({"metadata": {"name": "data-db-0", "deletionTimestamp": "2026-01-01T00:00:00Z"}}));
        assert!(leaves(keeps, &going, "db-0"));
    }
}
