//! Serves `/exec` and `/attach`.
//!
//! Clients use WebSocket or SPDY. The connection to the runtime always uses SPDY, because containerd 1.6 has
//! no WebSocket subprotocol that can close stdin. A SPDY client's bytes are passed through unchanged.
//!
//! The agent itself serves an exec that has an input and no terminal, because containerd's streaming server can cut
//! that input short (`nodeagent/containerd/src/exec.rs`).

use super::Endpoints;
use super::response::{self, Response};
use super::router::Query;
use super::upgrade::{must_upgrade, no_common_protocol};
use http::{HeaderMap, HeaderValue, Request, StatusCode};
use http_client::Url;
use hyper::body::Incoming;
use kubestream::command_server::{self, Command};
use kubestream::remote_command::{SPDY_PROTOCOL, SUBPROTOCOLS, Streams, translate};
use kubestream::upgrade::{self, UpgradeRequest};
use kubestream::{Subprotocol, relay};
use nodeagent_containerd::Client;
use nodeagent_server_runtime::context::Context;
use nodeagent_server_runtime::runtime::{CONTAINERD, StreamOptions};
use std::io;
use std::sync::Arc;
use support::{BoxedIo, panics};

/// The capacity of the connection in memory to the agent's own streaming server.
const BUFFER_BYTES: usize = 128 << 10;

/// What serves a client's streams.
enum Backend {
    /// The runtime's streaming server, at this URL.
    Runtime(String),
    Agent {
        container: String,
        command: Vec<String>,
    },
}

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
    let streams = Streams {
        stdin: options.stdin,
        stdout: options.stdout,
        stderr: options.stderr,
        tty: options.tty,
    };
    let command = query.all("command");
    let backend = if target.attach {
        let url = context.runtime.attach_url(&container.id, &options).await;
        url.map(Backend::Runtime)
    } else if options.stdin && !options.tty && context.runtime_name == CONTAINERD {
        let container = container.id.clone();
        Ok(Backend::Agent { container, command })
    } else {
        let url = context.runtime.exec_url(&container.id, &command, &options).await;
        url.map(Backend::Runtime)
    };
    let backend = match backend {
        Ok(backend) => backend,
        Err(error) => return response::text(StatusCode::INTERNAL_SERVER_ERROR, error.to_string()),
    };
    match upgrade::requested(request.headers()) {
        UpgradeRequest::WebSocket { key, protocols } => match upgrade::choose(&SUBPROTOCOLS, &protocols) {
            Some(protocol) => upgrade::web_socket(&mut request, &key, protocol, move |socket| async move {
                let runtime = connect(context, backend, streams).await;
                translate(socket, Subprotocol::from_name(protocol), runtime, streams).await;
            }),
            None => no_common_protocol(),
        },
        UpgradeRequest::Spdy { protocols } => match upgrade::choose(&[SPDY_PROTOCOL], &protocols) {
            Some(protocol) => upgrade::spdy(&mut request, protocol, move |client| async move {
                match connect(context, backend, streams).await {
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

async fn connect(context: Arc<Context>, backend: Backend, streams: Streams) -> io::Result<BoxedIo> {
    match backend {
        Backend::Runtime(url) => dial(&context, &url).await,
        Backend::Agent { container, command } => {
            let (client, server) = tokio::io::duplex(BUFFER_BYTES);
            let starting = async move { start(&context, &container, &command).await };
            // The task outlives a client that leaves, so that the command gets the input that has arrived.
            panics::spawn(
                "stream",
                command_server::serve(Box::new(server), streams, starting),
            );
            Ok(Box::new(client))
        }
    }
}

async fn start(context: &Context, container: &str, command: &[String]) -> io::Result<Command> {
    let config = &context.config;
    let containerd = Client::new(&config.runtime_socket());
    let started = containerd.exec(container, command, &config.run_dir).await;
    let (process, pipes) =
        started.map_err(|error| io::Error::other(format!("failed to exec in container: {error}")))?;
    Ok(Command {
        stdin: Box::pin(pipes.stdin),
        stdout: Box::pin(pipes.stdout),
        stderr: Box::pin(pipes.stderr),
        exit_code: Box::pin(async { process.wait().await.map_err(io::Error::other) }),
    })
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
