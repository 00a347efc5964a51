//! Remembers the forbidden requests of service accounts.

use crate::authz::AccessRequest;
use crate::state::State;
use crate::user::{UserInfo, service_account_groups};
use apiserver_core::{ApiError, RequestInfo};
use diagnosis_core::kind::SERVICE_ACCOUNT;
use diagnosis_core::{Attempt, Failures, Reference};

const PREFIX: &str = "system:serviceaccount:";

pub(crate) fn note_denial(state: &State, user: &UserInfo, info: &RequestInfo, error: &ApiError) {
    let Some((namespace, name)) = user
        .username
        .strip_prefix(PREFIX)
        .and_then(|rest| rest.split_once(':'))
    else {
        return;
    };
    if error.code != 403 || !info.is_resource_request || user.username.len() > 400 {
        return;
    }
    // The object's name isn't reported, because it would reveal that the object exists.
    let mut what = format!("{} {}", info.verb, info.resource);
    for (separator, part) in [
        (".", &info.api_group),
        ("/", &info.subresource),
        (" in the namespace ", &info.namespace),
    ] {
        if !part.is_empty() {
            what.extend([separator, part]);
        }
    }
    if info.namespace.is_empty() {
        what += " at the cluster scope";
    }
    let request = [
        &info.verb,
        &info.api_group,
        &info.resource,
        &info.subresource,
        &info.namespace,
        &info.name,
    ]
    .map(String::as_str)
    .join("/");
    state.attempts.failed(
        Attempt::Request,
        SERVICE_ACCOUNT.named(namespace, name),
        &what,
        &request,
    );
}

/// Returns the denials of an account that would happen again.
pub(super) fn lasting(state: &State, account: &Reference) -> Vec<Failures> {
    let mut denials = state.attempts.failures(Attempt::Request, account);
    denials.retain_mut(|series| {
        let request = std::mem::take(&mut series.error);
        let [verb, group, resource, subresource, namespace, name] =
            request.splitn(6, '/').collect::<Vec<_>>()[..]
        else {
            return false;
        };
        let mut user = UserInfo {
            username: format!("{PREFIX}{}:{}", account.namespace, account.name),
            groups: service_account_groups(&account.namespace),
            ..UserInfo::default()
        };
        user.groups.push("system:authenticated".to_owned());
        let access = AccessRequest::resource(verb, group, resource, subresource, namespace, name);
        !state
            .authorizers
            .decide(&state.authorizer, &access.attributes(&user), &[])
            .is_ok_and(|decision| decision.allowed)
    });
    denials
}
