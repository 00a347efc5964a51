//! The paths that the matrix tries: those of every served resource, and those in `paths.txt`.

use super::target::{Session, data_file};
use apiserver_core::{GroupVersionKind, Registry, Resource};
use serde_json::{Value, json};

/// Each resource is tried in all of them, whether it has namespaces or not.
const SCOPES: [&str; 3] = ["", "/namespaces/own", "/namespaces/other"];
/// These are also tried in forms that no client sends.
const MISSPELLED: [&str; 4] = ["namespaces", "nodes", "pods", "secrets"];

pub struct Route {
    pub path: String,
    /// For POST, PUT and APPLY.
    pub body: String,
}

pub async fn all(root: &mut Session) -> Vec<Route> {
    let mut routes = Vec::new();
    for resource in Registry::built_in().iter() {
        routes.extend(for_resource(root, resource).await);
    }
    let more = std::fs::read_to_string(data_file("paths.txt")).expect("paths");
    let more = more.lines().filter(|line| line.starts_with('/'));
    routes.extend(more.map(|path| Route {
        path: path.to_owned(),
        body: "{}".to_owned(),
    }));
    routes.sort_by(|a, b| a.path.cmp(&b.path));
    routes.dedup_by(|a, b| a.path == b.path);
    routes
}

async fn for_resource(root: &mut Session, resource: &Resource) -> Vec<Route> {
    let plural = resource.gvr.resource.as_str();
    let api = if resource.gvr.group.is_empty() {
        "api"
    } else {
        "apis"
    };
    let base = format!("/{api}/{}", resource.api_version());
    let home = SCOPES[usize::from(resource.namespaced)];
    let mut tails = Vec::new();
    for name in ["own", "other"] {
        let stored = if resource.is_stored() {
            stored(root, &format!("{base}{home}/{plural}/{name}")).await
        } else {
            None
        };
        if name == "other" && stored.is_none() {
            continue;
        }
        let mut object = stored.unwrap_or_else(|| smallest(&resource.gvk(), name));
        tails.push((format!("/{plural}/{name}"), object.to_string()));
        for subresource in &resource.subresources {
            let body = if subresource.kind.kind == resource.kind {
                object.to_string()
            } else {
                smallest(&subresource.kind, name).to_string()
            };
            tails.push((format!("/{plural}/{name}/{}", subresource.name), body));
        }
        if name == "own" {
            object["metadata"]["name"] = json!("new");
            tails.push((format!("/{plural}"), object.to_string()));
        }
    }
    let mut routes = Vec::new();
    for (tail, body) in tails {
        let mut paths = SCOPES.map(|scope| format!("{base}{scope}{tail}")).to_vec();
        paths.push(format!("{base}/watch{home}{tail}"));
        if MISSPELLED.contains(&plural) && !tail.contains("other") {
            paths.extend([
                format!("{base}/watch/namespaces/own{tail}"),
                format!("{base}/proxy/namespaces/own{tail}"),
                format!("{base}/namespaces/own/../other{tail}"),
                format!("{base}/namespaces/own%2F..%2Fother{tail}"),
                format!("{base}{home}/{tail}"),
                format!("{base}{home}{tail}/"),
                format!("{base}{home}{tail}/new"),
                format!("/api/v2{home}{tail}"),
            ]);
        }
        routes.extend(paths.into_iter().map(|path| Route {
            path,
            body: body.clone(),
        }));
    }
    routes
}

/// An object of `cluster.script`, as a body that is valid in any namespace.
async fn stored(root: &mut Session, path: &str) -> Option<Value> {
    let reply = root.send("GET", path, "").await;
    let mut object: Value =
        (reply.code == 200).then(|| serde_json::from_str(&reply.body).expect("an object"))?;
    for field in [
        "namespace",
        "uid",
        "resourceVersion",
        "managedFields",
        "creationTimestamp",
    ] {
        object["metadata"]
            .as_object_mut()
            .expect("metadata")
            .remove(field);
    }
    Some(object)
}

fn smallest(kind: &GroupVersionKind, name: &str) -> Value {
    json!({"apiVersion": kind.api_version(), "kind": kind.kind, "metadata": {"name": name}})
}
