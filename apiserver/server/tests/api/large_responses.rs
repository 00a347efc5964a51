//! Large lists and watches cost little memory, however slowly they are read.

use crate::cluster::{Client, Cluster, MAPS, until};
use crate::routes::{rule, user_with};
use bytes::Bytes;
use http::{Method, Request};
use http_body_util::Empty;
use hyper_util::rt::{TokioExecutor, TokioIo};
use serde_json::{Value, json};
use std::io::Read as _;
use support::{Network as _, TokioNetwork};
use trireme_tls::{ClientTls, Usage};

const JSON: &str = "application/json";
const YAML: &str = "application/yaml";
const PROTOBUF: &str = "application/vnd.kubernetes.protobuf";
const TABLE: &str = "application/json;as=Table;v=v1;g=meta.k8s.io";

async fn add_map(client: &Client, number: usize, bytes: usize) -> Value {
    // Empty lines at the end are the hard case for YAML.
    let map =
        json!({"metadata": {"name": format!("m{number}")}, "data": {"a": "x".repeat(bytes), "z": "z\n\n"}});
    client.create(MAPS, map).await
}

async fn bytes_in_flight(client: &Client) -> usize {
    client.gauge("trireme_apiserver_response_bytes_in_flight").await
}

async fn list(client: &Client, accept: &str, query: &str) -> Value {
    let headers = [("accept", accept), ("accept-encoding", "gzip")];
    let (_, headers, mut body) = client
        .send(Method::GET, &format!("{MAPS}?{query}"), &headers, Bytes::new())
        .await;
    assert!(body.len() < 128 << 10, "large lists are compressed");
    if headers.contains_key("content-encoding") {
        let mut plain = Vec::new();
        flate2::read::GzDecoder::new(&*body)
            .read_to_end(&mut plain)
            .expect("gzip");
        body = plain.into();
    }
    match accept {
        YAML => apiserver_core::field_validation::parse_yaml(&body, None)
            .expect("YAML")
            .value
            .into(),
        PROTOBUF => kubeschema::protobuf::decode(&body).expect("protobuf").1.into(),
        _ => serde_json::from_slice(&body).expect("JSON"),
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn lists_of_any_size_have_the_same_items_in_every_encoding() {
    let cluster = Cluster::start().await;
    let client = cluster.client();
    let mut expected = Vec::new();
    for (number, bytes) in [1, 70_000, 70_000, 1, 1].into_iter().enumerate() {
        for (accept, query) in [
            (JSON, ""),
            (JSON, "pretty=1"),
            (YAML, ""),
            (PROTOBUF, ""),
            (TABLE, "includeObject=Object"),
        ] {
            let list = list(&client, accept, query).await;
            assert!(list["metadata"]["resourceVersion"].is_string(), "{accept}");
            let items = list
                .get("rows")
                .unwrap_or(&list["items"])
                .as_array()
                .into_iter()
                .flatten();
            let data = items.map(|item| &item.get("object").unwrap_or(item)["data"]);
            assert!(data.eq(&expected), "{number} items as {accept} {query}");
        }
        expected.push(add_map(&client, number, bytes).await["data"].take());
    }
}

#[tokio::test(flavor = "multi_thread")]
#[allow(clippy::disallowed_methods, reason = "the test controls the connection")]
async fn a_user_who_reads_nothing_holds_little_memory_and_then_gets_429() {
    let cluster = Cluster::start().await;
    let admin = cluster.client();
    for number in 0..8 {
        add_map(&admin, number, 1_000_000).await;
    }
    let viewer = user_with(
        &cluster,
        "viewer",
        Some("default"),
        &[rule(&["get", "list", "watch"], "configmaps")],
    )
    .await;
    // With a window of one byte, no buffer of the kernel takes a response.
    let identity = cluster.issue("viewer", "people", Usage::Client);
    let tls = ClientTls::with_alpn(cluster.ca.cert_pem(), Some(&identity), &[b"h2"]).expect("TLS");
    let stream = TokioNetwork.connect(&viewer.address).await.expect("a connection");
    let stream = TokioIo::new(tls.connect(&viewer.address, stream).await.expect("a handshake"));
    let mut http2 = hyper::client::conn::http2::Builder::new(TokioExecutor::new());
    let (mut sender, connection) = http2
        .initial_stream_window_size(1)
        .handshake(stream)
        .await
        .expect("HTTP/2");
    tokio::spawn(connection);
    let mut unread = Vec::new();
    let mut open = async |rest: &str, accept: &str| {
        let request =
            Request::get(format!("https://{}{MAPS}{rest}", viewer.address)).header("accept", accept);
        let request = request.body(Empty::<Bytes>::new()).expect("a request");
        let response = sender.send_request(request).await.expect("a response");
        let code = response.status().as_u16();
        unread.push(response);
        code
    };
    for rest in ["?includeObject=Object", "?includeObject=Object&watch=1"] {
        for accept in [JSON, YAML, TABLE] {
            assert_eq!(open(rest, accept).await, 200);
        }
    }
    assert!(
        bytes_in_flight(&admin).await < 16_000_000,
        "the six responses have 48 MB"
    );
    let mut codes = Vec::new();
    for _ in 0..140 {
        codes.push(open("/m0?resourceVersion=0", JSON).await);
    }
    codes.dedup();
    assert_eq!(codes, [200, 429]);
    for (rest, accept) in [("", JSON), ("", PROTOBUF), ("?watch=1", JSON)] {
        assert_eq!(open(rest, accept).await, 429);
    }
    assert_eq!(admin.text(MAPS).await.0, 200);
    drop(unread);
    until("the memory is free", async || bytes_in_flight(&admin).await == 0).await;
    assert_eq!(viewer.text(MAPS).await.0, 200);
}
