//! Authorization: RBAC, ABAC and the node authorizer, as pure functions over roles, bindings and pods.
//!
//! The server keeps [`RbacIndex`] and [`NodeGraph`] up to date from its watch caches; this module does no
//! I/O. Authorizers run in order, and the first one that allows or denies decides. If none does, the request
//! is denied. Follows `plugin/pkg/auth/authorizer/{rbac,node}` of Kubernetes 1.36.

mod abac;
mod attributes;
mod claim_status;
mod message;
mod node;
mod rbac;

pub use abac::{AbacError, AbacPolicy};
pub use attributes::{Attributes, Decision, Subject};
pub use claim_status::{ClaimPermission, ClaimStatusChange};
pub use message::forbidden_reason;
pub(crate) use node::NODE_LEASE_NAMESPACE;
pub use node::{NodeAuthorizer, NodeGraph, UNRELATED, node_name_of};
pub use rbac::{Escalation, EscalationCheck, RbacIndex, RoleRef, Rule, RuleSet, rules_of};
