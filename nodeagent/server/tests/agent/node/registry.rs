//! A registry that serves the image of one OCI archive under every name. Only `public` needs no password.

use http_body_util::Full;
use hyper::body::{Bytes, Incoming};
use hyper::{Request, Response};
use hyper_util::rt::{TokioExecutor, TokioIo};
use hyper_util::server::conn::auto;
use std::path::{Path, PathBuf};

/// `user:password` in base64.
pub const AUTH: &str = "dXNlcjpwYXNzd29yZA==";

/// Returns the registry's URL and the digest of the manifest.
pub async fn serve(archive: &Path) -> (String, String) {
    let root: PathBuf = archive.with_extension("unpacked");
    let file = std::fs::File::open(archive).expect("an archive");
    tar::Archive::new(file).unpack(&root).expect("unpacked");
    let index = std::fs::read(root.join("index.json")).expect("an index");
    let index: serde_json::Value = serde_json::from_slice(&index).expect("JSON");
    let digest = index["manifests"][0]["digest"].as_str().expect("a digest");
    let manifest = digest.to_owned();
    let service =
        hyper::service::service_fn(move |request| std::future::ready(respond(&root, &manifest, &request)));
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0")
        .await
        .expect("a port");
    let url = format!("http://{}", listener.local_addr().expect("an address"));
    tokio::spawn(async move {
        while let Ok((stream, _)) = listener.accept().await {
            let server = auto::Builder::new(TokioExecutor::new());
            let service = service.clone();
            tokio::spawn(async move { server.serve_connection(TokioIo::new(stream), service).await });
        }
    });
    (url, digest.to_owned())
}

/// Puts TLS in front of a registry, and returns its `host:port`. Clients need a certificate.
/// Writes `ca.pem`, `cert.pem` and `key.pem` for them into the directory.
pub async fn behind_tls(url: &str, dir: &Path) -> String {
    let mut params = rcgen::CertificateParams::default();
    params.is_ca = rcgen::IsCa::Ca(rcgen::BasicConstraints::Unconstrained);
    params.distinguished_name.push(rcgen::DnType::CommonName, "CA");
    let key = || trireme_tls::generate_key().expect("a key");
    let ca = rcgen::CertifiedIssuer::self_signed(params, key()).expect("a CA");
    let params = rcgen::CertificateParams::new(["127.0.0.1".to_owned()]);
    let key = key();
    let identity = trireme_tls::Identity {
        cert_pem: params
            .expect("a name")
            .signed_by(&key, &ca)
            .expect("a certificate")
            .pem(),
        key_pem: key.serialize_pem(),
    };
    let ca = ca.pem();
    for (name, text) in [
        ("ca.pem", &ca),
        ("cert.pem", &identity.cert_pem),
        ("key.pem", &identity.key_pem),
    ] {
        std::fs::write(dir.join(name), text).expect("a file");
    }
    // The test has a network namespace of its own.
    let address = "127.0.0.1:5443";
    let listener = support::Env::production()
        .net
        .listen(address)
        .await
        .expect("a port");
    let tls = trireme_tls::ServerTls::new(&identity, Some(&ca), true).expect("TLS");
    let mut incoming = trireme_grpc::incoming(&support::Env::production(), listener, Some(tls));
    let plain = url.trim_start_matches("http://").to_owned();
    tokio::spawn(async move {
        while let Some(accepted) = incoming.recv().await {
            let Ok(mut client) = accepted else { continue };
            let mut server = tokio::net::TcpStream::connect(&plain)
                .await
                .expect("the registry");
            tokio::spawn(async move { tokio::io::copy_bidirectional(&mut client, &mut server).await });
        }
    });
    address.to_owned()
}

fn respond(root: &Path, manifest: &str, request: &Request<Incoming>) -> http::Result<Response<Full<Bytes>>> {
    let path = request.uri().path();
    let given = request.headers().get("authorization");
    if !path.starts_with("/v2/public/") && given.is_none_or(|given| *given != format!("Basic {AUTH}")) {
        return Response::builder()
            .status(401)
            .header("www-authenticate", "Basic realm=\"test\"")
            .body(Full::default());
    }
    let digest = path.split_once("/blobs/").map_or(manifest, |(_, digest)| digest);
    let blob = std::fs::read(root.join("blobs").join(digest.replace(':', "/"))).expect("a blob");
    Response::builder()
        .header("content-type", "application/vnd.oci.image.manifest.v1+json")
        .header("content-length", blob.len())
        .header("docker-content-digest", digest)
        .body(blob.into())
}
