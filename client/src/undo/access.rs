//! Objects that give access. Their change or deletion may have been a revocation, so they return only on request.

use super::case::{Case, Extent, Role};
use super::manifest::built_in_kind;
use crate::history::difference::remove;
use serde_json::Value;

const ACCOUNT_TOKEN: &str = "kubernetes.io/service-account-token";
const BOOTSTRAP_TOKEN: &str = "bootstrap.kubernetes.io/token";
const ACCOUNT_UID: &str = "kubernetes.io/service-account.uid";

/// Whether the object gives access, and the user has neither named it nor the deletion that took it away.
pub fn is_withheld(case: &Case, earlier: &Value) -> bool {
    let is_requested = match built_in_kind(earlier) {
        "Role" | "RoleBinding" | "ClusterRole" | "ClusterRoleBinding" => {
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
