//! Determines the verb and resource of a request from method, path and query.
//!
//! Follows `apiserver/pkg/endpoints/request/requestinfo.go` (1.36).
//! Authorization, audit and routing all use the result, so they can't disagree.

use std::collections::BTreeSet;

use crate::field_selector;
use crate::group_resource::{GroupResource, GroupVersionResource};

/// The verb and the target of an HTTP request, parsed from its method and URL.
#[derive(Clone, Debug, PartialEq, Eq, Default)]
pub struct RequestInfo {
    /// False for paths such as `/healthz`, `/apis` and `/openapi/v3`: then only `path` and `verb` (the method
    /// in lower case) are set.
    pub is_resource_request: bool,
    /// The path without the query.
    pub path: String,
    pub verb: String,
    /// The first path segment: `api` or `apis`.
    pub api_prefix: String,
    pub api_group: String,
    pub api_version: String,
    pub namespace: String,
    pub resource: String,
    pub subresource: String,
    pub name: String,
    /// The parts after the API version and namespace: resource, name, subresource and what follows it, for
    /// example the path behind `proxy`.
    pub parts: Vec<String>,
    /// Whether the path uses the deprecated `/watch/...` form.
    pub deprecated_watch: bool,
    /// Whether the resource follows `/namespaces/NAME` in the path.
    pub below_namespace: bool,
}

/// The request path ends before it names a resource.
#[derive(Debug, thiserror::Error)]
#[error("unable to determine kind and namespace from url, {0}")]
pub struct MissingResource(String);

const LIST_PARAMETERS: [&str; 4] = ["command", "dryRun", "exclude", "ports"];
const NAMESPACE_SUBRESOURCES: [&str; 2] = ["status", "finalize"];

impl RequestInfo {
    /// Parses a request. `query` is the raw query string without `?`, and may be empty.
    ///
    /// # Errors
    /// Fails if `/watch` or `/proxy` isn't followed by a resource.
    pub fn read(method: &str, path: &str, query: &str) -> Result<Self, MissingResource> {
        let mut info = Self {
            path: path.to_owned(),
            verb: method.to_ascii_lowercase(),
            ..Self::default()
        };
        let all: Vec<String> = path.trim_matches('/').split('/').map(percent_decode).collect();
        let mut parts = all.as_slice();
        if parts.len() < 3 || !matches!(parts[0].as_str(), "api" | "apis") {
            return Ok(info);
        }
        info.api_prefix = parts[0].clone();
        parts = &parts[1..];
        if info.api_prefix == "apis" {
            if parts.len() < 3 {
                return Ok(info);
            }
            info.api_group = parts[0].clone();
            parts = &parts[1..];
        }
        info.is_resource_request = true;
        info.api_version = parts[0].clone();
        parts = &parts[1..];

        if matches!(parts[0].as_str(), "proxy" | "watch") {
            if parts.len() < 2 {
                return Err(MissingResource(path.to_owned()));
            }
            info.deprecated_watch = parts[0] == "watch";
            info.verb = parts[0].clone();
            parts = &parts[1..];
        } else {
            info.verb = match method {
                "POST" => "create",
                "GET" | "HEAD" => "get",
                "PUT" => "update",
                "PATCH" => "patch",
                "DELETE" => "delete",
                _ => "",
            }
            .to_owned();
        }

        if parts[0] == "namespaces" && parts.len() > 1 {
            info.namespace = parts[1].clone();
            // `/namespaces/x/pods` is about pods, `/namespaces/x/status` about the namespace itself.
            if parts.len() > 2 && !NAMESPACE_SUBRESOURCES.contains(&parts[2].as_str()) {
                info.below_namespace = true;
                parts = &parts[2..];
            }
        }
        info.parts = parts.to_vec();
        info.resource = parts[0].clone();
        if parts.len() >= 2 {
            info.name = parts[1].clone();
        }
        if parts.len() >= 3 && info.verb != "proxy" {
            info.subresource = parts[2].clone();
        }
        info.refine_collection_verb(query);
        Ok(info)
    }

    fn refine_collection_verb(&mut self, query: &str) {
        if !self.name.is_empty() {
            return;
        }
        match self.verb.as_str() {
            "get" => {
                let watch = query_value(query, "watch").is_some_and(|value| truthy(&value));
                self.verb = if watch { "watch" } else { "list" }.to_owned();
            }
            "delete" => self.verb = "deletecollection".to_owned(),
            _ => {}
        }
        // A list or watch that selects one object by `metadata.name` is authorized for that name.
        if self.has_selectors()
            && self.verb != "deletecollection"
            && let Some(selector) = query_value(query, "fieldSelector")
            && let Ok(selector) = field_selector::parse(&selector)
            && let Some(name) = selector.exact("metadata.name")
            && crate::names::path_segment(name, false).is_empty()
        {
            self.name = name.to_owned();
        }
    }

    /// Whether authorization takes the query's label and field selectors into account for this request.
    pub fn has_selectors(&self) -> bool {
        !self.deprecated_watch && matches!(self.verb.as_str(), "list" | "watch" | "deletecollection")
    }

    /// Splits the path after the subresource. The remainder isn't percent-decoded, because a
    /// proxy forwards it as is.
    pub fn split_after_subresource(&self) -> (&str, &str) {
        let path = self.path.trim_end_matches('/');
        let further_parts = self.parts.len().saturating_sub(3);
        let slashes = path.rmatch_indices('/').take(further_parts);
        self.path
            .split_at(slashes.last().map_or(path.len(), |(at, _)| at))
    }

    pub fn group_resource(&self) -> GroupResource {
        GroupResource::new(&self.api_group, &self.resource)
    }

    pub fn group_version_resource(&self) -> GroupVersionResource {
        GroupVersionResource::new(&self.api_group, &self.api_version, &self.resource)
    }
}

/// Parses a boolean query parameter. Everything but `false` and `0` is true, including an empty value
/// (upstream's `Convert_Slice_string_To_bool`).
pub fn truthy(value: &str) -> bool {
    !(value.eq_ignore_ascii_case("false") || value == "0")
}

/// The first value of a query parameter, decoded.
pub fn query_value(query: &str, name: &str) -> Option<String> {
    query_pairs(query)
        .find(|(key, _)| key == name)
        .map(|(_, value)| value)
}

/// Decodes the parameters of a raw query, in order. A repeated parameter yields only its first
/// value, except for list parameters such as `command`. This ensures that authorization,
/// admission and the handler see the same value.
pub fn query_pairs(query: &str) -> impl Iterator<Item = (String, String)> + '_ {
    let pairs = query.split('&').filter(|pair| !pair.is_empty()).map(|pair| {
        let (key, value) = pair.split_once('=').unwrap_or((pair, ""));
        (
            percent_decode(&key.replace('+', " ")),
            percent_decode(&value.replace('+', " ")),
        )
    });
    let mut seen = BTreeSet::new();
    pairs.filter(move |(key, _)| LIST_PARAMETERS.contains(&key.as_str()) || seen.insert(key.clone()))
}

fn percent_decode(text: &str) -> String {
    let bytes = text.as_bytes();
    let mut decoded = Vec::with_capacity(bytes.len());
    let mut i = 0;
    while i < bytes.len() {
        let hex = (bytes[i] == b'%').then(|| bytes.get(i + 1..i + 3)).flatten();
        match hex.and_then(|hex| u8::from_str_radix(std::str::from_utf8(hex).ok()?, 16).ok()) {
            Some(byte) => {
                decoded.push(byte);
                i += 3;
            }
            None => {
                decoded.push(bytes[i]);
                i += 1;
            }
        }
    }
    String::from_utf8_lossy(&decoded).into_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn paths_are_read_as_upstream() {
        // method, path, query → verb, group, version, namespace, resource, subresource, name
        for case in [
            "GET /api/v1/namespaces list,,v1,,namespaces,,",
            "GET /api/v1/namespaces/other get,,v1,other,namespaces,,other",
            "PUT /api/v1/namespaces/o/finalize update,,v1,o,namespaces,finalize,o",
            "GET /api/v1/namespaces/other/pods list,,v1,other,pods,,",
            "GET /api/v1/namespaces/other/pods?watch=1 watch,,v1,other,pods,,",
            "GET /api/v1/namespaces/other/pods?watch=false list,,v1,other,pods,,",
            "GET /api/v1/watch/namespaces/other/pods watch,,v1,other,pods,,",
            "GET /api/v1/watch/pods watch,,v1,,pods,,",
            "POST /apis/apps/v1/namespaces/d/deployments create,apps,v1,d,deployments,,",
            "PATCH /apis/apps/v1/namespaces/d/deployments/x/scale patch,apps,v1,d,deployments,scale,x",
            "DELETE /api/v1/namespaces/d/pods deletecollection,,v1,d,pods,,",
            "DELETE /api/v1/nodes/n delete,,v1,,nodes,,n",
            "GET /api/v1/namespaces/d/pods?fieldSelector=metadata.name%3Dx&watch=true watch,,v1,d,pods,,x",
            "GET /api/v1/namespaces/d/pods/p/proxy/a/b get,,v1,d,pods,proxy,p",
        ] {
            let (method, rest) = case.split_once(' ').unwrap();
            let (target, expected) = rest.split_once(' ').unwrap();
            let (path, query) = target.split_once('?').unwrap_or((target, ""));
            let info = RequestInfo::read(method, path, query).unwrap();
            assert!(info.is_resource_request, "{case}");
            let found = [
                info.verb.as_str(),
                &info.api_group,
                &info.api_version,
                &info.namespace,
                &info.resource,
                &info.subresource,
                &info.name,
            ];
            assert_eq!(found.join(","), expected, "{case}");
        }
    }

    #[test]
    fn other_paths_keep_the_method_as_verb() {
        for path in [
            "/",
            "/api",
            "/api/v1",
            "/apis",
            "/apis/apps",
            "/apis/apps/v1",
            "/healthz",
            "/openapi/v3/x/y",
        ] {
            let info = RequestInfo::read("GET", path, "").unwrap();
            assert!(!info.is_resource_request, "{path}");
            assert_eq!((info.verb.as_str(), info.path.as_str()), ("get", path));
        }
        assert!(RequestInfo::read("GET", "/api/v1/watch", "").is_err());
    }

    #[test]
    fn the_proxied_path_is_found_whatever_the_names_are() {
        let proxy = "/api/v1/namespaces/proxy/pods/%70roxy/proxy";
        for rest in ["", "/", "/a", "//a/proxy//b%2Fc/"] {
            let info = RequestInfo::read("GET", &format!("{proxy}{rest}"), "").unwrap();
            assert_eq!(info.split_after_subresource(), (proxy, rest));
        }
    }
}
