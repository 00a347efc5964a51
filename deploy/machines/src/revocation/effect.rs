//! Says whom the revocation of a user concerns. The cluster has no list of users or of their certificates, so
//! bindings and signing requests are the only evidence that a name is right.

use k8s_openapi::api::certificates::v1::CertificateSigningRequest;
use k8s_openapi::api::rbac::v1::{ClusterRoleBinding, RoleBinding, Subject};
use kube::api::ListParams;
use kube::{Api, ResourceExt as _};
use trireme_config::api::bounded;

/// How many objects are named.
const SHOWN: usize = 10;

/// An object that names a user, a group or a service account.
pub(super) struct Mention {
    object: String,
    subject: Subject,
}

/// Returns how to end the access of a user who signs in with tokens.
pub(super) fn remedy_for_tokens(user: &str) -> Option<String> {
    if let Some(id) = user.strip_prefix("system:bootstrap:") {
        return Some(format!("`trireme token delete {id}` ends its access"));
    }
    let (namespace, name) = user.strip_prefix("system:serviceaccount:")?.split_once(':')?;
    Some(format!(
        "`kubectl delete serviceaccount {name} --namespace {namespace}` ends them all. Then create it again, and replace its pods"
    ))
}

pub(super) async fn mentions(client: kube::Client) -> anyhow::Result<Vec<Mention>> {
    let all = ListParams::default();
    let mut mentions = Vec::new();
    let mut add = |object: String, subjects: Option<Vec<Subject>>| {
        mentions.extend(subjects.into_iter().flatten().map(|subject| Mention {
            object: object.clone(),
            subject,
        }));
    };
    for binding in bounded(Api::<ClusterRoleBinding>::all(client.clone()).list(&all)).await? {
        add(
            format!("ClusterRoleBinding {}", binding.name_any()),
            binding.subjects,
        );
    }
    for binding in bounded(Api::<RoleBinding>::all(client.clone()).list(&all)).await? {
        let namespace = binding.namespace().unwrap_or_default();
        add(
            format!("RoleBinding {namespace}/{}", binding.name_any()),
            binding.subjects,
        );
    }
    for request in bounded(Api::<CertificateSigningRequest>::all(client).list(&all)).await? {
        let object = format!("CertificateSigningRequest {}", request.name_any());
        let issued = request
            .status
            .and_then(|status| status.certificate)
            .unwrap_or_default();
        if let Ok(certificate) = super::own::parse(&String::from_utf8_lossy(&issued.0)) {
            let user = Subject {
                kind: "User".to_owned(),
                name: certificate.user,
                ..Subject::default()
            };
            add(object, Some(vec![user]));
        }
    }
    Ok(mentions)
}

/// Names the objects that mention `user`, or warns that none does.
pub(super) fn describe(user: &str, mentions: &[Mention]) -> String {
    let similar = mentions
        .iter()
        .filter(|one| one.subject.name.eq_ignore_ascii_case(user.trim()));
    let (own, similar): (Vec<_>, Vec<_>) =
        similar.partition(|one| one.subject.kind == "User" && one.subject.name == user);
    if !own.is_empty() {
        // The name of a binding may have control characters.
        let objects: Vec<_> = own
            .iter()
            .take(SHOWN)
            .map(|one| one.object.escape_debug().to_string())
            .collect();
        let more = if own.len() > SHOWN { " and more" } else { "" };
        return format!(
            "{user} is named in {}{more}. Bindings stay, so a token or a new certificate has the same rights",
            objects.join(", ")
        );
    }
    let closest = similar
        .iter()
        .map(|one| &one.subject)
        .min_by_key(|subject| subject.kind != "User");
    let advice = match closest.map(|subject| (subject.kind.as_str(), &subject.name)) {
        Some(("User", name)) => format!("Did you mean {name}?"),
        Some(("Group", name)) => format!("{name} is a group: revoke its users, or delete its bindings"),
        Some((_, name)) => format!("{name} is a service account: delete it to end its tokens"),
        None => "Check the name, unless the user has rights only through groups".to_owned(),
    };
    format!(
        "warning: no binding or signing request names the user {user}, so this may have ended nobody's access. {advice}"
    )
}

#[cfg(test)]
mod tests {
    use super::{Mention, Subject, describe};

    #[test]
    fn a_name_that_is_no_known_user_gets_a_warning_with_what_it_may_mean() {
        let mentions =
            [("User", "ann"), ("Group", "staff"), ("ServiceAccount", "ci")].map(|(kind, name)| Mention {
                object: format!("RoleBinding a/{name}"),
                subject: Subject {
                    kind: kind.to_owned(),
                    name: name.to_owned(),
                    ..Subject::default()
                },
            });
        for (user, words) in [
            ("ann", "in RoleBinding a/ann."),
            ("Ann", "Did you mean ann?"),
            ("staff", "is a group"),
            ("ci", "is a service account"),
            ("bob", "Check the name"),
        ] {
            let said = describe(user, &mentions);
            assert!(said.contains(words), "{said}");
            assert_eq!(said.starts_with("warning"), user != "ann");
        }
    }
}
