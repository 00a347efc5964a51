//! The message of a 403 response. Follows `endpoints/handlers/responsewriters/errors.go`.

use super::Attributes;

/// Formats the text that follows `pods "x" is forbidden: `, or the whole message for a non-resource URL.
pub fn forbidden_reason(attributes: &Attributes<'_>, reason: &str) -> String {
    let user = attributes.user.name;
    let verb = attributes.verb;
    let text = if attributes.resource_request {
        let resource = attributes.full_resource();
        let group = attributes.api_group;
        let scope = match attributes.namespace {
            "" => "at the cluster scope".to_owned(),
            namespace => format!("in the namespace \"{namespace}\""),
        };
        format!("User \"{user}\" cannot {verb} resource \"{resource}\" in API group \"{group}\" {scope}")
    } else {
        format!("User \"{user}\" cannot {verb} path \"{}\"", attributes.path)
    };
    if reason.is_empty() {
        text
    } else {
        format!("{text}: {reason}")
    }
}
