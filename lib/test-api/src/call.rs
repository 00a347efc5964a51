//! Parses requests.

use crate::kinds::Kind;
use http::{Method, Request};
use kube::client::Body;
use kuberules::selector::{self, Selector};
use percent_encoding::percent_decode_str;
use serde_json::Value;
use tower::BoxError;

pub(crate) const FENCE: &str = "trireme-fence";
pub(crate) const BOOKMARK: &str = "trireme-bookmark";

/// A parsed request.
#[derive(Clone, Debug)]
pub(crate) struct Call {
    pub method: Method,
    pub path: String,
    pub namespace: String,
    pub name: String,
    pub subresource: String,
    pub kind: Option<&'static Kind>,
    pub watch: bool,
    /// Whether a watch asks for a bookmark as soon as it has caught up.
    pub bookmark: bool,
    pub resource_version: u64,
    /// The field selector, as pairs of a path and a value. A path that ends with `!` must have another value.
    pub fields: Vec<(String, String)>,
    pub labels: Selector,
    pub strategic: bool,
    pub body: Value,
    /// `NAMESPACE/NAME ACQUIRE-TIME HOLDER` of the Lease on which a write depends.
    pub fence: Option<String>,
}

impl Call {
    /// Whether the request is a write that may trigger a fault.
    /// Leases and Events don't count, because they are written all the time.
    pub fn writes(&self) -> bool {
        let quiet = self
            .kind
            .is_some_and(|kind| matches!(kind.plural, "leases" | "events"));
        self.method != Method::GET && !quiet
    }

    /// Returns the verb and the resource, such as `LIST pods` or `PUT pods/status`.
    pub fn summary(&self) -> String {
        let verb = match self.method.as_str() {
            _ if self.watch => "WATCH",
            "GET" if self.name.is_empty() => "LIST",
            method => method,
        };
        let resource = self.kind.map_or("", |kind| kind.plural);
        let slash = if self.subresource.is_empty() { "" } else { "/" };
        format!("{verb} {resource}{slash}{}", self.subresource)
    }

    pub fn selects(&self, object: &Value) -> bool {
        let has_fields = self.fields.iter().all(|(path, wanted)| {
            let fields = path.trim_end_matches('!').split('.');
            let found = fields.fold(object, |object, field| &object[field]);
            (found.as_str().unwrap_or_default() == wanted) != path.ends_with('!')
        });
        has_fields
            && self
                .labels
                .matches_labels(|key| object["metadata"]["labels"][key].as_str())
    }
}

pub(crate) async fn read(request: Request<Body>) -> Result<Call, BoxError> {
    let (parts, body) = request.into_parts();
    let body = body.collect_bytes().await?;
    let path = parts.uri.path().to_owned();
    let strategic = parts
        .headers
        .get(http::header::CONTENT_TYPE)
        .is_some_and(|kind| kind.as_bytes().starts_with(b"application/strategic-merge-patch"));
    let mut call = Call {
        method: parts.method,
        path: path.clone(),
        namespace: String::new(),
        name: String::new(),
        subresource: String::new(),
        kind: None,
        watch: false,
        bookmark: parts.headers.contains_key(BOOKMARK),
        resource_version: 0,
        fields: Vec::new(),
        labels: Selector::default(),
        strategic,
        fence: parts
            .headers
            .get(FENCE)
            .map(|text| text.to_str())
            .transpose()?
            .map(str::to_owned),
        body: if body.is_empty() {
            Value::Null
        } else {
            serde_json::from_slice(&body)?
        },
    };
    for pair in parts.uri.query().unwrap_or_default().split('&') {
        let (key, value) = pair.split_once('=').unwrap_or((pair, ""));
        let value = percent_decode_str(value).decode_utf8()?.into_owned();
        match key {
            "watch" => call.watch = value == "true",
            "resourceVersion" => call.resource_version = value.parse().unwrap_or(0),
            // A query encodes a space as `+`.
            "labelSelector" => call.labels = selector::parse(&value.replace('+', " "))?,
            "fieldSelector" => {
                let pairs = value.split(',').filter_map(|pair| pair.split_once('='));
                call.fields = pairs
                    .map(|(path, wanted)| (path.to_owned(), wanted.to_owned()))
                    .collect();
            }
            _ => {}
        }
    }
    parse_path(&mut call, &path);
    Ok(call)
}

fn parse_path(call: &mut Call, path: &str) {
    let mut parts: Vec<&str> = path.trim_matches('/').split('/').collect();
    // The path starts with `api/v1` or `apis/GROUP/VERSION`.
    let root = if parts.first() == Some(&"api") { 2 } else { 3 };
    parts.drain(..root.min(parts.len()));
    if let ["namespaces", namespace, resource, ..] = parts.as_slice()
        && *resource != "finalize"
        && *resource != "status"
    {
        call.namespace = (*namespace).to_owned();
        parts.drain(..2);
    }
    let at = |index: usize| parts.get(index).copied().unwrap_or_default().to_owned();
    call.kind = Kind::named(&at(0));
    call.name = at(1);
    call.subresource = at(2);
}
