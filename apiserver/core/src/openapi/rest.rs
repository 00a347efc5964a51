//! Describes the REST operations of resources in a form from which both OpenAPI v2 and v3 are generated.
//!
//! Follows `apiserver/pkg/endpoints/installer.go` (1.36); the deprecated `/watch/` paths are left out.

use apiserver_objects_core::GroupVersionKind;
use apiserver_objects_core::resource::Resource;
use jsontree::{Map, Value, json};

use super::definitions::{DELETE_OPTIONS, PATCH, STATUS, definition_name};
use super::parameters::{DELETE, FORCE, LIST, PRETTY, Parameter, WRITE};
use crate::patch::PatchType;

/// A URL path with its operations.
struct Path {
    path: String,
    namespaced: bool,
    named: bool,
    operations: Vec<Operation>,
}

impl Path {
    /// Returns the name and description of each placeholder in the path.
    fn placeholders(&self) -> impl Iterator<Item = (&str, &str)> {
        let name = self.named.then_some(("name", "the name of the object"));
        let namespace = self
            .namespaced
            .then_some(("namespace", "the namespace of the object"));
        name.into_iter().chain(namespace)
    }
}

/// Returns the `paths` of a document. The three functions render the parts that differ between v2 and v3.
pub(super) fn path_items(
    resources: &[&Resource],
    placeholder: fn(&str, &str) -> Value,
    query: fn(&Parameter) -> Value,
    operation: fn(&Operation) -> Value,
) -> Map {
    let mut items = Map::new();
    for path in resources.iter().flat_map(|resource| paths(resource)) {
        let shared = path.placeholders().map(|(name, what)| placeholder(name, what));
        let mut item = json!({"parameters": shared.chain([query(&PRETTY)]).collect::<Value>()});
        for one in &path.operations {
            item[one.method] = operation(one);
        }
        items.insert(path.path, item);
    }
    items
}

/// One HTTP method on a path.
pub(super) struct Operation {
    /// The HTTP method in lower case.
    pub method: &'static str,
    /// The value of `x-kubernetes-action`.
    pub action: &'static str,
    pub id: String,
    pub description: String,
    pub tag: String,
    pub kind: GroupVersionKind,
    pub parameters: Vec<&'static Parameter>,
    /// The name of the request body's schema definition.
    pub body: Option<String>,
    /// The accepted media types of the request body.
    pub consumes: Vec<&'static str>,
    /// The name of the response's schema definition; `None` for a plain string.
    pub response: Option<String>,
}

fn paths(resource: &Resource) -> Vec<Path> {
    let gvr = &resource.gvr;
    let prefix = format!("/{}", super::path_of(&gvr.group, &gvr.version));
    let collection = if resource.namespaced {
        format!("{prefix}/namespaces/{{namespace}}/{}", gvr.resource)
    } else {
        format!("{prefix}/{}", gvr.resource)
    };
    let mut out = Vec::new();
    let builder = OperationBuilder { resource };
    if resource.namespaced && resource.has_verb("list") {
        out.push(Path {
            path: format!("{prefix}/{}", gvr.resource),
            namespaced: false,
            named: false,
            operations: vec![builder.list("ForAllNamespaces")],
        });
    }
    let mut operations = Vec::new();
    for verb in ["list", "create", "deletecollection"] {
        if resource.has_verb(verb) {
            operations.push(builder.collection(verb));
        }
    }
    out.push(Path {
        path: collection.clone(),
        namespaced: resource.namespaced,
        named: false,
        operations,
    });
    let operations: Vec<Operation> = ["get", "update", "patch", "delete"]
        .into_iter()
        .filter(|verb| resource.has_verb(verb))
        .map(|verb| builder.item(verb, &resource.gvk(), ""))
        .collect();
    out.push(Path {
        path: format!("{collection}/{{name}}"),
        namespaced: resource.namespaced,
        named: true,
        operations,
    });
    for sub in &resource.subresources {
        let operations = sub
            .verbs
            .iter()
            .map(|verb| builder.item(verb, &sub.kind, &sub.name))
            .collect();
        out.push(Path {
            path: format!("{collection}/{{name}}/{}", sub.name),
            namespaced: resource.namespaced,
            named: true,
            operations,
        });
    }
    out.retain(|path| !path.operations.is_empty());
    out
}

struct OperationBuilder<'r> {
    resource: &'r Resource,
}

impl OperationBuilder<'_> {
    fn scope(&self) -> &'static str {
        if self.resource.namespaced {
            "Namespaced"
        } else {
            ""
        }
    }

    fn short_group(&self) -> &str {
        match self.resource.gvr.group.as_str() {
            "" => "core",
            group => group.strip_suffix(".k8s.io").unwrap_or(group),
        }
    }

    /// Returns the group and version for operation IDs, such as `CoreV1` or `RbacAuthorizationV1`.
    fn group(&self) -> String {
        let words = self
            .short_group()
            .split('.')
            .chain([self.resource.gvr.version.as_str()]);
        words.map(capital).collect()
    }

    fn operation(&self, method: &'static str, action: &'static str, id: String, what: &str) -> Operation {
        let group = self.short_group();
        let gvr = &self.resource.gvr;
        Operation {
            method,
            action,
            id,
            description: what.to_owned(),
            tag: format!("{}_{}", group.replace(['.', '-'], "_"), gvr.version),
            kind: self.resource.gvk(),
            parameters: Vec::new(),
            body: None,
            consumes: vec!["*/*"],
            response: None,
        }
    }

    fn list(&self, suffix: &str) -> Operation {
        let kind = &self.resource.kind;
        let scope = if suffix.is_empty() { self.scope() } else { "" };
        let id = format!("list{}{scope}{kind}{suffix}", self.group());
        let mut operation = self.operation(
            "get",
            "list",
            id,
            &format!("list or watch objects of kind {kind}"),
        );
        operation.parameters.extend(&LIST);
        operation.response = Some(format!("{}List", definition_name(&self.resource.gvk())));
        operation
    }

    fn collection(&self, verb: &str) -> Operation {
        let kind = &self.resource.kind;
        let definition = definition_name(&self.resource.gvk());
        match verb {
            "create" => {
                let id = format!("create{}{}{kind}", self.group(), self.scope());
                let mut operation = self.operation("post", "post", id, &format!("create a {kind}"));
                operation.parameters.extend(&WRITE);
                operation.body = Some(definition.clone());
                operation.response = Some(definition);
                operation
            }
            "deletecollection" => {
                let id = format!("delete{}Collection{}{kind}", self.group(), self.scope());
                let what = format!("delete collection of {kind}");
                let mut operation = self.operation("delete", "deletecollection", id, &what);
                operation.parameters.extend(
                    LIST.iter()
                        .filter(|p| !["watch", "allowWatchBookmarks"].contains(&p.name)),
                );
                operation.parameters.extend(&DELETE);
                operation.body = Some(DELETE_OPTIONS.to_owned());
                operation.response = Some(STATUS.to_owned());
                operation
            }
            _ => self.list(""),
        }
    }

    fn item(&self, verb: &str, kind: &GroupVersionKind, sub: &str) -> Operation {
        let connect = kind.kind.ends_with("Options");
        let owner = &self.resource.kind;
        let suffix: String = sub.split('-').map(capital).collect();
        let scope = self.scope();
        let id = |word: &str| format!("{word}{}{scope}{owner}{suffix}", self.group());
        let what = |word: &str| {
            let of = if sub.is_empty() {
                String::new()
            } else {
                format!("{sub} of the ")
            };
            format!("{word} {of}the specified {owner}")
        };
        let (method, action, word) = match verb {
            "get" => ("get", "get", "read"),
            "update" => ("put", "put", "replace"),
            "patch" => ("patch", "patch", "patch"),
            "delete" => ("delete", "delete", "delete"),
            _ => ("post", "post", "create"),
        };
        if connect {
            let id = id(&format!("connect{}", capital(method)));
            let mut operation = self.operation(method, "connect", id, &what("connect to"));
            operation.kind = kind.clone();
            return operation;
        }
        let definition = definition_name(kind);
        let mut operation = self.operation(method, action, id(word), &what(word));
        operation.kind = kind.clone();
        operation.response = Some(definition.clone());
        match verb {
            "get" => {}
            "delete" => {
                operation.parameters.extend(&DELETE);
                operation.body = Some(DELETE_OPTIONS.to_owned());
                operation.response = Some(STATUS.to_owned());
            }
            "patch" => {
                operation.parameters.extend(&WRITE);
                operation.parameters.push(&FORCE);
                operation.body = Some(PATCH.to_owned());
                let accepted = PatchType::accepted_by(self.resource);
                operation.consumes = accepted.iter().map(PatchType::media_type).collect();
            }
            _ => {
                operation.parameters.extend(&WRITE);
                operation.body = Some(definition);
            }
        }
        operation
    }
}

pub(super) fn capital(word: &str) -> String {
    let mut chars = word.chars();
    match chars.next() {
        Some(first) => first.to_uppercase().chain(chars).collect(),
        None => String::new(),
    }
}
