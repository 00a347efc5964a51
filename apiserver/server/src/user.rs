//! The authenticated user of a request.

use jsontree::{Value, json};
use kubeview::{List, View, authentication_v1};
use std::collections::BTreeMap;

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct UserInfo {
    pub username: String,
    pub uid: String,
    pub groups: Vec<String>,
    pub extra: BTreeMap<String, Vec<String>>,
    /// The name of the user who acts as this one, if any. Only the history reads it.
    pub impersonator: String,
}

/// Copies a list of groups, audiences or extra values.
pub(crate) fn owned(list: List<'_, &str>) -> Vec<String> {
    list.iter().map(str::to_owned).collect()
}

/// Returns the groups of a service account in `namespace`.
pub(crate) fn service_account_groups(namespace: &str) -> Vec<String> {
    vec![
        "system:serviceaccounts".to_owned(),
        format!("system:serviceaccounts:{namespace}"),
    ]
}

impl UserInfo {
    /// Returns the user as an `authentication.k8s.io/v1` UserInfo.
    pub(crate) fn to_json(&self) -> Value {
        let mut user = json!({"username": self.username, "groups": self.groups});
        let mut edit = authentication_v1::UserInfo::edit(&mut user);
        if !self.uid.is_empty() {
            edit.uid().set(self.uid.as_str());
        }
        if !self.extra.is_empty() {
            edit.extra().set(json!(self.extra));
        }
        user
    }

    pub(crate) fn anonymous() -> Self {
        Self {
            username: "system:anonymous".to_owned(),
            groups: vec!["system:unauthenticated".to_owned()],
            ..Self::default()
        }
    }

    pub(crate) fn in_group(&self, group: &str) -> bool {
        self.groups.iter().any(|known| known == group)
    }

    /// Whether the user is a node, a part of the control plane, or a service account of `kube-system`.
    pub(crate) fn is_component(&self) -> bool {
        self.username.starts_with("system:kube-")
            || self.username.starts_with("system:serviceaccount:kube-system:")
            || self.in_group("system:nodes")
    }

    /// The name under which the user shares limits. That is one for all service accounts of a namespace,
    /// because a tenant can create more of those.
    pub(crate) fn party(&self) -> &str {
        match self.username.rsplit_once(':') {
            Some((namespace, _)) if namespace.starts_with("system:serviceaccount:") => namespace,
            _ => &self.username,
        }
    }

    pub(crate) fn subject(&self) -> apiserver_core::authorization::Subject<'_> {
        apiserver_core::authorization::Subject {
            name: &self.username,
            groups: &self.groups,
        }
    }
}
