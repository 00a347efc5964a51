//! Admission of `exec`, `attach`, `portforward` and `proxy`. The admitted object is built from the query.

use super::objects::prepare;
use super::subject::Subject;
use super::{Operation, hooks, mutate_sent};
use crate::audit::Annotations;
use crate::backend::query_escape;
use crate::state::State;
use crate::user::UserInfo;
use crate::writer::Writer;
use apiserver_core::request_info::{query_pairs, truthy};
use apiserver_core::{ApiError, GroupVersionKind, RequestInfo, tree};
use jsontree::{Value, json};
use std::collections::BTreeMap;

/// The fields of the options that are parameters of the query.
const PARAMETERS: [&str; 7] = [
    "stdin",
    "stdout",
    "stderr",
    "tty",
    "container",
    "command",
    "ports",
];

/// Runs policies and webhooks. Returns a new query if they have changed the options.
pub(crate) async fn connect(
    state: &State,
    info: &RequestInfo,
    parts: &http::request::Parts,
    user: &UserInfo,
    warnings: &mut Vec<String>,
) -> Result<Option<String>, ApiError> {
    prepare(state).await?;
    if !state.configurations.may_mutate() && !state.configurations.may_validate() {
        return Ok(None);
    }
    let registry = state.registry();
    let Some(resource) = registry.lookup(&info.api_group, &info.api_version, &info.resource) else {
        return Ok(None);
    };
    let mut writer = Writer::loopback(state.now());
    writer.admitted = false;
    writer.user = user.clone();
    writer.subresource.clone_from(&info.subresource);
    writer.annotations = Annotations::from_parts(parts);
    let subresource = resource.subresource(&info.subresource);
    let kind = subresource.map_or_else(|| resource.gvk(), |subresource| subresource.kind.clone());
    let mut sent = options_of(&kind, parts.uri.query().unwrap_or_default());
    if info.subresource == "proxy" {
        let (_, path) = info.split_after_subresource();
        // Policies must see the path that the backend gets, or `/allowed/../other` would pass them.
        let path = if path.is_empty() {
            String::new()
        } else {
            crate::backend::backend_path(path)
        };
        sent["path"] = json!(percent_encoding::percent_decode_str(&path).decode_utf8_lossy());
    }
    // An options object has no metadata, so the name and the namespace come from the request.
    let mut about = sent.clone();
    about["metadata"] = json!({"name": info.name, "namespace": info.namespace});
    let subject = Subject::new(state, resource, &writer, Operation::Connect, &about, None).await?;
    let mut options = sent.clone();
    let mut outcome = mutate_sent(state, &subject, &mut writer, &mut options).await;
    if outcome.is_ok() && tree::text(&options, &["path"]) != tree::text(&sent, &["path"]) {
        // The backend would get the path that the webhook meant to replace.
        let why = "an admission webhook or policy has changed the proxied path, which isn't supported";
        outcome = Err(ApiError::forbidden(&resource.group_resource(), &info.name, why));
    }
    if outcome.is_ok() {
        outcome = hooks::validate(state, &subject, &mut writer, Some(&options)).await;
    }
    warnings.append(&mut writer.warnings);
    outcome.map(|()| (options != sent).then(|| query_of(&options)))
}

/// Builds `PodExecOptions` or a similar object from the query.
fn options_of(kind: &GroupVersionKind, query: &str) -> Value {
    let mut options = json!({"kind": kind.kind, "apiVersion": kind.api_version()});
    let mut lists: BTreeMap<&str, Vec<Value>> = BTreeMap::new();
    for (key, value) in query_pairs(query) {
        match &*key {
            "stdin" | "stdout" | "stderr" | "tty" if truthy(&value) => options[&*key] = json!(true),
            "container" if !value.is_empty() => options["container"] = json!(value),
            "command" => lists.entry("command").or_default().push(json!(value)),
            "ports" => {
                let ports = value.split(',').filter_map(|port| port.parse::<i64>().ok());
                lists.entry("ports").or_default().extend(ports.map(Value::from));
            }
            _ => {}
        }
    }
    for (field, values) in lists {
        options[field] = json!(values);
    }
    options
}

fn query_of(options: &Value) -> String {
    let mut pairs = Vec::new();
    for field in PARAMETERS {
        let values = match &options[field] {
            Value::Null => continue,
            Value::Array(items) => items.as_slice(),
            one => std::slice::from_ref(one),
        };
        for value in values {
            let text = value.as_str().map_or_else(|| value.to_string(), str::to_owned);
            pairs.push(format!("{field}={}", query_escape(&text)));
        }
    }
    pairs.join("&")
}

#[cfg(test)]
mod tests {
    use super::{GroupVersionKind, options_of, query_of};
    use jsontree::json;

    #[test]
    fn changed_options_become_a_query_again() {
        let kind = GroupVersionKind::new("", "v1", "PodExecOptions");
        let mut options = options_of(&kind, "command=ls&stdin=false&stdout=1");
        assert_eq!(
            options,
            json!({"kind": "PodExecOptions", "apiVersion": "v1", "command": ["ls"], "stdout": true})
        );
        options["command"] = json!(["sh", "-c", "a&tty=1 +"]);
        assert_eq!(options_of(&kind, &query_of(&options)), options);
    }
}
