//! Objects that give or limit access. Their change or deletion may have been a revocation, so they return only on
//! request.

use super::case::{Case, Extent, Role};
use super::manifest::built_in_kind;
use crate::history::difference::remove;
use crate::subject::{items, text};
use kuberules::well_known::SOURCE_RANGES;
use serde_json::Value;

const ACCOUNT_TOKEN: &str = "kubernetes.io/service-account-token";
const BOOTSTRAP_TOKEN: &str = "bootstrap.kubernetes.io/token";
const POD_SECURITY: &str = "pod-security.kubernetes.io/enforce";
const ACCOUNT_UID: &str = "kubernetes.io/service-account.uid";

/// Whether the object gives access, and the user has neither named it nor the deletion that took it away.
pub fn is_withheld(case: &Case, earlier: &Value) -> bool {
    let is_requested = match built_in_kind(earlier) {
        "Role" | "RoleBinding" | "ClusterRole" | "ClusterRoleBinding" => {
            matches!(case.role, Role::Named | Role::OfNamedKind)
        }
        // A policy without rules only isolates. One that went with its namespace must return before the pods do.
        "NetworkPolicy" if case.present.is_none() && (!has_rules(earlier) || went_with_owner(case)) => {
            return false;
        }
        "ResourceQuota" | "LimitRange" if case.present.is_none() => return false,
        "NetworkPolicy" | "ResourceQuota" | "LimitRange" => {
            matches!(case.role, Role::Named | Role::OfNamedKind)
        }
        "Secret" if earlier["type"] == ACCOUNT_TOKEN || earlier["type"] == BOOTSTRAP_TOKEN => {
            case.role == Role::Named
        }
        _ => return false,
    };
    let is_deleted_again = case.present.is_none() && case.last_creation().is_some();
    !is_requested && (matches!(case.extent, Extent::Whole) || is_deleted_again)
}

fn has_rules(policy: &Value) -> bool {
    ["ingress", "egress"]
        .iter()
        .any(|direction| items(&policy["spec"][direction]).next().is_some())
}

/// Whether nobody has changed or deleted the object itself.
fn went_with_owner(case: &Case) -> bool {
    case.story.iter().all(|entry| entry.derived)
}

/// Says which protection an update would take away on the way back to a time, unless the user has named the object.
pub fn lost_protection(case: &Case, present: &Value, next: &Value) -> Option<&'static str> {
    if !matches!(case.extent, Extent::Whole) || case.role == Role::Named {
        return None;
    }
    match built_in_kind(next) {
        "Namespace" => {
            let level = |namespace: &Value| {
                let level = &namespace["metadata"]["labels"][POD_SECURITY];
                ["privileged", "baseline", "restricted"]
                    .iter()
                    .position(|known| level == known)
            };
            // Without the label, the cluster's default applies, which may be any level.
            let is_weaker = match (level(present), level(next)) {
                (Some(now), Some(then)) => then < now,
                (Some(now), None) => now > 0,
                (None, then) => then == Some(0),
            };
            is_weaker.then_some("it would enforce less of the Pod Security Standards")
        }
        "Service" => {
            let exposure = |service: &Value| {
                let spec = &service["spec"];
                let annotated = &service["metadata"]["annotations"][SOURCE_RANGES];
                [
                    &spec["type"],
                    &spec["externalIPs"],
                    &spec["loadBalancerSourceRanges"],
                    annotated,
                ]
                .map(Value::clone)
            };
            let is_exposed = matches!(text(&next["spec"]["type"]), "NodePort" | "LoadBalancer")
                || items(&next["spec"]["externalIPs"]).next().is_some();
            (is_exposed && exposure(present) != exposure(next))
                .then_some("it would be open to other clients outside of the cluster than now")
        }
        _ => None,
    }
}

/// Returns the UID of the service account whose token this is.
pub fn account_of(object: &Value) -> Option<&str> {
    let is_token = built_in_kind(object) == "Secret" && object["type"] == ACCOUNT_TOKEN;
    object["metadata"]["annotations"][ACCOUNT_UID]
        .as_str()
        .filter(|_| is_token)
}

/// Lets the token controller fill the Secret again. It would delete that of a former account.
pub fn ask_for_new_token(secret: &mut Value) {
    remove(secret, "/metadata/annotations", ACCOUNT_UID);
    remove(secret, "/data", "token");
}
