//! Routes requests to handlers.

use super::response::{self, Response};
use super::{
    Endpoints, configuration, images, logs, node_logs, port_forward, remote_command, simulated, statistics,
};
use http::{Method, Request, StatusCode};
use hyper::body::Incoming;
use k8s_openapi::List;
use k8s_openapi::api::core::v1::Pod;
use nodeagent_server_pods::pod::provisioned::{self, RemovalError, VolumeFiles};
use percent_encoding::percent_decode_str;
use std::sync::Arc;
use trireme_tls::PeerIdentity;

/// The query parameters in their original order. Names may repeat.
pub(super) struct Query(Vec<(String, String)>);

impl Query {
    fn parse(query: Option<&str>) -> Self {
        let pairs = form_urlencoded::parse(query.unwrap_or_default().as_bytes());
        Self(pairs.into_owned().collect())
    }

    pub fn get(&self, name: &str) -> Option<&str> {
        let mut found = self.0.iter().filter(|(n, _)| n == name);
        found.next().map(|(_, v)| v.as_str())
    }

    pub fn all(&self, name: &str) -> Vec<String> {
        let found = self.0.iter().filter(|(n, _)| n == name);
        found.map(|(_, v)| v.clone()).collect()
    }

    /// Whether any of the named parameters is `1`, `true` or another of Go's spellings of true.
    pub fn flag(&self, names: &[&str]) -> bool {
        let on = |v: &str| matches!(v, "1" | "t" | "T" | "true" | "TRUE" | "True");
        names.iter().any(|name| self.get(name).is_some_and(on))
    }
}

pub(super) async fn handle(
    endpoints: Arc<Endpoints>,
    request: Request<Incoming>,
    identity: Option<&PeerIdentity>,
) -> Response {
    if let Err(rejection) = endpoints
        .access
        .check(&endpoints.context, &request, identity)
        .await
    {
        return rejection;
    }
    let path = request.uri().path().to_owned();
    let query = Query::parse(request.uri().query());
    // Decode after splitting, so that an encoded slash doesn't act as a separator.
    let decode = |part| percent_decode_str(part).decode_utf8_lossy().into_owned();
    let parts: Vec<String> = path.trim_matches('/').split('/').map(decode).collect();
    let parts: Vec<&str> = parts.iter().map(String::as_str).collect();
    if let Some(response) = simulated::handle(&endpoints.context.config, &parts) {
        return response;
    }
    match parts.as_slice() {
        ["healthz" | "livez" | "readyz", check @ ..] => endpoints.health.handle(
            &endpoints.pods,
            check.first().copied(),
            query.get("verbose").is_some(),
        ),
        ["configz"] => configuration::handle(&endpoints.context.config),
        ["logs", path @ ..] => node_logs::handle(&endpoints.context.config.logs_dir, path).await,
        ["pods"] => pods(&endpoints, false),
        ["runningpods"] => pods(&endpoints, true),
        ["containerLogs", namespace, pod, container] => {
            logs::handle(&endpoints, namespace, pod, container, &query).await
        }
        [verb @ ("exec" | "attach"), namespace, pod, .., container] => {
            let target = remote_command::Target {
                namespace,
                pod,
                container,
                attach: *verb == "attach",
            };
            remote_command::handle(endpoints, request, &query, target).await
        }
        ["portForward", namespace, pod, ..] => port_forward::handle(endpoints, request, namespace, pod).await,
        ["images", "import"] if request.method() == Method::POST => {
            images::import(&endpoints, request.into_body()).await
        }
        ["images", "archives"] => images::archives(&endpoints).await,
        ["images", "archives", file] if request.method() == Method::DELETE => {
            images::delete_archive(&endpoints, file).await
        }
        ["images", "archives", file] => images::download(&endpoints, file).await,
        ["images", "names", name] if request.method() == Method::DELETE => {
            images::remove(&endpoints, name).await
        }
        ["images", "names"] => images::list(&endpoints).await,
        ["volumes", name] if request.method() == Method::DELETE => remove_volume(&endpoints, name).await,
        ["volumes", name] if request.method() == Method::POST => {
            volume_files(provisioned::revive(&endpoints.context, name).await)
        }
        ["volumes", name] => volume_files(provisioned::files(&endpoints.context, name).await),
        ["stats", "summary"] => statistics::summary(&endpoints).await,
        ["metrics"] => statistics::metrics(&endpoints).await,
        ["metrics", "slis"] => endpoints.health.metrics(),
        ["metrics", "cadvisor"] => statistics::container_metrics(&endpoints).await,
        ["metrics", "probes"] => statistics::probe_metrics(&endpoints),
        ["metrics", "resource"] => statistics::resource_metrics(&endpoints).await,
        _ => response::not_found(format!("path {path}")),
    }
}

/// `trireme undo` reads these words.
fn volume_files(files: std::io::Result<VolumeFiles>) -> Response {
    match files {
        Ok(VolumeFiles::Present) => response::text(StatusCode::OK, "present"),
        Ok(VolumeFiles::Kept) => response::text(StatusCode::OK, "kept"),
        Ok(VolumeFiles::Missing) => response::text(StatusCode::OK, "missing"),
        Err(error) => response::text(StatusCode::INTERNAL_SERVER_ERROR, error.to_string()),
    }
}

async fn remove_volume(endpoints: &Endpoints, name: &str) -> Response {
    let Err(error) = provisioned::remove(&endpoints.context, &endpoints.pods, name).await else {
        return response::text(StatusCode::OK, "removed");
    };
    let status = match error {
        RemovalError::Name(_) => StatusCode::BAD_REQUEST,
        RemovalError::InUse { .. }
        | RemovalError::Wanted(_)
        | RemovalError::Unconfirmed(_)
        | RemovalError::Foreign(_)
        | RemovalError::Unrecorded(_)
        | RemovalError::Record(_) => StatusCode::CONFLICT,
        RemovalError::Io(_) | RemovalError::Runtime(_) => StatusCode::INTERNAL_SERVER_ERROR,
    };
    response::text(status, error.to_string())
}

fn pods(endpoints: &Endpoints, running: bool) -> Response {
    let views = endpoints.pods.views();
    let views = views
        .into_iter()
        .filter(|v| !running || v.observed.containers.iter().any(|c| c.is_running()));
    let items: Vec<Pod> = views
        .map(|view| Pod {
            status: Some(view.status.as_ref().clone()),
            ..view.model.pod.as_ref().clone()
        })
        .collect();
    response::json(&List {
        items,
        ..List::default()
    })
}
