//! The routing table. A resource request reaches a handler only if it matches a row of the table.
//!
//! Authorization trusts the namespace and the verb derived from the path. A path with the wrong scope, or a
//! method that doesn't match its verb, must therefore reach no handler. Follows
//! `apiserver/pkg/endpoints/installer.go` (1.36), but HEAD is allowed for objects and lists.

use apiserver_objects_core::{ApiError, RequestInfo, Resource, names};

/// Selects the handler for a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Route {
    /// A standard verb on the resource or subresource.
    Verb(Verb),
    Connect(Connect),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Verb {
    Get,
    List,
    Watch,
    Create,
    Update,
    Patch,
    Delete,
    DeleteCollection,
}

/// A request that is forwarded to a node, a pod or a Service.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Connect {
    Log,
    /// A streaming request: `exec`, `attach` or `portforward`.
    Stream,
    Proxy,
}

/// The shape of a request path.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Form {
    /// The collection of a namespaced resource across all namespaces.
    AllNamespaces,
    Collection,
    Object,
    /// A collection or object under the deprecated `/watch/` prefix.
    Watch,
    Subresource,
    Connect(Connect),
}

/// Each route has a path shape, HTTP methods, and the verb that the resource or subresource must
/// list in discovery.
const ROUTES: &[(Form, &[&str], Verb)] = &[
    (Form::AllNamespaces, &["GET", "HEAD"], Verb::List),
    (Form::AllNamespaces, &["GET"], Verb::Watch),
    (Form::Collection, &["GET", "HEAD"], Verb::List),
    (Form::Collection, &["GET"], Verb::Watch),
    (Form::Collection, &["POST"], Verb::Create),
    (Form::Collection, &["DELETE"], Verb::DeleteCollection),
    (Form::Object, &["GET", "HEAD"], Verb::Get),
    (Form::Object, &["PUT"], Verb::Update),
    (Form::Object, &["PATCH"], Verb::Patch),
    (Form::Object, &["DELETE"], Verb::Delete),
    (Form::Watch, &["GET"], Verb::Watch),
    (Form::Subresource, &["GET", "HEAD"], Verb::Get),
    (Form::Subresource, &["POST"], Verb::Create),
    (Form::Subresource, &["PUT"], Verb::Update),
    (Form::Subresource, &["PATCH"], Verb::Patch),
    (Form::Connect(Connect::Log), &["GET"], Verb::Get),
    (Form::Connect(Connect::Stream), &["GET"], Verb::Get),
    (Form::Connect(Connect::Stream), &["POST"], Verb::Create),
    (
        Form::Connect(Connect::Proxy),
        &["GET", "HEAD", "OPTIONS"],
        Verb::Get,
    ),
    (Form::Connect(Connect::Proxy), &["POST"], Verb::Create),
    (Form::Connect(Connect::Proxy), &["PUT"], Verb::Update),
    (Form::Connect(Connect::Proxy), &["PATCH"], Verb::Patch),
    (Form::Connect(Connect::Proxy), &["DELETE"], Verb::Delete),
];

/// Finds the route of a request. `resource` is the registry's entry for its group, version and resource.
///
/// # Errors
/// 404 if no route has such a path, 405 if none has the method, and 400 for a name that can't be
/// part of a key.
pub fn route(method: &str, info: &RequestInfo, resource: &Resource) -> Result<Route, ApiError> {
    let (form, served) = form(info, resource).ok_or_else(ApiError::path_not_found)?;
    let mut rows = ROUTES
        .iter()
        .filter(|(known, _, verb)| *known == form && served.iter().any(|served| served == verb.name()))
        .peekable();
    rows.peek().ok_or_else(ApiError::path_not_found)?;
    // OPTIONS maps to no verb, so only an RBAC rule for all verbs authorizes it.
    let is_authorized = |verb: Verb| info.verb == verb.name() || method == "OPTIONS";
    let Some(&(_, _, verb)) =
        rows.find(|(_, methods, verb)| methods.contains(&method) && is_authorized(*verb))
    else {
        return Err(match (resource.custom, form) {
            (true, Form::AllNamespaces) => ApiError::path_not_found(),
            (true, _) => resource.unsupported(&info.verb),
            (false, _) => ApiError::path_method_not_allowed(),
        });
    };
    check_names(info)?;
    Ok(match form {
        Form::AllNamespaces | Form::Collection | Form::Object | Form::Watch | Form::Subresource => {
            Route::Verb(verb)
        }
        Form::Connect(connect) => Route::Connect(connect),
    })
}

/// Returns the shape of the path, and the verbs that are served there.
fn form<'r>(info: &RequestInfo, resource: &'r Resource) -> Option<(Form, &'r [String])> {
    let is_core = resource.gvr.group.is_empty();
    if is_core != (info.api_prefix == "api")
        || info.path.starts_with("//")
        || info.verb == "proxy"
        || (info.below_namespace && !resource.namespaced)
    {
        return None;
    }
    let lacks_namespace = resource.namespaced && info.namespace.is_empty();
    let form = match info.parts.as_slice() {
        [_, name, ..] if lacks_namespace || name.is_empty() => return None,
        [_] | [_, _] if info.deprecated_watch => Form::Watch,
        [_] if lacks_namespace => Form::AllNamespaces,
        [_] => Form::Collection,
        [_, _] => Form::Object,
        [_, _, subresource, rest @ ..] if !info.deprecated_watch => {
            let form = match (is_core, subresource.as_str(), rest) {
                (true, "proxy", _) => Form::Connect(Connect::Proxy),
                (true, "log", []) => Form::Connect(Connect::Log),
                (true, "exec" | "attach" | "portforward", []) => Form::Connect(Connect::Stream),
                (_, _, []) => Form::Subresource,
                _ => return None,
            };
            return Some((form, &resource.subresource(subresource)?.verbs));
        }
        _ => return None,
    };
    Some((form, &resource.verbs))
}

fn check_names(info: &RequestInfo) -> Result<(), ApiError> {
    for (what, text) in [("name", &info.name), ("namespace", &info.namespace)] {
        if !text.is_empty()
            && let Some(why) = names::path_segment(text, false).first()
        {
            return Err(ApiError::bad_request(format!(
                "{what} parameter invalid: {text:?}: {why}"
            )));
        }
    }
    Ok(())
}

impl Verb {
    fn name(self) -> &'static str {
        match self {
            Self::Get => "get",
            Self::List => "list",
            Self::Watch => "watch",
            Self::Create => "create",
            Self::Update => "update",
            Self::Patch => "patch",
            Self::Delete => "delete",
            Self::DeleteCollection => "deletecollection",
        }
    }
}

#[cfg(test)]
mod tests;
