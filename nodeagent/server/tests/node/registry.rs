//! A registry that serves the image of one OCI archive under every name. Only `public` needs no password.

use http_body_util::Full;
use hyper::body::{Bytes, Incoming};
use hyper::{Request, Response};
use hyper_util::rt::TokioIo;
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
            let server = hyper::server::conn::http1::Builder::new();
            tokio::spawn(server.serve_connection(TokioIo::new(stream), service.clone()));
        }
    });
    (url, digest.to_owned())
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
