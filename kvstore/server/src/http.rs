//! The plain HTTP endpoints that are served on the gRPC ports: health, version, metrics, the JSON gateway
//! (etcd `server/embed/serve.go` and `server/etcdserver/api/etcdhttp`).

mod access;
mod health;
mod redirect;
mod state;

pub use access::AccessControl;

use crate::gateway::Gateway;
use crate::local::Local;
use crate::services::Shared;
use bytes::Bytes;
use health::Health;
use http::{HeaderValue, Method, Request, Response, StatusCode, header};
use http_body_util::Full;
use std::sync::Arc;
use tonic::body::Body;

/// The only paths that `--listen-metrics-urls` serves.
const OBSERVED: [&str; 4] = ["/metrics", "/health", "/livez", "/readyz"];

/// Serves everything except gRPC.
#[derive(Clone)]
pub struct HttpEndpoints {
    shared: Shared,
    access: AccessControl,
    gateway: Option<Arc<Gateway>>,
    observed_only: bool,
}

impl HttpEndpoints {
    /// The endpoints of a client listener. `gateway` is `None` when the JSON gateway is disabled.
    pub fn new(shared: Shared, access: AccessControl, gateway: Option<Arc<Gateway>>) -> Self {
        Self {
            shared,
            access,
            gateway,
            observed_only: false,
        }
    }

    /// The endpoints of a metrics listener: metrics and health checks only.
    pub fn observed(shared: Shared) -> Self {
        Self {
            shared,
            access: AccessControl::default(),
            gateway: None,
            observed_only: true,
        }
    }

    /// Serves `request`. The gateway calls `services`.
    pub async fn handle(&self, request: Request<Body>, services: Local) -> Response<Body> {
        if let Err(rejection) = self.access.check_host(&request) {
            return plain(StatusCode::MISDIRECTED_REQUEST, rejection.to_string());
        }
        let origin = request.headers().get(header::ORIGIN).cloned();
        let mut response = if request.method() == Method::OPTIONS {
            Response::new(Body::empty())
        } else {
            self.route(request, services).await
        };
        self.access.mark(origin.as_ref(), response.headers_mut());
        response
    }

    async fn route(&self, request: Request<Body>, services: Local) -> Response<Body> {
        let uri = request.uri().clone();
        if let Some(redirect) = redirect::to_clean_path(&uri) {
            return redirect;
        }
        let path = uri.path();
        if self.observed_only
            && !OBSERVED.iter().any(|known| {
                path.strip_prefix(known)
                    .is_some_and(|rest| rest.is_empty() || rest.starts_with('/'))
            })
        {
            return not_found();
        }
        // Older versions of etcd served the gateway under `/v3beta/`.
        let below = path
            .strip_prefix("/v3/")
            .or_else(|| path.strip_prefix("/v3beta/"));
        if let (Some(below), Some(gateway)) = (below, &self.gateway) {
            return gateway.handle(below, request, services).await;
        }
        let query = uri.query().unwrap_or_default();
        let known = match path {
            "/metrics" => return state::metrics(&self.shared),
            "/version" | "/debug/vars" => true,
            _ => Health::knows(path),
        };
        if !known {
            return not_found();
        }
        if request.method() != Method::GET {
            let mut response = plain(StatusCode::METHOD_NOT_ALLOWED, "Method Not Allowed\n".to_owned());
            response
                .headers_mut()
                .insert(header::ALLOW, HeaderValue::from_static("GET"));
            return response;
        }
        match path {
            "/version" => state::version(&self.shared),
            "/debug/vars" => state::variables(&self.shared),
            path => Health::new(&self.shared, query).handle(path).await,
        }
    }
}

fn not_found() -> Response<Body> {
    plain(StatusCode::NOT_FOUND, "404 page not found\n".to_owned())
}

fn plain(status: StatusCode, text: String) -> Response<Body> {
    let mut response = respond("text/plain; charset=utf-8", text);
    *response.status_mut() = status;
    response.headers_mut().insert(
        header::X_CONTENT_TYPE_OPTIONS,
        HeaderValue::from_static("nosniff"),
    );
    response
}

fn respond(kind: &'static str, body: String) -> Response<Body> {
    let mut response = Response::new(Body::new(Full::new(Bytes::from(body))));
    response
        .headers_mut()
        .insert(header::CONTENT_TYPE, HeaderValue::from_static(kind));
    response
}
