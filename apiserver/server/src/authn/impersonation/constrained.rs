//! Constrained impersonation needs two rights: `impersonate:MODE` for the identity, and `impersonate-on:MODE:VERB` for
//! the request.

use super::{GROUP, Impersonation, questions, refusal, service_account};
use crate::authz::Question;
use crate::state::State;
use crate::user::UserInfo;
use apiserver_core::{ApiError, names};

const NODE_NAME: &str = "authentication.kubernetes.io/node-name";

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Mode {
    /// The node on which the requester's pod runs.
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
}

/// Returns `None` if no mode allows the request.
pub(super) async fn grant(
    state: &State,
    requester: &UserInfo,
    mut wanted: UserInfo,
    request: &Question,
) -> Result<Option<Impersonation>, ApiError> {
    for &mode in modes(requester, &wanted) {
        let verb = format!("impersonate:{}", mode.name());
        let mut needed = vec![Question {
            verb: format!("impersonate-on:{}:{}", mode.name(), request.verb),
            ..request.clone()
        }];
        match node(&wanted.username) {
            Some(name) => {
                let name = if mode == Mode::AssociatedNode { "*" } else { name };
                needed.push(Question::resource(&verb, GROUP, "nodes", "", "", name));
            }
            None => needed.extend(questions(&wanted, &verb, GROUP)),
        }
        if refusal(state, requester, &needed).await?.is_none() {
            if matches!(mode, Mode::AssociatedNode | Mode::ArbitraryNode) {
                wanted.groups.push("system:nodes".to_owned());
            }
            return Ok(Some(Impersonation {
                user: wanted,
                constraint: Some(verb),
            }));
        }
    }
    Ok(None)
}

/// The modes that can grant an identity.
fn modes(requester: &UserInfo, wanted: &UserInfo) -> &'static [Mode] {
    let is_name_only = wanted.uid.is_empty() && wanted.groups.is_empty() && wanted.extra.is_empty();
    let runs_on = |node: &str| {
        service_account(&requester.username).is_some()
            && requester
                .extra
                .get(NODE_NAME)
                .is_some_and(|names| *names == [node])
    };
    match (node(&wanted.username), service_account(&wanted.username)) {
        (Some(node), _) if is_name_only && runs_on(node) => &[Mode::AssociatedNode, Mode::ArbitraryNode],
        (Some(_), _) if is_name_only => &[Mode::ArbitraryNode],
        (_, Some(_)) if is_name_only => &[Mode::ServiceAccount],
        (None, None) if is_ordinary(wanted) => &[Mode::UserInfo],
        _ => &[],
    }
}

fn node(username: &str) -> Option<&str> {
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
            groups: Vec::from_iter(group.map(str::to_owned)),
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
