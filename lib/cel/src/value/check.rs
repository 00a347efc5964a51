//! The CEL values behind the variable `authorizer`, which expressions use to check permissions.

use crate::types::Type;
use std::fmt;

/// Authorizes checks for the requesting user, or for a service account that an expression names.
pub trait Authorizer: Sync {
    fn authorize(&self, check: &Check<'_>) -> Decision;
}

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Decision {
    pub allowed: bool,
    pub reason: String,
    /// The error message, if the authorizer failed to reach a decision.
    pub error: Option<String>,
}

/// An authorization check that an expression is building.
#[derive(Clone)]
pub struct Check<'a> {
    pub(crate) authorizer: &'a dyn Authorizer,
    pub(crate) kind: CheckKind,
    /// The namespace and name of the service account to check instead of the requesting user.
    pub service_account: Option<(String, String)>,
    /// The non-resource URL to check; empty for resource checks.
    pub path: String,
    pub group: String,
    pub resource: String,
    pub subresource: String,
    pub namespace: String,
    pub name: String,
    pub verb: String,
    pub field_selector: String,
    pub label_selector: String,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum CheckKind {
    Nothing,
    Path,
    Group,
    Resource,
}

impl<'a> Check<'a> {
    /// Creates the value of the variable `authorizer`.
    pub fn new(authorizer: &'a dyn Authorizer) -> Self {
        Self {
            authorizer,
            kind: CheckKind::Nothing,
            service_account: None,
            path: String::new(),
            group: String::new(),
            resource: String::new(),
            subresource: String::new(),
            namespace: String::new(),
            name: String::new(),
            verb: String::new(),
            field_selector: String::new(),
            label_selector: String::new(),
        }
    }

    /// Creates the value of `authorizer.requestResource`, a check for the requested resource.
    pub fn for_resource(authorizer: &'a dyn Authorizer, group: &str, resource: &str) -> Self {
        Self {
            kind: CheckKind::Resource,
            group: group.to_owned(),
            resource: resource.to_owned(),
            ..Self::new(authorizer)
        }
    }

    pub(crate) fn ty(&self) -> Type {
        match self.kind {
            CheckKind::Nothing => Type::AUTHORIZER,
            CheckKind::Path => Type::PATH_CHECK,
            CheckKind::Group => Type::GROUP_CHECK,
            CheckKind::Resource => Type::RESOURCE_CHECK,
        }
    }
}

impl fmt::Debug for Check<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "{:?} {} {}.{}",
            self.kind, self.verb, self.resource, self.group
        )
    }
}
