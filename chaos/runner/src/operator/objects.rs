//! Removes the objects that the requests of a trial name.

use anyhow::Context as _;
use api_faults::Request;
use chaos_engine::operator::{ObjectId, Trace};
use http::Method;
use serde_json::{Value, json};
use std::collections::BTreeMap;
use trireme_host::requests;

/// An object that a trial has written.
pub struct Written {
    resource: String,
    path: String,
    /// The UID, if the trial has created the object.
    created: Option<String>,
    is_created_by_step: bool,
    namespace: String,
    name: String,
}

/// Returns the objects that the steps of a trial have written so far, or the operator during them.
pub fn written(trace: &Trace) -> Vec<Written> {
    let mut objects = BTreeMap::new();
    for entry in trace.entries.iter().filter(|entry| entry.step > 0) {
        let Some(id) = entry.written() else { continue };
        // An object may be written in several versions.
        let object = objects.entry(id.clone()).or_insert(Written {
            path: path(&entry.request, &id),
            created: None,
            is_created_by_step: false,
            resource: id.resource,
            namespace: id.namespace,
            name: id.name,
        });
        if let Some(created) = entry
            .created
            .as_ref()
            .filter(|_| entry.request.subresource.is_empty())
        {
            object.is_created_by_step = !entry.is_of_operator;
            object.created = Some(created.uid.clone());
        }
    }
    objects.into_values().collect()
}

/// The paths of the objects that [`remove`] has found.
pub struct Found {
    /// The trial's objects. They are being deleted.
    pub own: Vec<String>,
    /// The other objects that the operator has created. They stay, because it may also serve others.
    pub others: Vec<String>,
}

/// Deletes the trial's objects, without waiting for their finalizers.
pub async fn remove(client: &kube::Client, objects: &[Written], namespace: &str) -> anyhow::Result<Found> {
    let mut created = Vec::new();
    for object in objects {
        let Some(uid) = &object.created else { continue };
        let found = send(client, Method::GET, &object.path, &Value::Null).await?;
        let found = found.filter(|found| found["metadata"]["uid"] == **uid);
        created.push((object, uid.as_str(), found.map(|found| found.to_string())));
    }
    let (own, others) = separate(created, namespace);
    for (Written { path, .. }, uid, _) in own.iter().filter(|(.., text)| text.is_some()) {
        let options = json!({"apiVersion": "v1", "kind": "DeleteOptions", "preconditions": {"uid": uid}});
        let left = send(client, Method::DELETE, path, &options).await?;
        if left.is_some_and(|left| left["metadata"]["finalizers"].is_array()) {
            send(
                client,
                Method::PATCH,
                path,
                &json!({"metadata": {"uid": uid, "finalizers": null}}),
            )
            .await?;
        }
    }
    let [own, others] = [own, others].map(|all| {
        let existing = all.into_iter().filter(|(.., text)| text.is_some());
        existing.map(|(object, ..)| object.path.clone()).collect()
    });
    Ok(Found { own, others })
}

/// An object with its UID, and its text if it still exists.
type Created<'a> = (&'a Written, &'a str, Option<String>);

/// Returns the trial's objects, and the others. An object is the trial's if a step has created
/// it, if it is in one of the trial's namespaces, or if it mentions the trial's first namespace
/// or the UID of one of its objects.
fn separate<'a>(mut others: Vec<Created<'a>>, namespace: &str) -> (Vec<Created<'a>>, Vec<Created<'a>>) {
    let mut own: Vec<Created<'a>> = Vec::new();
    loop {
        let belongs = |(object, _, text): &Created<'_>| {
            let mentions = |word: &str| text.as_ref().is_some_and(|text| text.contains(word));
            let is_in = |parent: &Written| parent.resource == "namespaces" && parent.name == object.namespace;
            object.is_created_by_step
                || object.namespace == namespace
                || mentions(namespace)
                || own.iter().any(|(parent, uid, _)| is_in(parent) || mentions(uid))
        };
        match others.iter().position(belongs) {
            Some(index) => own.push(others.remove(index)),
            None => return (own, others),
        }
    }
}

/// Returns `None` if the object doesn't exist, or isn't the one that the request means.
async fn send(
    client: &kube::Client,
    method: Method,
    path: &str,
    body: &Value,
) -> anyhow::Result<Option<Value>> {
    let request = request(method.clone(), path, body)?;
    match requests::with_retries(|| client.request(request.clone())).await {
        Err(error) if requests::is_status(&error, 404) || requests::is_status(&error, 409) => Ok(None),
        sent => sent
            .map(Some)
            .with_context(|| format!("failed to {method} {path}")),
    }
}

pub fn request(method: Method, path: &str, body: &Value) -> anyhow::Result<http::Request<Vec<u8>>> {
    let kind = if method == Method::PATCH {
        "application/merge-patch+json"
    } else {
        "application/json"
    };
    let body = if body.is_null() {
        Vec::new()
    } else {
        serde_json::to_vec(body)?
    };
    Ok(http::Request::builder()
        .method(method)
        .uri(path)
        .header(http::header::CONTENT_TYPE, kind)
        .body(body)?)
}

fn path(request: &Request, ObjectId { namespace, name, .. }: &ObjectId) -> String {
    let mut path = match request.group.as_str() {
        "" => format!("/api/{}", request.version),
        group => format!("/apis/{group}/{}", request.version),
    };
    path.extend(
        Some(namespace)
            .filter(|name| !name.is_empty())
            .map(|name| format!("/namespaces/{name}")),
    );
    // The names of roles may have any character.
    let escaped = name.bytes().map(|byte| match byte {
        b'-' | b'.' | b':' | b'0'..=b'9' | b'a'..=b'z' => char::from(byte).to_string(),
        _ => format!("%{byte:02X}"),
    });
    format!(
        "{path}/{}/{}",
        request.resource,
        escaped.into_iter().collect::<String>()
    )
}

#[cfg(test)]
mod tests {
    use super::{Written, separate};

    #[test]
    fn what_the_operator_creates_for_others_is_not_the_trials() {
        let objects = [
            ("grandchild", "secrets", "prod", false, "owner: uid-child"),
            ("child", "secrets", "prod", false, "owner: uid-fleet"),
            ("fleet", "fleets", "trial-7", true, ""),
            ("labelled", "clusterroles", "", false, "for: trial-7"),
            ("tenant", "namespaces", "", true, ""),
            ("quota", "resourcequotas", "tenant", false, ""),
            ("data", "persistentvolumeclaims", "prod", false, ""),
            ("replica", "pods", "prod", false, "owner: uid-database"),
        ]
        .map(|(name, resource, namespace, is_created_by_step, text)| {
            let object = Written {
                resource: resource.to_owned(),
                path: String::new(),
                created: None,
                is_created_by_step,
                namespace: namespace.to_owned(),
                name: name.to_owned(),
            };
            (object, format!("uid-{name}"), text)
        });
        let created = objects
            .iter()
            .map(|(object, uid, text)| (object, &**uid, Some((*text).to_owned())));
        let (_, others) = separate(created.collect(), "trial-7");
        let names: Vec<_> = others.iter().map(|(object, ..)| &*object.name).collect();
        assert_eq!(names, ["data", "replica"]);
    }
}
