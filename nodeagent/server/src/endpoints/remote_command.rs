//! Serves `/exec` and `/attach`.
//!
//! Clients use WebSocket or SPDY. The connection to the runtime always uses SPDY, because containerd 1.6 has
//! no WebSocket subprotocol that can close stdin. A SPDY client's bytes are passed through unchanged.

use super::Endpoints;
use super::response::{self, Response};
use super::router::Query;
use super::upgrade::{must_upgrade, no_common_protocol};
use http::{HeaderMap, HeaderValue, Request, StatusCode};
use http_client::Url;
use hyper::body::Incoming;
use kubestream::remote_command::{SPDY_PROTOCOL, SUBPROTOCOLS, Streams, translate};
use kubestream::upgrade::{self, UpgradeRequest};
use kubestream::{Subprotocol, relay};
use nodeagent_server_runtime::context::Context;
use nodeagent_server_runtime::runtime::StreamOptions;
use std::io;
use std::sync::Arc;
use support::BoxedIo;

pub(super) struct Target<'a> {
    pub namespace: &'a str,
    pub pod: &'a str,
    pub container: &'a str,
    pub attach: bool,
}

pub(super) async fn handle(
    endpoints: Arc<Endpoints>,
    mut request: Request<Incoming>,
    query: &Query,
    target: Target<'_>,
) -> Response {
    let context = Arc::clone(&endpoints.context);
    let options = StreamOptions {
        stdin: query.flag(&["input", "stdin"]),
        stdout: query.flag(&["output", "stdout"]),
        stderr: query.flag(&["error", "stderr"]) && !query.flag(&["tty"]),
        tty: query.flag(&["tty"]),
    };
    let Some(view) = endpoints.pods.find(target.namespace, target.pod) else {
        return response::not_found(format!("pod \"{}\"", target.pod));
    };
    let running = view.observed.latest(target.container).filter(|c| c.is_running());
    let Some(container) = running else {
        let text = format!("container not found (\"{}\")", target.container);
        return response::text(StatusCode::NOT_FOUND, text);
    };
    let url = if target.attach {
        context.runtime.attach_url(&container.id, &options).await
    } else {
        let command = query.all("command");
        context.runtime.exec_url(&container.id, &command, &options).await
    };
    let url = match url {
        Ok(url) => url,
        Err(error) => return response::text(StatusCode::INTERNAL_SERVER_ERROR, error.to_string()),
    };
    match upgrade::requested(request.headers()) {
        UpgradeRequest::WebSocket { key, protocols } => match upgrade::choose(&SUBPROTOCOLS, &protocols) {
            Some(protocol) => upgrade::web_socket(&mut request, &key, protocol, move |socket| async move {
                let streams = Streams {
                    stdin: options.stdin,
                    stdout: options.stdout,
                    stderr: options.stderr,
                    tty: options.tty,
                };
                let runtime = dial(&context, &url).await;
                translate(socket, Subprotocol::from_name(protocol), runtime, streams).await;
            }),
            None => no_common_protocol(),
        },
        UpgradeRequest::Spdy { protocols } => match upgrade::choose(&[SPDY_PROTOCOL], &protocols) {
            Some(protocol) => upgrade::spdy(&mut request, protocol, |client| async move {
                match dial(&context, &url).await {
                    Ok(runtime) => relay(client, runtime).await,
                    Err(error) => {
                        log_limit::warn!(%error, "failed to connect to the runtime's streaming server")
                    }
                }
            }),
            None => no_common_protocol(),
        },
        UpgradeRequest::Nothing => must_upgrade(),
    }
}

/// Upgrades a connection to the runtime's streaming server.
async fn dial(context: &Context, url: &str) -> io::Result<BoxedIo> {
    let url = Url::parse(url).map_err(io::Error::other)?;
    if url.is_https {
        return Err(io::Error::other(
            "the runtime's streaming server must use plain HTTP",
        ));
    }
    let stream = context.env.net.connect(&url.address()).await?;
    let mut headers = HeaderMap::new();
    headers.insert(
        "x-stream-protocol-version",
        HeaderValue::from_static(SPDY_PROTOCOL),
    );
    let upgraded = http_client::upgrade(stream, &url, "SPDY/3.1", headers).await;
    upgraded.map_err(io::Error::other)
}
