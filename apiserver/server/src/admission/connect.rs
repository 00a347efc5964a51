//! Admission of `exec`, `attach`, `portforward` and `proxy`. The admitted object is built from the query.

use super::objects::prepare;
use super::subject::Subject;
use super::{Operation, hooks, mutate_sent};
use crate::audit::Annotations;
use crate::backend::{backend_path, query_escape};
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

/// What policies and webhooks have changed. `None` stands for the client's own value.
#[derive(Default)]
pub(crate) struct Mutations {
    /// The query of a stream.
    pub query: Option<String>,
    /// The path that the backend of a proxy gets, in its normal and escaped form.
    pub path: Option<String>,
}

/// Runs policies and webhooks. As upstream, the request then follows the options that they leave
/// (`ConnectResource` in `apiserver/pkg/endpoints/handlers/rest.go`).
pub(crate) async fn connect(
    state: &State,
    info: &RequestInfo,
    parts: &http::request::Parts,
    user: &UserInfo,
    warnings: &mut Vec<String>,
) -> Result<Mutations, ApiError> {
    prepare(state).await?;
    if !state.configurations.may_mutate() && !state.configurations.may_validate() {
        return Ok(Mutations::default());
    }
    let registry = state.registry();
    let Some(resource) = registry.lookup(&info.api_group, &info.api_version, &info.resource) else {
        return Ok(Mutations::default());
    };
    let mut writer = Writer::loopback(state.now());
    writer.admitted = false;
    writer.user = user.clone();
    writer.subresource.clone_from(&info.subresource);
    writer.annotations = Annotations::from_parts(parts);
    let subresource = resource.subresource(&info.subresource);
    let kind = subresource.map_or_else(|| resource.gvk(), |subresource| subresource.kind.clone());
    let mut sent = options_of(&kind, parts.uri.query().unwrap_or_default());
    let is_proxy = info.subresource == "proxy";
    if is_proxy {
        let (_, path) = info.split_after_subresource();
        // Policies must see the path that the backend gets, or `/allowed/../other` would pass them.
        let path = if path.is_empty() {
            String::new()
        } else {
            backend_path(path)
        };
        sent["path"] = unescaped(&path);
    }
    // An options object has no metadata, so the name and the namespace come from the request.
    let mut about = sent.clone();
    about["metadata"] = json!({"name": info.name, "namespace": info.namespace});
    let subject = Subject::new(state, resource, &writer, Operation::Connect, &about, None).await?;
    let mut options = sent.clone();
    let mut outcome = mutate_sent(state, &subject, &mut writer, &mut options).await;
    let mut mutations = Mutations::default();
    if !is_proxy {
        mutations.query = (options != sent).then(|| query_of(&options));
    } else if tree::text(&options, &["path"]) != tree::text(&sent, &["path"]) {
        // The options hold the path without escapes, so a `%` in it stands for itself.
        let path = backend_path(&tree::text(&options, &["path"]).replace('%', "%25"));
        // The validating phase must see the normal form too.
        options["path"] = unescaped(&path);
        mutations.path = Some(path);
    }
    if outcome.is_ok() {
        outcome = hooks::validate(state, &subject, &mut writer, Some(&options)).await;
    }
    warnings.append(&mut writer.warnings);
    outcome.map(|()| mutations)
}

fn unescaped(path: &str) -> Value {
    json!(percent_encoding::percent_decode_str(path).decode_utf8_lossy())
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
