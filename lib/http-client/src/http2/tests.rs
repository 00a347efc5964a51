use crate::{HttpError, MAX_BODY_BYTES, Response, Url, headers, probe};
use futures::{FutureExt as _, stream};
use http::header::HOST;
use http::{Request, Version};
use http_body_util::combinators::BoxBody;
use http_body_util::{BodyExt as _, Full, StreamBody};
use hyper::body::{Bytes, Incoming};
use hyper::service::service_fn;
use hyper_util::rt::{TokioExecutor, TokioIo};
use hyper_util::server::conn::auto;
use rustls::ServerConfig;
use rustls_pki_types::pem::PemObject as _;
use rustls_pki_types::{CertificateDer, PrivateKeyDer};
use std::sync::Arc;
use std::time::Duration;
use support::BoxedIo;
use tokio::io::duplex;
use tokio::runtime::Handle;
use tokio::time::{sleep, timeout};
use tokio_rustls::TlsAcceptor;
use trireme_tls::{CertificateRequest, Usage, self_signed};

const SECOND: Duration = Duration::from_secs(1);

fn acceptor(alpn: &[&str]) -> TlsAcceptor {
    let request = CertificateRequest {
        common_name: "pod".to_owned(),
        organizations: Vec::new(),
        subject_alt_names: vec!["pod".to_owned()],
        usage: Usage::Server,
        validity: SECOND,
    };
    let identity = self_signed(&request, "2026-01-01T00:00:00Z".parse().unwrap()).unwrap();
    let certificate = CertificateDer::from_pem_slice(identity.cert_pem.as_bytes()).unwrap();
    let key = PrivateKeyDer::from_pem_slice(identity.key_pem.as_bytes()).unwrap();
    let mut config = ServerConfig::builder_with_provider(Arc::new(trireme_tls::crypto_provider()))
        .with_safe_default_protocol_versions()
        .unwrap()
        .with_no_client_auth()
        .with_single_cert(vec![certificate], key)
        .unwrap();
    config.alpn_protocols = alpn.iter().map(|name| name.as_bytes().to_vec()).collect();
    TlsAcceptor::from(Arc::new(config))
}

/// Describes the request, unless its path asks for something else.
async fn respond(request: Request<Incoming>) -> http::Result<http::Response<BoxBody<Bytes, !>>> {
    let response = http::Response::builder();
    let text = |text: String| Full::new(Bytes::from(text)).boxed();
    match request.uri().path() {
        "/silent" => std::future::pending().await,
        "/unfinished" => response.body(StreamBody::new(stream::pending()).boxed()),
        "/moved" => response
            .status(302)
            .header("location", "/a")
            .body(text(String::new())),
        "/large" => response
            .header("a", "x".repeat(100 << 10))
            .body(text("x".repeat(4 << 20))),
        _ => {
            assert_eq!(
                request.headers().contains_key(HOST),
                request.version() == Version::HTTP_11
            );
            response.body(text(format!("{:?} {}", request.version(), request.uri())))
        }
    }
}

/// Probes a server that knows the protocols in `alpn`.
async fn ask(alpn: &[&str], path: &str, host: &str) -> Result<Response, HttpError> {
    let acceptor = acceptor(alpn);
    let dial = |_| {
        let (client, server) = duplex(1 << 16);
        let accepting = acceptor.accept(server);
        tokio::spawn(async move {
            let stream = TokioIo::new(accepting.await.unwrap());
            let builder = auto::Builder::new(TokioExecutor::new());
            let _ = builder.serve_connection(stream, service_fn(respond)).await;
        });
        std::future::ready(Ok(Box::new(client) as BoxedIo)).boxed()
    };
    let headers = headers(&[("Host".to_owned(), host.to_owned())], "test")?;
    probe(&dial, &mut Url::from_action(true, "pod", 443, path), headers).await
}

#[tokio::test(start_paused = true)]
async fn a_probe_uses_the_protocol_that_the_server_chooses() {
    for (alpn, path, host, expected) in [
        (&["h2"][..], "/a?b", "", "HTTP/2.0 https://pod:443/a?b"),
        (&["h2"], "/moved", "shop", "HTTP/2.0 https://shop/a"),
        (&["h2"], "/large", "", &"x".repeat(MAX_BODY_BYTES)),
        (&["http/1.1"], "/a", "", "HTTP/1.1 /a"),
        (&[], "/a", "", "HTTP/1.1 /a"),
    ] {
        let response = ask(alpn, path, host).await.expect(path);
        assert_eq!(response.text().await.expect(path), expected);
    }
    std::assert_matches!(ask(&["h2"], "/", "a b").await.err(), Some(HttpError::Header(_)));
}

#[tokio::test(start_paused = true)]
async fn no_task_outlives_a_probe() {
    let tasks = || Handle::current().metrics().num_alive_tasks();
    for (path, is_complete) in [
        ("/a", true),
        ("/large", true),
        ("/silent", false),
        ("/unfinished", false),
    ] {
        let read = async { ask(&["h2"], path, "").await.unwrap().text().await.unwrap() };
        assert_eq!(timeout(SECOND, read).await.is_ok(), is_complete, "{path}");
        // Paused time passes only once all tasks are idle. The server's tasks end with the connection.
        sleep(SECOND).await;
        assert_eq!(tasks(), 0, "{path}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_server_that_stops_reading_cannot_keep_the_connection() {
    // The pipe has room for the preface, but not for the request.
    let (client, _server) = duplex(32);
    let url = Url::from_action(true, "pod", 443, "/");
    let request = crate::request(http::Method::GET, &url, http::HeaderMap::new()).unwrap();
    assert!(
        timeout(SECOND, super::send(Box::new(client), request))
            .await
            .is_err()
    );
    sleep(SECOND).await;
    assert_eq!(Handle::current().metrics().num_alive_tasks(), 0);
}
