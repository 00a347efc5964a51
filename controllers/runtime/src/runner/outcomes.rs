//! Builds the events that an owner gets when its pods, claims and Jobs are created or deleted.
//! Source: `controller_utils.go` `RealPodControl`, `statefulset/stateful_pod_control.go` `recordPodEvent`,
//! `recordClaimEvent`, `cronjob/cronjob_controllerv2.go` (1.36).

use crate::action::{Action, Event};
use k8s_openapi::api::core::v1::ObjectReference;
use kuberules::well_known::POD_CLAIM_NAME;

/// Builds the event for a creation or deletion. `name` is the name from the response; `failure`
/// is the error, if any.
pub(super) fn event(
    owner: &ObjectReference,
    action: &Action,
    name: Option<&str>,
    failure: Option<&str>,
) -> Option<Event> {
    let (resource, planned, creates) = match action {
        Action::Create(body) => (&body.resource, &body.key.name, true),
        Action::Delete(deletion) => (&deletion.target.resource, &deletion.target.key.name, false),
        _ => return None,
    };
    let name = name.unwrap_or(planned);
    let reason = match (creates, failure.is_some()) {
        (true, true) if resource.kind == "ReplicaSet" => "ReplicaSetCreateError",
        (true, true) if resource.kind == "ResourceClaim" => "FailedResourceClaimCreation",
        (true, true) if owner.kind.as_deref() == Some("Pod") => "FailedBinding",
        (true, false) => "SuccessfulCreate",
        (true, true) => "FailedCreate",
        (false, false) => "SuccessfulDelete",
        (false, true) => "FailedDelete",
    };
    let set = owner.name.as_deref().unwrap_or_default();
    let verb = if creates { "Create" } else { "Delete" };
    let message = match (owner.kind.as_deref()?, resource.kind.as_str(), creates, failure) {
        ("StatefulSet", "Pod", _, None) => format!("{verb} Pod {name} in StatefulSet {set} successful"),
        ("StatefulSet", "Pod", _, Some(error)) => {
            format!("{verb} Pod {name} in StatefulSet {set} failed error: {error}")
        }
        ("StatefulSet", "PersistentVolumeClaim", true, failure) => {
            let ordinal = name.rsplit('-').next().unwrap_or_default();
            match failure {
                None => format!("Create Claim {name} Pod {set}-{ordinal} in StatefulSet {set} success"),
                Some(error) => format!(
                    "Create Claim {name} for Pod {set}-{ordinal} in StatefulSet {set} failed error: {error}"
                ),
            }
        }
        ("Pod", "PersistentVolumeClaim", true, Some(error)) => {
            let volume = name.strip_prefix(set).unwrap_or(name).trim_start_matches('-');
            format!("ephemeral volume {volume}: create PVC {name}: {error}")
        }
        ("Pod", "ResourceClaim", true, Some(error)) => {
            let Action::Create(body) = action else {
                return None;
            };
            let annotations = &body.value["metadata"]["annotations"];
            let claim = annotations[POD_CLAIM_NAME].as_str();
            format!(
                "PodResourceClaim {}: create ResourceClaim: {error}",
                claim.unwrap_or_default()
            )
        }
        (_, "Pod", true, None) => format!("Created pod: {name}"),
        (_, "Pod", true, Some(error)) => format!("Error creating: {error}"),
        (_, "Pod", false, None) => format!("Deleted pod: {name}"),
        (_, "Pod", false, Some(error)) => format!("Error deleting: {error}"),
        (_, "Job", true, None) => format!("Created job {name}"),
        (_, "Job", true, Some(error)) => format!("Error creating job: {error}"),
        (_, "Job", false, None) => format!("Deleted job {name}"),
        (_, "Job", false, Some(error)) => format!("Deleted job: {error}"),
        ("Deployment", "ReplicaSet", true, Some(error)) => {
            format!("Failed to create new replica set \"{name}\": {error}")
        }
        _ => return None,
    };
    Some(Event {
        regarding: owner.clone(),
        warning: failure.is_some(),
        reason: reason.into(),
        message,
    })
}

#[cfg(test)]
mod tests {
    use super::event;
    use crate::action::{Action, reference};
    use crate::testing::{object, pod};
    use k8s_openapi::api::apps::v1::{ReplicaSet, StatefulSet};
    use k8s_openapi::api::core::v1::{ConfigMap, PersistentVolumeClaim};
    use serde_json::json;

    #[test]
    fn owners_are_told_in_upstreams_words() {
        let meta = json!({"metadata": {"name": "web", "namespace": "default"}});
        let set = reference(object::<ReplicaSet>(meta.clone()).as_ref());
        let stateful = reference(object::<StatefulSet>(meta).as_ref());
        let created = Action::create(pod("web-0", None, json!({})).as_ref());
        let gone = Action::delete(pod("web-0", None, json!({})).as_ref());
        let claim = json!({"metadata": {"name": "data-web-0", "namespace": "default"}});
        let claim = Action::create(object::<PersistentVolumeClaim>(claim).as_ref());
        let rejected = Some("exceeded quota");
        for (owner, action, failure, reason, message) in [
            (&set, &created, None, "SuccessfulCreate", "Created pod: web-0"),
            (
                &set,
                &created,
                rejected,
                "FailedCreate",
                "Error creating: exceeded quota",
            ),
            (&set, &gone, None, "SuccessfulDelete", "Deleted pod: web-0"),
            (
                &stateful,
                &created,
                rejected,
                "FailedCreate",
                "Create Pod web-0 in StatefulSet web failed error: exceeded quota",
            ),
            (
                &stateful,
                &claim,
                None,
                "SuccessfulCreate",
                "Create Claim data-web-0 Pod web-0 in StatefulSet web success",
            ),
        ] {
            let told = event(owner, action, None, failure).expect("an event");
            assert_eq!((told.reason.as_ref(), told.message.as_str()), (reason, message));
            assert_eq!(told.warning, failure.is_some());
        }
        let other = Action::create(&ConfigMap::default());
        assert_eq!(event(&set, &other, None, None), None);
    }
}
