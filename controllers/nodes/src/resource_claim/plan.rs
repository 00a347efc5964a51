//! The plans for a pod (create and reserve its claims) and for a claim (release it from finished pods).

use super::Claims;
use controllers_runtime::action::{Action, Plan};
use controllers_runtime::object::{MetaView, controller_reference};
use controllers_runtime::packing::unpacked;
use controllers_runtime::pod_state;
use k8s_openapi::api::core::v1::{Pod, PodResourceClaim, PodResourceClaimStatus};
use k8s_openapi::api::resource::v1::{ResourceClaim, ResourceClaimConsumerReference, ResourceClaimTemplate};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{ObjectMeta, OwnerReference};
use kuberules::well_known::POD_CLAIM_NAME;
use serde_json::json;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

/// The finalizer that protects an allocated claim.
const FINALIZER: &str = "resource.kubernetes.io/delete-protection";
/// The maximum length of a `generateName` prefix, which leaves room for a hyphen and five random characters.
const MAX_BASE: usize = 57;
/// The most entries that a claim's `reservedFor` may have.
const MAX_USERS: usize = 256;
/// Interval between checks for a missing template.
const RECHECK_INTERVAL: Duration = Duration::from_secs(30);

/// Creates the claims of a pod, writes their names to the pod's status, and reserves claims with devices for
/// a pod that was bound without the scheduler.
pub(super) fn for_pod(
    pod: &Pod,
    claims: &Claims,
    template: impl Fn(&str) -> Option<Arc<ResourceClaimTemplate>>,
) -> Plan {
    if !pod_state::is_active(pod) {
        return Plan::nothing();
    }
    let mut plan = Plan::nothing().with_event_owner(pod);
    let mut names = statuses(pod).to_vec();
    let positions = positions(pod);
    let own = claims
        .iter()
        .filter(|claim| claim.metadata.is_controlled_by(pod.metadata.uid()));
    let by_name: BTreeMap<_, _> = own.map(|claim| (claim.metadata.name(), claim)).collect();
    let mut made_for = BTreeMap::new();
    for claim in by_name.values() {
        made_for
            .entry(claim.metadata.annotation(POD_CLAIM_NAME))
            .or_insert(*claim);
    }
    for wanted in pod_claims(pod) {
        if plan.actions.is_truncated() {
            return plan;
        }
        let Some(template_name) = &wanted.resource_claim_template_name else {
            continue;
        };
        let known = positions.get(wanted.name.as_str()).copied();
        let known_name = known.map(|at| names[at].resource_claim_name.clone());
        if known_name == Some(None) {
            // A status entry without a claim name means that no claim is needed.
            continue;
        }
        let named = known_name.flatten().and_then(|name| by_name.get(name.as_str()));
        if let Some(claim) = named.or(made_for.get(&Some(wanted.name.as_str()))) {
            let status = PodResourceClaimStatus {
                name: wanted.name.clone(),
                resource_claim_name: claim.metadata.name.clone(),
            };
            match known {
                Some(at) => names[at] = status,
                None => names.push(status),
            }
            continue;
        }
        match template(template_name) {
            Some(template) => plan.push(Action::create(&from_template(pod, wanted, &template))),
            None => {
                let message = format!(
                    "PodResourceClaim {}: resource claim template \"{template_name}\": resourceclaimtemplate.resource.k8s.io \
                     \"{template_name}\" not found",
                    wanted.name
                );
                plan.push(Action::record(pod, true, "FailedResourceClaimCreation", message));
                plan.schedule_requeue(RECHECK_INTERVAL);
            }
        }
    }
    if names != statuses(pod) {
        let status = json!({"status": {"resourceClaimStatuses": names}});
        plan.push(Action::patch_status_seen(pod, status));
    }
    reserve(pod, claims, &mut plan);
    plan
}

fn reserve(pod: &Pod, claims: &Claims, plan: &mut Plan) {
    let names: BTreeSet<&str> = claim_names(pod).collect();
    let shared: BTreeSet<_> = pod_claims(pod)
        .filter_map(|claim| claim.resource_claim_name.as_deref())
        .collect();
    for claim in claims {
        // The name of a generated claim may have passed to another pod's claim.
        let name = claim.metadata.name();
        let is_own = names.contains(name) && claim.metadata.is_controlled_by(pod.metadata.uid());
        let is_used = is_own || shared.contains(name);
        if !is_used || !can_be_reserved(claim, pod) {
            continue;
        }
        let mut next = ResourceClaim::clone(claim);
        let status = next.status.get_or_insert_default();
        status
            .reserved_for
            .get_or_insert_default()
            .push(ResourceClaimConsumerReference {
                api_group: None,
                resource: "pods".to_owned(),
                name: pod.metadata.name().to_owned(),
                uid: pod.metadata.uid().to_owned(),
            });
        plan.push(Action::update_status(&next));
    }
}

fn from_template(pod: &Pod, wanted: &PodResourceClaim, template: &ResourceClaimTemplate) -> ResourceClaim {
    let template = unpacked(&template.spec).into_owned();
    let meta = template.metadata.unwrap_or_default();
    let owner = OwnerReference {
        // The claim must not block the pod's deletion, because the claim is kept until the pod has ended.
        block_owner_deletion: None,
        ..controller_reference::<Pod>(&pod.metadata)
    };
    let mut annotations = meta.annotations.unwrap_or_default();
    annotations.insert(POD_CLAIM_NAME.to_owned(), wanted.name.clone());
    ResourceClaim {
        metadata: ObjectMeta {
            generate_name: Some(base_name(pod.metadata.name(), &wanted.name)),
            namespace: pod.metadata.namespace.clone(),
            labels: meta.labels,
            annotations: Some(annotations),
            owner_references: Some(vec![owner]),
            ..ObjectMeta::default()
        },
        spec: template.spec,
        status: None,
    }
}

/// The `generateName` prefix of a claim, `POD-CLAIM-`. If that is too long, both names are shortened.
fn base_name(pod: &str, claim: &str) -> String {
    let full = format!("{pod}-{claim}-");
    if full.len() <= MAX_BASE {
        return full;
    }
    let part = |name: &str| {
        let length = name.len() * MAX_BASE / full.len();
        name.get(..length).unwrap_or_default().to_owned()
    };
    format!("{}-{}", part(pod), part(claim))
}

/// Removes finished pods from a claim's `reservedFor`, and deallocates the claim when no pod is left.
/// Deletes the claim if it was generated for a pod that has ended.
///
/// `gone` holds the uids of pods that no longer use the claim.
/// `owner` is the pod for which the claim was generated, if that pod exists.
pub(super) fn for_claim(
    claim: &ResourceClaim,
    gone: &BTreeSet<String>,
    owner: Option<&Pod>,
    is_settled: bool,
) -> Plan {
    let is_protected = claim.metadata.has_finalizer(FINALIZER);
    let remaining: Vec<_> = users(claim).filter(|user| !gone.contains(&user.uid)).collect();
    let is_unused = remaining.is_empty();
    let releases = remaining.len() < users(claim).count();
    let deallocates =
        is_unused && is_protected && has_devices(claim) && (releases || claim.metadata.is_terminating());
    let mut plan = Plan::nothing();
    if releases || deallocates {
        let mut next = claim.clone();
        let status = next.status.get_or_insert_default();
        status.reserved_for = Some(remaining.into_iter().cloned().collect());
        if deallocates {
            status.allocation = None;
            status.devices = None;
        }
        plan.push(Action::update_status(&next));
        // The remaining steps follow once the cache shows this update.
        return plan;
    }
    if is_unused && is_protected && !has_devices(claim) && (claim.metadata.is_terminating() || is_settled) {
        plan.push(Action::remove_finalizer(claim, FINALIZER));
        return plan;
    }
    if is_unused && owner.is_some_and(is_done) && !claim.metadata.is_terminating() {
        plan.push(Action::delete(claim));
    }
    plan
}

/// Whether the pod will never use its claims again. Source: `isPodDone`.
pub(super) fn is_done(pod: &Pod) -> bool {
    pod_state::is_finished(pod) || (pod.metadata.is_terminating() && pod_state::node(pod).is_empty())
}

/// Whether an unused claim has the finalizer but no allocation.
pub(super) fn is_only_marked(claim: &ResourceClaim) -> bool {
    claim.metadata.has_finalizer(FINALIZER)
        && !has_devices(claim)
        && !claim.metadata.is_terminating()
        && users(claim).next().is_none()
}

pub(crate) fn users(claim: &ResourceClaim) -> impl Iterator<Item = &ResourceClaimConsumerReference> {
    let status = claim.status.iter();
    status.flat_map(|status| status.reserved_for.iter().flatten())
}

pub(super) fn is_pod(user: &ResourceClaimConsumerReference) -> bool {
    user.resource == "pods" && user.api_group.as_ref().is_none_or(String::is_empty)
}

pub(super) fn has_devices(claim: &ResourceClaim) -> bool {
    claim
        .status
        .as_ref()
        .is_some_and(|status| status.allocation.is_some())
}

/// Whether the claim has devices, and room for a reservation that this bound pod lacks.
pub(super) fn can_be_reserved(claim: &ResourceClaim, pod: &Pod) -> bool {
    has_devices(claim)
        && !claim.metadata.is_terminating()
        && !pod_state::node(pod).is_empty()
        && users(claim).count() < MAX_USERS
        && users(claim).all(|user| user.uid != pod.metadata.uid())
}

fn pod_claims(pod: &Pod) -> impl Iterator<Item = &PodResourceClaim> {
    let spec = pod.spec.iter();
    spec.flat_map(|spec| spec.resource_claims.iter().flatten())
}

fn statuses(pod: &Pod) -> &[PodResourceClaimStatus] {
    let statuses = pod_state::status(pod).and_then(|status| status.resource_claim_statuses.as_deref());
    statuses.unwrap_or_default()
}

/// Maps each claim name to its index in the pod's `status.resourceClaimStatuses`.
fn positions(pod: &Pod) -> BTreeMap<&str, usize> {
    statuses(pod)
        .iter()
        .map(|status| status.name.as_str())
        .zip(0..)
        .collect()
}

pub(super) fn has_claims(pod: &Pod) -> bool {
    pod_claims(pod).next().is_some()
}

/// The claim that kube-scheduler has generated for the pod's extended resources.
pub(super) fn extended_claim_name(pod: &Pod) -> Option<&str> {
    let status = pod_state::status(pod)?.extended_resource_claim_status.as_ref()?;
    Some(status.resource_claim_name.as_str())
}

/// The names of the templates from which a pod's claims are generated.
pub(super) fn template_names(pod: &Pod) -> impl Iterator<Item = &str> {
    pod_claims(pod).filter_map(|claim| claim.resource_claim_template_name.as_deref())
}

/// The names of the ResourceClaims that a pod uses, from its spec or, for generated claims, its status.
pub(crate) fn claim_names(pod: &Pod) -> impl Iterator<Item = &str> {
    let positions = positions(pod);
    pod_claims(pod).filter_map(move |claim| {
        claim.resource_claim_name.as_deref().or_else(|| {
            statuses(pod)[*positions.get(claim.name.as_str())?]
                .resource_claim_name
                .as_deref()
        })
    })
}
