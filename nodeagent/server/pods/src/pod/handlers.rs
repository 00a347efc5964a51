//! Executes the actions of probes and lifecycle hooks: exec, HTTP, TCP and gRPC.
//!
//! Follows `pkg/probe`, and `prober/prober.go` and `lifecycle/handlers.go` in `pkg/kubelet` (1.36).

use anyhow::{Context as _, anyhow};
use futures::FutureExt as _;
use futures::future::BoxFuture;
use http::HeaderValue;
use http::header::{ACCEPT_ENCODING, AUTHORIZATION, CONNECTION, RANGE};
use http_client::{Dial, HttpError, Url};
use kuberules::names::quote;
use nodeagent_core::{HandlerTarget, PodModel, ProbeOutcome};
use nodeagent_server_runtime::context::Context;
use nodeagent_server_runtime::runtime::RuntimeError;
use std::io;
use std::time::Duration;
use support::BoxedIo;
use tokio::time::{Instant, timeout};

/// The maximum number of bytes of a command's output that a message contains.
const MAX_OUTPUT: usize = 4096;
/// How often a probe is run in a row while its outcome is unknown.
const MAX_ATTEMPTS: usize = 3;
const PROBE_AGENT: &str = "kube-probe/1.36";
const HOOK_AGENT: &str = "kube-lifecycle/1.36";

type Headers = [(String, String)];

/// How a hook's request has reached the container.
#[derive(Debug, PartialEq, Eq)]
enum Delivery {
    AsSpecified,
    WithoutTls,
}

/// Runs a probe.
pub(super) async fn probe(
    context: &Context,
    id: &str,
    pod_ips: &[String],
    target: &HandlerTarget,
    limit: Duration,
) -> ProbeOutcome {
    let mut attempts = 1;
    loop {
        match attempt(context, id, pod_ips, target, limit).await {
            ProbeOutcome::Unknown(_) if attempts < MAX_ATTEMPTS => attempts += 1,
            outcome => return outcome,
        }
    }
}

/// Runs a lifecycle hook.
///
/// # Errors
/// When the hook fails or times out. The message is meant for users.
pub(super) async fn run_hook(
    context: &Context,
    model: &PodModel,
    id: &str,
    pod_ips: &[String],
    target: &HandlerTarget,
    limit: Duration,
) -> anyhow::Result<()> {
    match target {
        HandlerTarget::Sleep(time) => tokio::time::sleep((*time).min(limit)).await,
        HandlerTarget::Http {
            https,
            host,
            port,
            path,
            headers,
        } => {
            let url = Url::from_action(*https, host_of(host.as_ref(), pod_ips), *port, path);
            let dial = dialer(context);
            let sent = timeout(limit, http_hook(&dial, &url, headers)).await;
            let sent = sent.map_err(|_| anyhow!("Get \"{url}\": context deadline exceeded"))?;
            if sent.with_context(|| format!("Get \"{url}\""))? == Delivery::WithoutTls {
                let text = format!(
                    "request to HTTPS lifecycle hook {} got HTTP response, retry with HTTP succeeded",
                    url.address()
                );
                context.warn(model, None, "LifecycleHTTPFallback", &text);
            }
        }
        HandlerTarget::Exec(command) => {
            let ran = timeout(limit, context.runtime.exec(id, command, Duration::ZERO)).await?;
            let output = ran.map_err(|error| anyhow!("{}, message: \"\"", error.with_code()))?;
            let command = command.join(" ");
            let code = output.exit_code;
            let errors = excerpt(&output.stderr);
            let all = quote(&(excerpt(&output.stdout) + &errors));
            anyhow::ensure!(
                code == 0,
                "command '{command}' exited with {code}: {errors}, message: {all}"
            );
        }
        HandlerTarget::NoPort(port) => anyhow::bail!(no_port(port)),
        _ => anyhow::bail!("invalid handler"),
    }
    Ok(())
}

async fn attempt(
    context: &Context,
    id: &str,
    pod_ips: &[String],
    target: &HandlerTarget,
    limit: Duration,
) -> ProbeOutcome {
    match target {
        HandlerTarget::Exec(command) => exec_probe(context, id, command, limit).await,
        HandlerTarget::Sleep(_) => ProbeOutcome::Success,
        HandlerTarget::TooLarge(error) => ProbeOutcome::Unknown(error.to_string()),
        HandlerTarget::NoPort(port) => ProbeOutcome::Unknown(no_port(port)),
        _ if context.config.simulated.is_some() => ProbeOutcome::Success,
        HandlerTarget::Http {
            https,
            host,
            port,
            path,
            headers,
        } => {
            let url = Url::from_action(*https, host_of(host.as_ref(), pod_ips), *port, path);
            let dial = dialer(context);
            http_probe(&dial, &url, headers, limit).await
        }
        HandlerTarget::Tcp { host, port } => {
            tcp_probe(context, host_of(host.as_ref(), pod_ips), *port, None, limit).await
        }
        HandlerTarget::Grpc { port, service } => {
            tcp_probe(context, host_of(None, pod_ips), *port, Some(service), limit).await
        }
    }
}

/// The kubelet reads the name of a port that the container doesn't have as a number.
fn no_port(name: &str) -> String {
    format!("strconv.Atoi: parsing {name:?}: invalid syntax")
}

fn excerpt(output: &[u8]) -> String {
    String::from_utf8_lossy(&output[..output.len().min(MAX_OUTPUT)]).into_owned()
}

async fn exec_probe(context: &Context, id: &str, command: &[String], limit: Duration) -> ProbeOutcome {
    match context.runtime.exec(id, command, limit).await {
        Ok(output) if output.exit_code == 0 => ProbeOutcome::Success,
        Ok(mut output) => {
            output.stdout.extend_from_slice(&output.stderr);
            ProbeOutcome::Failure(excerpt(&output.stdout))
        }
        Err(RuntimeError::TimedOut) => ProbeOutcome::Failure(format!(
            "command timed out: {} timed out after {}",
            quote(&command.join(" ")),
            duration::format(i64::try_from(limit.as_nanos()).unwrap_or(i64::MAX))
        )),
        // The command couldn't be run, which says nothing about the container's health.
        // Upstream ignores this too.
        Err(error) => ProbeOutcome::Unknown(error.with_code()),
    }
}

/// Connects, and checks the health of `grpc_service` if there is one.
async fn tcp_probe(
    context: &Context,
    host: &str,
    port: u16,
    grpc_service: Option<&str>,
    limit: Duration,
) -> ProbeOutcome {
    let address = if host.contains(':') {
        format!("[{host}]:{port}")
    } else {
        format!("{host}:{port}")
    };
    let check = async {
        let stream = dial(context, &address).await;
        let stream = stream.with_context(|| format!("dial tcp {address}"))?;
        if let Some(service) = grpc_service {
            crate::grpc_health::check(stream, service).await?;
        }
        anyhow::Ok(())
    };
    ProbeOutcome::Failure(match timeout(limit, check).await {
        Ok(Ok(())) => return ProbeOutcome::Success,
        Ok(Err(error)) => format!("{error:#}"),
        Err(_) if grpc_service.is_some() => format!("timeout: health rpc did not complete within {limit:?}"),
        Err(_) => format!("dial tcp {address}: i/o timeout"),
    })
}

async fn http_probe(dial: &Dial<'_>, url: &Url, headers: &Headers, limit: Duration) -> ProbeOutcome {
    let started = Instant::now();
    let mut url = url.clone();
    let get = async { http_client::probe(dial, &mut url, http_client::headers(headers, PROBE_AGENT)?).await };
    let response = timeout(limit, get).await;
    let explain = |error: HttpError| match &error {
        HttpError::Redirects(location) => format!("Get {location:?}: {error}"),
        _ => format!("Get \"{url}\": {:#}", anyhow!(error)),
    };
    let timed_out =
        |step| format!("Get \"{url}\": context deadline exceeded (Client.Timeout exceeded while {step})");
    let response = match response {
        Ok(Ok(response)) => response,
        Ok(Err(error)) => return ProbeOutcome::Failure(explain(error)),
        Err(_) => return ProbeOutcome::Failure(timed_out("awaiting headers")),
    };
    let status = response.status().as_u16();
    match (
        timeout(limit.saturating_sub(started.elapsed()), response.text()).await,
        status,
    ) {
        // The kubelet discards the result of a probe whose body can't be read.
        (Err(_), _) => ProbeOutcome::Unknown(timed_out("reading body")),
        (Ok(Err(error)), _) => ProbeOutcome::Unknown(explain(error)),
        (Ok(Ok(_)), 200..=299) => ProbeOutcome::Success,
        (Ok(Ok(body)), 300..=399) => {
            ProbeOutcome::Warning(format!("Probe terminated redirects, Response body: {body}"))
        }
        _ => ProbeOutcome::Failure(format!("HTTP probe failed with statuscode: {status}")),
    }
}

/// Sends a hook's request. Any response is a success.
/// If the server doesn't speak TLS, the request is repeated without TLS and without credentials.
async fn http_hook(dial: &Dial<'_>, url: &Url, given: &Headers) -> Result<Delivery, HttpError> {
    let mut headers = http_client::headers(given, HOOK_AGENT)?;
    // Unlike its probes, the kubelet's hooks have Go's defaults: keep-alive and compression.
    if !given
        .iter()
        .any(|(name, _)| name.eq_ignore_ascii_case("connection"))
    {
        headers.remove(CONNECTION);
    }
    if !headers.contains_key(RANGE) && !headers.contains_key(ACCEPT_ENCODING) {
        headers.insert(ACCEPT_ENCODING, HeaderValue::from_static("gzip"));
    }
    let (response, delivery) = match http_client::get(dial, &mut url.clone(), headers.clone()).await {
        Err(HttpError::NotTls) => {
            let mut plain = url.clone();
            plain.is_https = false;
            headers.remove(AUTHORIZATION);
            (
                http_client::get(dial, &mut plain, headers).await?,
                Delivery::WithoutTls,
            )
        }
        response => (response?, Delivery::AsSpecified),
    };
    // The container may end while it sends the body.
    let _ = response.text().await;
    Ok(delivery)
}

fn host_of<'a>(given: Option<&'a String>, pod_ips: &'a [String]) -> &'a str {
    given.or(pod_ips.first()).map_or("", String::as_str)
}

/// Connects, with Go's words for the usual errors.
async fn dial(context: &Context, address: &str) -> io::Result<BoxedIo> {
    context.host.dial(address).await.map_err(|error| {
        let text = match error.kind() {
            io::ErrorKind::ConnectionRefused => "connect: connection refused",
            io::ErrorKind::HostUnreachable => "connect: no route to host",
            io::ErrorKind::NetworkUnreachable => "connect: network is unreachable",
            _ => return error,
        };
        io::Error::new(error.kind(), text)
    })
}

fn dialer<'a>(context: &'a Context) -> impl Fn(String) -> BoxFuture<'a, io::Result<BoxedIo>> {
    move |address| async move { dial(context, &address).await }.boxed()
}

#[cfg(test)]
mod tests {
    use super::{BoxedIo, Delivery, Duration, ProbeOutcome, Url, http_hook, http_probe};
    use futures::FutureExt as _;
    use parking_lot::Mutex;
    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _, DuplexStream, duplex};

    /// Connects to a server that sends `response` and keeps the connection open.
    async fn connect(response: &str, servers: &Mutex<Vec<DuplexStream>>) -> std::io::Result<BoxedIo> {
        let (client, mut server) = duplex(4096);
        server.write_all(response.as_bytes()).await?;
        servers.lock().push(server);
        Ok(Box::new(client))
    }

    #[tokio::test(start_paused = true)]
    async fn a_probe_is_judged_once_its_body_is_read() {
        let url = Url::from_action(false, "pod", 80, "/");
        let servers = Mutex::default();
        for (rest, expected) in [
            ("200 OK\r\nContent-Length: 2\r\n\r\nok", "Success"),
            ("200 OK\r\nContent-Length: 3\r\n\r\nok", "Unknown"),
            ("200 OK\r\n", "Failure"),
            (
                "302 Found\r\nLocation: /a\r\nContent-Length: 0\r\n\r\n",
                r#"Failure("Get \"/a\": stopped"#,
            ),
            ("304 Same\r\n\r\n", "Warning"),
            ("400 No\r\nContent-Length: 0\r\n\r\n", "Failure"),
        ] {
            let response = format!("HTTP/1.1 {rest}");
            let dial = |_| connect(&response, &servers).boxed();
            let outcome: ProbeOutcome = http_probe(&dial, &url, &[], Duration::from_secs(1)).await;
            assert!(
                format!("{outcome:?}").starts_with(expected),
                "{rest}: {outcome:?}"
            );
        }
    }

    #[tokio::test]
    async fn a_probe_offers_http2_and_a_hook_does_not() {
        let url = Url::from_action(true, "pod", 443, "/");
        let servers = Mutex::default();
        let dial = |_| connect("HTTP/1.1 400 No\r\nContent-Length: 0\r\n\r\n", &servers).boxed();
        http_probe(&dial, &url, &[], Duration::from_secs(60)).await;
        http_hook(&dial, &url, &[]).await.unwrap();
        let protocols = b"\x02h2\x08http/1.1";
        for expected in [true, false] {
            let (mut server, mut hello) = (servers.lock().remove(0), Vec::new());
            server.read_to_end(&mut hello).await.unwrap();
            assert_eq!(
                hello.windows(protocols.len()).any(|bytes| bytes == protocols),
                expected
            );
        }
    }

    #[tokio::test]
    async fn a_hook_that_falls_back_to_plain_http_sends_no_credentials() {
        let url = Url::from_action(true, "pod", 80, "/");
        let servers = Mutex::default();
        let dial = |_| connect("HTTP/1.1 400 No\r\nContent-Length: 0\r\n\r\n", &servers).boxed();
        let headers = [("authorization".to_owned(), "secret".to_owned())];
        assert_eq!(
            http_hook(&dial, &url, &headers).await.unwrap(),
            Delivery::WithoutTls
        );
        let (mut plain, mut request) = (servers.lock().remove(1), String::new());
        plain.read_to_string(&mut request).await.unwrap();
        assert!(request.contains("Accept-Encoding: gzip") && !request.contains("Connection"));
        assert!(
            request.contains("kube-lifecycle/") && !request.contains("secret"),
            "{request}"
        );
    }
}
