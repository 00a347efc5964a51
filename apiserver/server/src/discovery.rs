//! Serves discovery, `/version`, and the public keys of service account tokens.

use crate::call::{Call, document_response, value_response};
use crate::http::{MEDIA_TYPES, Offer, Protobuf, Response, View, bytes_response, negotiate, negotiate_any};
use crate::state::State;
use apiserver_core::ApiError;
use apiserver_core::discovery::{AggregatedVersion, Catalog};
use http::StatusCode;
use jsontree::{Value, json};

pub(crate) async fn handle(state: &State, call: &Call) -> Result<Response, ApiError> {
    if call.info.verb != "get" && call.info.verb != "head" {
        return Err(ApiError::path_method_not_allowed());
    }
    let path = call.info.path.trim_matches('/');
    let parts: Vec<&str> = path.split('/').collect();
    let accepted = negotiate(&call.parts.headers, Offer::PLAIN, None);
    if matches!(parts.first(), Some(&("apis" | "openapi"))) {
        crate::custom::try_catch_up(state).await;
    }
    let discovery = state.discovery();
    let catalog = &discovery.catalog;
    let value = match parts.as_slice() {
        [""] => json!({"paths": paths(catalog)}),
        ["version"] => version(),
        ["api" | "apis"] => {
            let core = parts[0] == "api";
            if let Some(version) = wants_aggregated(call) {
                let document = discovery.aggregated(version, core);
                return Ok(document_response(call, document, version.content_type()));
            }
            if core {
                catalog.api_versions(&state.advertised())
            } else {
                catalog.group_list()
            }
        }
        ["api", version] => catalog
            .resource_list("", version)
            .ok_or_else(ApiError::path_not_found)?,
        ["apis", group] => catalog.group(group).ok_or_else(ApiError::path_not_found)?,
        ["apis", group, version] => catalog
            .resource_list(group, version)
            .ok_or_else(ApiError::path_not_found)?,
        ["console", "api", "store"] => crate::console::members(state).await,
        [".well-known", "openid-configuration"] => state.tokens.openid_configuration(&state.advertised()),
        ["openid", "v1", "jwks"] => {
            let keys = serde_json::to_vec(&state.tokens.jwks()).unwrap_or_default();
            return Ok(bytes_response(StatusCode::OK, "application/jwk-set+json", keys));
        }
        _ => return crate::openapi::handle(state, call).await,
    };
    if accepted.is_none() && matches!(parts[0], "api" | "apis") {
        return Err(ApiError::not_acceptable(&MEDIA_TYPES));
    }
    Ok(value_response(200, &value, accepted.unwrap_or(call.accepted)))
}

fn wants_aggregated(call: &Call) -> Option<AggregatedVersion> {
    let accepted = negotiate_any(
        &call.parts.headers,
        None,
        Protobuf::Never,
        |wanted, group, version| match (wanted, group, version) {
            ("APIGroupDiscoveryList", "apidiscovery.k8s.io", "v2") => Some(View::Discovery("v2")),
            ("APIGroupDiscoveryList", "apidiscovery.k8s.io", "v2beta1") => Some(View::Discovery("v2beta1")),
            _ => None,
        },
    )?;
    match accepted.view {
        View::Discovery("v2") => Some(AggregatedVersion::V2),
        View::Discovery(_) => Some(AggregatedVersion::V2beta1),
        _ => None,
    }
}

fn paths(catalog: &Catalog) -> Vec<String> {
    let mut paths: Vec<String> = [
        "/.well-known/openid-configuration",
        "/api",
        "/api/v1",
        "/apis",
        "/console",
        "/flagz",
        "/healthz",
        "/livez",
        "/metrics",
        "/metrics/slis",
        "/openapi/v2",
        "/openapi/v3",
        "/openid/v1/jwks",
        "/readyz",
        "/statusz",
        "/version",
    ]
    .map(str::to_owned)
    .into();
    for group in catalog.groups.iter().filter(|group| !group.name.is_empty()) {
        paths.push(format!("/apis/{}", group.name));
        for version in &group.versions {
            paths.push(format!("/apis/{}/{}", group.name, version.version));
        }
    }
    paths.sort();
    paths
}

pub(crate) fn version() -> Value {
    let architecture = match std::env::consts::ARCH {
        "x86_64" => "amd64",
        "aarch64" => "arm64",
        other => other,
    };
    json!({
        "major": "1", "minor": "36", "gitVersion": "v1.36.0+trireme", "gitCommit": "", "gitTreeState": "clean",
        "buildDate": "1970-01-01T00:00:00Z", "goVersion": "", "compiler": "rustc",
        "platform": format!("linux/{architecture}"),
        "emulationMajor": "1", "emulationMinor": "36", "minCompatibilityMajor": "1", "minCompatibilityMinor": "35",
    })
}
