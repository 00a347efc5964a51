//! The v3 documents of the paths that serve no resource, such as `/version` and `/apis/apps`.
//!
//! Follows `apiserver/pkg/endpoints/discovery`, `apiserver/pkg/server/routes/version.go` and
//! `pkg/routes/openidmetadata.go` (1.36).

use jsontree::{Map, Value, json};

use super::definitions::for_type;
use super::rest::capital;
use super::v3::{MEDIA_TYPES, with_parts};
use crate::discovery::Catalog;

const JSON: &[&str] = &["application/json"];

/// A path with one operation, a GET.
#[derive(Debug)]
pub(super) struct Page {
    /// The path, without the first slash.
    pub path: String,
    tag: String,
    id: String,
    description: &'static str,
    media_types: &'static [&'static str],
    /// The type of the response; `None` for a plain string.
    response: Option<&'static str>,
}

/// Returns the pages of a server. As upstream, only built-in groups have one.
pub(super) fn all(catalog: &Catalog) -> Vec<Page> {
    let page = |[path, tag, id]: [&str; 3], description, media_types, response| Page {
        path: path.to_owned(),
        tag: tag.to_owned(),
        id: id.to_owned(),
        description,
        media_types,
        response,
    };
    let mut pages = vec![
        page(
            ["api", "core", "getCoreAPIVersions"],
            "get available API versions",
            &MEDIA_TYPES[..],
            Some("io.k8s.apimachinery.pkg.apis.meta.v1.APIVersions"),
        ),
        page(
            ["apis", "apis", "getAPIVersions"],
            "get available API versions",
            &MEDIA_TYPES,
            Some("io.k8s.apimachinery.pkg.apis.meta.v1.APIGroupList"),
        ),
        page(
            ["version", "version", "getCodeVersion"],
            "get the version information for this server",
            JSON,
            Some("io.k8s.apimachinery.pkg.version.Info"),
        ),
        page(
            [
                ".well-known/openid-configuration",
                "WellKnown",
                "getServiceAccountIssuerOpenIDConfiguration",
            ],
            "get the OpenID configuration of the service account issuer",
            JSON,
            None,
        ),
        page(
            ["openid/v1/jwks", "openid", "getServiceAccountIssuerOpenIDKeyset"],
            "get the public keys that verify service account tokens",
            &["application/jwk-set+json"],
            None,
        ),
    ];
    let built_in = &kubeschema::discovery().groups;
    for group in &catalog.groups {
        if group.name.is_empty() || !built_in.iter().any(|known| known.name == group.name) {
            continue;
        }
        let mut words = group.name.trim_end_matches(".k8s.io").split('.');
        let first = words.next().unwrap_or_default().to_owned();
        let tag = words.fold(first, |tag, word| tag + &capital(word));
        let path = format!("apis/{}", group.name);
        let id = format!("get{}APIGroup", capital(&tag));
        pages.push(page(
            [&path, &tag, &id],
            "get information of a group",
            &MEDIA_TYPES,
            Some("io.k8s.apimachinery.pkg.apis.meta.v1.APIGroup"),
        ));
    }
    pages
}

impl Page {
    pub(super) fn document(&self) -> Value {
        let (schema, definitions) = match self.response {
            Some(name) => for_type(name),
            None => (json!({"type": "string"}), Map::new()),
        };
        let media_types = self.media_types.iter();
        let content: Value = media_types
            .map(|media| (*media, json!({"schema": schema})))
            .collect();
        let get = json!({
            "tags": [self.tag],
            "description": self.description,
            "operationId": self.id,
            "responses": {
                "200": {"description": "OK", "content": content},
                "401": {"description": "Unauthorized"},
            },
        });
        let paths: Map = [(format!("/{}/", self.path), json!({"get": get}))]
            .into_iter()
            .collect();
        with_parts(paths, definitions)
    }
}
