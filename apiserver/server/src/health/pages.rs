//! `/statusz` and `/flagz`, as text or as objects of `config.k8s.io`.
//!
//! Follows `apiserver/pkg/server/{statusz,flagz}` (1.36).

use super::Health;
use crate::call::{Call, value_response};
use crate::config::ApiServerConfig;
use crate::http::{Protobuf, Response, View, negotiate_any, text_response};
use apiserver_core::ApiError;
use apiserver_core::deletion::rfc3339;
use http::header::CONTENT_TYPE;
use http::{HeaderValue, StatusCode};
use jsontree::{Value, json};
use std::collections::BTreeMap;

const COMPONENT: &str = "apiserver";
const PATHS: [&str; 7] = [
    "/flagz", "/healthz", "/livez", "/metrics", "/readyz", "/statusz", "/version",
];

impl Health {
    /// Serves one of the two pages. Returns `None` for other requests.
    pub(crate) fn page(&self, call: &Call) -> Option<Result<Response, ApiError>> {
        match (call.info.verb.as_str(), call.info.path.as_str()) {
            ("get", "/statusz") => Some(self.status(call)),
            ("get", "/flagz") => {
                let flags = flags(&self.state.config);
                let text: String = flags
                    .iter()
                    .map(|(name, value)| format!("{name}={value}\n"))
                    .collect();
                Some(respond(call, "Flagz", &text, json!({"flags": flags})))
            }
            _ => None,
        }
    }

    fn status(&self, call: &Call) -> Result<Response, ApiError> {
        let version = crate::discovery::version();
        let part = |name: &str| version[name].as_str().unwrap_or_default();
        let binary = part("gitVersion").trim_start_matches('v');
        let emulated = format!("{}.{}", part("emulationMajor"), part("emulationMinor"));
        let up = call.now.duration_since(self.started_at).as_secs().max(0);
        let text = format!(
            "\nStarted: {}\nUp: {} hr {:02} min {:02} sec\nBinary version: {binary}\nEmulation version: {emulated}\n\
             Paths: {}\n",
            self.started_at.strftime("%a %b %e %H:%M:%S UTC %Y"),
            up / 3600,
            up / 60 % 60,
            up % 60,
            PATHS.join(" ")
        );
        let object = json!({"startTime": rfc3339(self.started_at), "uptimeSeconds": up, "goVersion": "",
            "binaryVersion": binary, "emulationVersion": emulated, "paths": PATHS});
        respond(call, "Statusz", &text, object)
    }
}

/// Returns settings by the names of kube-apiserver's flags.
/// They are listed one by one, so that no secret is shown.
fn flags(config: &ApiServerConfig) -> BTreeMap<&'static str, String> {
    let limits = &config.limits;
    let ports = &config.node_ports;
    let ranges: Vec<_> = config
        .service_networks()
        .iter()
        .map(ToString::to_string)
        .collect();
    BTreeMap::from([
        ("advertise-address", config.advertise_address.clone()),
        ("etcd-servers", config.store.endpoints.join(",")),
        ("max-mutating-requests-inflight", limits.max_writes.to_string()),
        ("max-requests-inflight", limits.max_reads.to_string()),
        (
            "request-timeout",
            format!("{}s", limits.request_timeout.as_secs_f64()),
        ),
        ("service-cluster-ip-range", ranges.join(",")),
        (
            "service-node-port-range",
            format!("{}-{}", ports.start(), ports.end()),
        ),
    ])
}

/// Responds with `object` if the client asks for `kind` by name, and otherwise with `text`.
fn respond(call: &Call, kind: &str, text: &str, mut object: Value) -> Result<Response, ApiError> {
    let accepted = negotiate_any(
        &call.parts.headers,
        None,
        Protobuf::Never,
        |wanted, group, version| {
            ((wanted, group, version) == (kind, "config.k8s.io", "v1beta1"))
                .then_some(View::Discovery("v1beta1"))
        },
    );
    if let Some(accepted) = accepted.filter(|accepted| accepted.view != View::Object) {
        object["kind"] = kind.into();
        object["apiVersion"] = "config.k8s.io/v1beta1".into();
        object["metadata"] = json!({"name": COMPONENT});
        let mut response = value_response(200, &object, accepted);
        let content_type = format!(
            "{};g=config.k8s.io;v=v1beta1;as={kind}",
            accepted.encoding.media_type()
        );
        let content_type = HeaderValue::from_str(&content_type).map_err(ApiError::internal)?;
        response.headers_mut().insert(CONTENT_TYPE, content_type);
        return Ok(response);
    }
    let accept = call.header("accept");
    if !accept.is_empty()
        && !["text/plain", "text/*", "*/*"]
            .iter()
            .any(|text| accept.contains(text))
    {
        return Err(ApiError::not_acceptable(&[
            "application/json",
            "application/yaml",
            "text/plain",
        ]));
    }
    let text = format!(
        "\n{COMPONENT} {}\nWarning: This endpoint is not meant to be machine parseable, has no formatting \
         compatibility guarantees and is for debugging purposes only.\n{text}",
        kind.to_lowercase()
    );
    Ok(text_response(StatusCode::OK, text))
}
