//! Permission checks that depend on the content of a write. Users can't grant permissions that they don't
//! have, and each part of a ResourceClaim's status needs its own permission.
//!
//! Follows pkg/registry/rbac/{role,rolebinding,clusterrole,clusterrolebinding}/policybased (Kubernetes 1.36).

use crate::access::{allowed, forbidden};
use crate::authz::AccessRequest;
use crate::objects::fetch;
use crate::state::State;
use crate::user::UserInfo;
use crate::writer::Writer;
use apiserver_core::authorization::{
    ClaimStatusChange, Escalation, EscalationCheck, RoleRef, Rule, rules_of,
};
use apiserver_core::{ApiError, FieldError, FieldPath, Resource, tree};
use jsontree::Value;
use kubeview::View;
use kubeview::rbac_v1::ClusterRole;

const RBAC: &str = "rbac.authorization.k8s.io";
const DEVICES: &str = "resource.k8s.io";
/// An invalid claim can name any number of drivers, and each check may call a webhook.
const MAX_CHECKS_IF_INVALID: usize = 8;
/// The fields that the garbage collector changes, which need no check. A change of any other field can grant
/// permissions. Even a label can, through ClusterRole aggregation.
const HARMLESS: [[&str; 2]; 3] = [
    ["metadata", "ownerReferences"],
    ["metadata", "finalizers"],
    ["metadata", "managedFields"],
];

/// Rejects a write that would escalate the user's privileges.
///
/// # Errors
/// 403 when the write grants permissions that the user lacks, 404 for a binding to a missing role.
/// 422 for rules that are too large to check, and for a part of a claim's status that the user may not write.
pub(crate) async fn check(
    state: &State,
    resource: &Resource,
    writer: &Writer,
    new: &Value,
    old: Option<&Value>,
) -> Result<(), ApiError> {
    if writer.user.in_group("system:masters") {
        return Ok(());
    }
    let write = Write {
        state,
        resource,
        writer,
        new,
    };
    match (resource.gvr.group.as_str(), resource.gvr.resource.as_str(), old) {
        (RBAC, _, Some(old)) if tree::same_except(new, old, &HARMLESS) => Ok(()),
        (RBAC, "roles" | "clusterroles", _) => write.role(old).await,
        (RBAC, "rolebindings" | "clusterrolebindings", _) => write.binding().await,
        (_, _, Some(old)) if write.is_claim_status() => write.claim_status(old, usize::MAX).await,
        _ => Ok(()),
    }
}

/// Checks the permissions for an update that has failed validation, so that the user learns first
/// if a valid one would be refused too.
pub(crate) async fn check_invalid(
    state: &State,
    resource: &Resource,
    writer: &Writer,
    new: &Value,
    old: &Value,
) -> Result<(), ApiError> {
    let write = Write {
        state,
        resource,
        writer,
        new,
    };
    if write.is_claim_status() {
        write.claim_status(old, MAX_CHECKS_IF_INVALID).await?;
    }
    Ok(())
}

struct Write<'a> {
    state: &'a State,
    resource: &'a Resource,
    writer: &'a Writer,
    new: &'a Value,
}

impl Write<'_> {
    async fn role(&self, old: Option<&Value>) -> Result<(), ApiError> {
        // A POST has no name in its path, so a rule with `resourceNames` doesn't apply to it.
        let name = if self.writer.verb == "create" {
            ""
        } else {
            tree::name(self.new)
        };
        let kind = &self.resource.gvr.resource;
        let namespace = tree::namespace(self.new);
        if self
            .may(AccessRequest::resource(
                "escalate", RBAC, kind, "", namespace, name,
            ))
            .await?
        {
            return Ok(());
        }
        self.holds(&rules_of(self.new), "rules")?;
        // An aggregated ClusterRole can gain any rule later, so writing one needs all permissions.
        let aggregates = |role: &Value| {
            !ClusterRole::new(role)
                .aggregation_rule()
                .cluster_role_selectors()
                .is_empty()
        };
        if (aggregates(self.new) || old.is_some_and(aggregates))
            && self.holds(&[Rule::everything()], "rules").is_err()
        {
            return Err(self.forbidden("must have cluster-admin privileges to use the aggregationRule"));
        }
        Ok(())
    }

    async fn binding(&self) -> Result<(), ApiError> {
        let namespace = tree::namespace(self.new);
        let (kind, name, within) = match RoleRef::read(self.new) {
            RoleRef::Role(name) => ("roles", name, namespace),
            RoleRef::ClusterRole(name) => ("clusterroles", name, ""),
        };
        if self
            .may(AccessRequest::resource("bind", RBAC, kind, "", namespace, &name))
            .await?
        {
            return Ok(());
        }
        let registry = self.state.registry();
        let roles = registry
            .lookup(RBAC, "v1", kind)
            .ok_or_else(ApiError::path_not_found)?;
        let role = fetch(self.state, roles, within, &name).await?;
        self.holds(&rules_of(&role), "roleRef")
    }

    fn is_claim_status(&self) -> bool {
        let gvr = &self.resource.gvr;
        gvr.group == DEVICES && gvr.resource == "resourceclaims" && self.writer.subresource == "status"
    }

    async fn claim_status(&self, old: &Value, max_checks: usize) -> Result<(), ApiError> {
        let change = ClaimStatusChange {
            new: self.new,
            old,
            verb: self.writer.verb,
            node: node_of_account(&self.writer.user),
        };
        let mut rejections = Vec::new();
        'permissions: for permission in change.required_permissions().into_iter().take(max_checks) {
            let mut denial = None;
            for verb in &permission.verbs {
                let access = AccessRequest::resource(
                    verb,
                    DEVICES,
                    "resourceclaims",
                    permission.subresource,
                    permission.namespace,
                    permission.name,
                );
                denial.get_or_insert_with(|| forbidden(&self.writer.user, &access, "").message);
                if self.may(access).await? {
                    continue 'permissions;
                }
            }
            let mut rejection = permission.rejection;
            rejection.detail = format!("{}: {}", rejection.detail, denial.unwrap_or_default());
            rejections.push(rejection);
        }
        if rejections.is_empty() {
            return Ok(());
        }
        Err(self.invalid(&rejections))
    }

    /// Checks that the user holds all `wanted` rules. `field` is the path to report in an error.
    fn holds(&self, wanted: &[Rule], field: &str) -> Result<(), ApiError> {
        let user = &self.writer.user;
        let held = self
            .state
            .authorizer
            .rules_for(user.subject(), tree::namespace(self.new));
        EscalationCheck::new(&held)
            .confirm(wanted)
            .map_err(|error| match error {
                Escalation::NotHeld(_) => self.forbidden(&format!(
                    "user {:?} (groups={:?}) is {error}",
                    user.username, user.groups
                )),
                Escalation::TooManyPermissions | Escalation::TooManyComparisons => {
                    self.invalid(&[FieldError::forbidden(&FieldPath::new(field), error.to_string())])
                }
            })
    }

    async fn may(&self, access: AccessRequest) -> Result<bool, ApiError> {
        Ok(allowed(self.state, &self.writer.user, &access).await?.allowed)
    }

    fn forbidden(&self, why: &str) -> ApiError {
        ApiError::forbidden(&self.resource.group_resource(), tree::name(self.new), why)
    }

    fn invalid(&self, errors: &[FieldError]) -> ApiError {
        ApiError::invalid(
            &self.resource.gvr.group,
            &self.resource.kind,
            tree::name(self.new),
            errors,
        )
    }
}

/// Returns the node that a service account's token is bound to.
fn node_of_account(user: &UserInfo) -> Option<&str> {
    match user
        .extra
        .get("authentication.kubernetes.io/node-name")?
        .as_slice()
    {
        [node] if user.username.starts_with("system:serviceaccount:") => Some(node),
        _ => None,
    }
}
