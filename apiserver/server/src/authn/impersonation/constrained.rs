//! Constrained impersonation needs two permissions: `impersonate:MODE` for the identity, and
//! `impersonate-on:MODE:VERB` for the request.

use super::{GROUP, Impersonation, access_requests, service_account};
use crate::authz::AccessRequest;
use crate::user::UserInfo;
use apiserver_core::names;

const NODE_NAME: &str = "authentication.kubernetes.io/node-name";

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Mode {
    /// The requester impersonates the node on which its own pod runs.
    AssociatedNode,
    ArbitraryNode,
    ServiceAccount,
    UserInfo,
}

impl Mode {
    fn name(self) -> &'static str {
        match self {
            Self::AssociatedNode => "associated-node",
            Self::ArbitraryNode => "arbitrary-node",
            Self::ServiceAccount => "serviceaccount",
            Self::UserInfo => "user-info",
        }
    }

    fn verb(self) -> String {
        format!("impersonate:{}", self.name())
    }

    /// Returns the permissions that are needed to make `request` as `requested`.
    pub(super) fn access_requests(self, requested: &UserInfo, request: &AccessRequest) -> Vec<AccessRequest> {
        let verb = self.verb();
        let mut needed = vec![AccessRequest {
            verb: format!("impersonate-on:{}:{}", self.name(), request.verb),
            ..request.clone()
        }];
        match node(&requested.username) {
            Some(name) => {
                let name = if self == Self::AssociatedNode { "*" } else { name };
                needed.push(AccessRequest::resource(&verb, GROUP, "nodes", "", "", name));
            }
            None => needed.extend(access_requests(requested, &verb, GROUP)),
        }
        needed
    }

    pub(super) fn grant(self, mut user: UserInfo) -> Impersonation {
        if matches!(self, Self::AssociatedNode | Self::ArbitraryNode) {
            user.groups.push("system:nodes".to_owned());
        }
        Impersonation {
            user,
            constraint: Some(self.verb()),
        }
    }
}

/// Returns the modes under which `requester` could impersonate this user.
pub(super) fn modes(requester: &UserInfo, requested: &UserInfo) -> &'static [Mode] {
    let is_name_only = requested.uid.is_empty() && requested.groups.is_empty() && requested.extra.is_empty();
    let runs_on = |node: &str| {
        service_account(&requester.username).is_some()
            && requester
                .extra
                .get(NODE_NAME)
                .is_some_and(|names| *names == [node])
    };
    match (node(&requested.username), service_account(&requested.username)) {
        (Some(node), _) if is_name_only && runs_on(node) => &[Mode::AssociatedNode, Mode::ArbitraryNode],
        (Some(_), _) if is_name_only => &[Mode::ArbitraryNode],
        (_, Some(_)) if is_name_only => &[Mode::ServiceAccount],
        (None, None) if is_ordinary(requested) => &[Mode::UserInfo],
        _ => &[],
    }
}

pub(super) fn node(username: &str) -> Option<&str> {
    username
        .strip_prefix("system:node:")
        .filter(|name| names::dns1123_subdomain(name, false).is_empty())
}

fn is_ordinary(user: &UserInfo) -> bool {
    let has_valid_extras = user
        .extra
        .iter()
        .all(|(key, values)| is_domain_path(key) && !values.iter().any(String::is_empty));
    has_valid_extras && !user.in_group("") && !user.in_group("system:masters")
}

fn is_domain_path(key: &str) -> bool {
    let is_allowed = |c: char| c.is_ascii_alphanumeric() || "/-._~%!$&'()*+,;=:".contains(c);
    key.split_once('/').is_some_and(|(domain, path)| {
        names::dns1123_subdomain(domain, false).is_empty() && !path.is_empty() && path.chars().all(is_allowed)
    })
}

#[cfg(test)]
mod tests {
    use super::{Mode, NODE_NAME, UserInfo, modes};

    #[test]
    fn each_identity_has_its_own_modes() {
        let user = |name: &str, group: Option<&str>| UserInfo {
            username: name.to_owned(),
            groups: group.map(str::to_owned).into_iter().collect(),
            ..UserInfo::default()
        };
        let mut pod = user("system:serviceaccount:a:agent", None);
        pod.extra.insert(NODE_NAME.to_owned(), vec!["n1".to_owned()]);
        let of = |name, group| modes(&pod, &user(name, group));
        assert_eq!(
            of("system:node:n1", None),
            [Mode::AssociatedNode, Mode::ArbitraryNode]
        );
        assert_eq!(of("system:node:n2", None), [Mode::ArbitraryNode]);
        assert_eq!(of("system:node:n1", Some("ops")), []);
        assert_eq!(of("system:serviceaccount:a:b", None), [Mode::ServiceAccount]);
        assert_eq!(of("system:serviceaccount:a:b", Some("ops")), []);
        assert_eq!(of("bob", Some("ops")), [Mode::UserInfo]);
        assert_eq!(of("bob", Some("system:masters")), []);
    }
}
