//! Turns the routes of an OpenAPI v3 document into requests with one boundary value each.

use super::schema::{Components, Field, Schema};
use super::values::Scalar;
use http::Method;
use serde::Deserialize;
use serde_json::{Value, json};
use std::collections::BTreeMap;

#[derive(Deserialize)]
pub struct Document {
    paths: BTreeMap<String, Route>,
    #[serde(default)]
    components: Components,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct Route {
    parameters: Vec<Parameter>,
    get: Option<Operation>,
    post: Option<Operation>,
    put: Option<Operation>,
    delete: Option<Operation>,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct Operation {
    parameters: Vec<Parameter>,
    request_body: Body,
}

#[derive(Default, Deserialize)]
struct Body {
    content: BTreeMap<String, Parameter>,
}

#[derive(Deserialize)]
struct Parameter {
    #[serde(default)]
    name: String,
    schema: Schema,
}

/// A request with placeholders: `{namespace}` and `{name}` in its path; `$NAME`, `$NUMBER`, `$NAMESPACE` and
/// `$OS` in its body.
#[derive(Clone)]
pub struct Request {
    pub method: Method,
    pub path: String,
    pub body: String,
}

/// Which namespace of a round a case goes to, so that it doesn't keep the others from having an effect.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Place {
    /// Its pods run on the node.
    Running,
    /// Its pods fit no node.
    Pending,
    /// It may ask for billions of pods, under a small quota.
    Crowded,
    /// It restricts its namespace.
    Restricted,
}

/// One boundary value in one field or parameter.
pub struct Case {
    pub field: String,
    pub place: Place,
    /// Creates the valid object that `request` changes.
    pub preparation: Option<Request>,
    pub request: Request,
}

impl Document {
    /// The request that creates a valid object in a collection, if this document has that collection.
    pub fn creation(&self, collection: &str) -> Option<Request> {
        let schema = body(self.paths.get(collection)?.post.as_ref())?;
        Some(request(
            Method::POST,
            collection,
            self.components.example(schema, ""),
        ))
    }

    /// The paths at which objects are created and listed.
    pub fn collections(&self) -> impl Iterator<Item = &str> {
        let stored = self
            .paths
            .iter()
            .filter(|(_, route)| route.get.is_some() && body(route.post.as_ref()).is_some());
        stored.map(|(path, _)| &**path)
    }

    pub fn body_cases(&self) -> Vec<Case> {
        let mut cases = Vec::new();
        for (path, route) in &self.paths {
            let scale = route.put.as_ref().filter(|_| path.ends_with("/scale"));
            let Some(schema) = body(route.post.as_ref().or(scale)) else {
                continue;
            };
            for field in self.components.fields(schema) {
                let values = field.scalar.boundaries();
                cases.extend(
                    values
                        .iter()
                        .map(|value| self.body_case(path, schema, &field, value)),
                );
            }
        }
        cases
    }

    fn body_case(&self, path: &str, schema: &Schema, field: &Field, value: &Value) -> Case {
        let mut object = Value::Null;
        self.components.put(schema, &mut object, &field.path, value);
        let (kind, _) = self.components.resolve(schema);
        let dotted = field.path.join(".");
        // A creation ignores these parts of an object.
        let subresource = [
            ("status.", "/status"),
            ("metadata.", ""),
            ("spec.ephemeralContainers.", "/ephemeralcontainers"),
        ]
        .into_iter()
        .find(|(part, _)| dotted.starts_with(part))
        .map(|(_, subresource)| format!("{path}/{{name}}{subresource}"))
        .filter(|path| self.paths.contains_key(path));
        let request = match subresource {
            Some(path) if dotted.starts_with("spec.") => request(Method::PATCH, &path, object),
            Some(path) => {
                let part = &field.path[0];
                request(Method::PATCH, &path, json!({part: object[part]}))
            }
            None if kind == "Scale" => request(Method::PUT, path, object),
            None => request(Method::POST, path, object),
        };
        Case {
            field: format!("{path} {dotted}"),
            place: place(kind, &dotted),
            preparation: request
                .path
                .split_once("/{name}")
                .and_then(|(collection, _)| self.creation(collection)),
            request,
        }
    }

    pub fn query_cases(&self) -> Vec<Case> {
        let mut cases = Vec::new();
        for (path, route) in self.paths.iter().filter(|(path, _)| !path.contains("/proxy")) {
            let is_list = !path.contains("{name}") && !path.contains("/watch/");
            for (method, operation, fixed) in [
                (Method::GET, route.get.as_ref(), ""),
                (Method::GET, route.get.as_ref().filter(|_| is_list), "watch=true&"),
                (
                    Method::DELETE,
                    route.delete.as_ref(),
                    "dryRun=All&labelSelector=app%3Dfixture&",
                ),
            ] {
                let Some(operation) = operation else { continue };
                let declared = route.parameters.iter().chain(&operation.parameters);
                let mut parameters: BTreeMap<&str, Scalar> = declared
                    .filter(|parameter| {
                        parameter.schema.r#type == "integer" || parameter.name == "resourceVersion"
                    })
                    .map(|parameter| (&*parameter.name, Scalar::Int64))
                    .collect();
                // Clients also send parameters that the document doesn't list.
                parameters.insert("timeout", Scalar::Duration);
                if path.ends_with("/log") {
                    parameters.insert("sinceTime", Scalar::Time);
                    parameters.extend(
                        ["sinceSeconds", "tailLines", "limitBytes"].map(|name| (name, Scalar::Int64)),
                    );
                }
                for (name, scalar) in parameters {
                    let query = format!("{}?{fixed}{name}", path.replace("{name}", "fixture"));
                    cases.extend(scalar.boundaries().iter().map(|value| Case {
                        field: format!("{method} {query}"),
                        place: Place::Running,
                        preparation: None,
                        request: Request {
                            method: method.clone(),
                            path: format!("{query}={}", value.to_string().trim_matches('"')),
                            body: String::new(),
                        },
                    }));
                }
            }
        }
        cases
    }
}

fn body(operation: Option<&Operation>) -> Option<&Schema> {
    Some(&operation?.request_body.content.values().next()?.schema)
}

fn request(method: Method, path: &str, mut object: Value) -> Request {
    if method != Method::PATCH && object["metadata"]["name"].is_null() {
        object["metadata"]["name"] = json!("$NAME");
    }
    Request {
        method,
        path: path.to_owned(),
        body: object.to_string(),
    }
}

fn place(kind: &str, field: &str) -> Place {
    let counts_pods = [
        "spec.replicas",
        "spec.minReplicas",
        "spec.parallelism",
        "spec.completions",
    ];
    if matches!(kind, "LimitRange" | "ResourceQuota") {
        Place::Restricted
    } else if counts_pods.iter().any(|count| field.ends_with(count)) {
        Place::Crowded
    } else if kind == "Pod" && !field.contains("Statuses") && !field.contains("ephemeralContainers") {
        Place::Running
    } else if matches!(kind, "Pod" | "HorizontalPodAutoscaler")
        || field.contains("emplate")
        || !field.starts_with("spec.")
    {
        // The node sees the fields of a template in the cases of pods.
        Place::Pending
    } else {
        Place::Running
    }
}
