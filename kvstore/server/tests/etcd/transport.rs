//! What etcd's gRPC server accepts besides plain calls.

use super::harness::{channel, get_prefix, put_soon, runtime, single};
use bytes::Bytes;
use flate2::Compression;
use flate2::write::GzEncoder;
use http_body_util::{BodyExt as _, Full};
use prost::Message;
use proto::etcdserverpb::{DeleteRangeRequest, PutRequest};
use std::io::Write as _;
use tonic::codegen::Service as _;
use tonic::{Code, Status};

/// Makes a unary call, and returns the encoded response.
async fn call(
    address: &str,
    path: &str,
    message: &impl Message,
    headers: &[(&str, &str)],
) -> Result<Bytes, Code> {
    let mut content = message.encode_to_vec();
    let is_compressed = headers.iter().any(|(name, _)| *name == "grpc-encoding");
    if is_compressed {
        let mut encoder = GzEncoder::new(Vec::new(), Compression::fast());
        encoder.write_all(&content).unwrap();
        content = encoder.finish().unwrap();
    }
    let length = u32::try_from(content.len()).unwrap().to_be_bytes();
    let body = [&[u8::from(is_compressed)], &length[..], &content].concat();
    let mut request = http::Request::post(path).header("content-type", "application/grpc");
    for (name, value) in headers {
        request = request.header(*name, *value);
    }
    let request = request.body(tonic::body::Body::new(Full::from(body))).unwrap();
    let mut channel = channel(address);
    std::future::poll_fn(|cx| channel.poll_ready(cx)).await.unwrap();
    let (head, body) = channel.call(request).await.unwrap().into_parts();
    assert_eq!(head.status, 200);
    match Status::from_header_map(&head.headers) {
        Some(status) => Err(status.code()),
        None => Ok(body.collect().await.unwrap().to_bytes().split_off(5)),
    }
}

#[test]
fn requests_may_be_compressed_with_gzip_up_to_the_size_of_plain_ones() {
    const PUT: &str = "/etcdserverpb.KV/Put";
    const DELETE: &str = "/etcdserverpb.KV/DeleteRange";
    let gzip = [("grpc-encoding", "gzip")];
    let put = |bytes: usize| PutRequest {
        key: "k".into(),
        value: vec![7; bytes].into(),
        ..PutRequest::default()
    };
    let delete = |key: Vec<u8>| DeleteRangeRequest {
        key: key.into(),
        ..DeleteRangeRequest::default()
    };
    let node = single();
    let at = &node.address;
    runtime().block_on(async {
        put_soon(at, "ready", "").await;
        // A put takes the fast path, and a deletion that of all other calls.
        call(at, PUT, &put(100_000), &gzip).await.unwrap();
        assert_eq!(
            get_prefix(at, "k").await.unwrap().kvs[0].value,
            put(100_000).value
        );
        call(at, DELETE, &delete(b"k".to_vec()), &gzip).await.unwrap();
        assert_eq!(get_prefix(at, "k").await.unwrap().count, 0);

        assert_eq!(
            call(at, PUT, &put(3 << 20), &gzip).await,
            Err(Code::ResourceExhausted)
        );
        assert_eq!(
            call(at, DELETE, &delete(vec![7; 3 << 20]), &gzip).await,
            Err(Code::ResourceExhausted)
        );
        assert_eq!(
            call(at, PUT, &put(1), &[("grpc-encoding", "zstd")]).await,
            Err(Code::Unimplemented)
        );
    });
}

#[test]
fn the_health_of_all_services_is_listed_also_for_a_call_with_much_metadata() {
    let node = single();
    let at = &node.address;
    runtime().block_on(async {
        put_soon(at, "ready", "").await;
        let token = "a".repeat(100_000);
        let listed = call(at, "/grpc.health.v1.Health/List", &(), &[("trace", &token)]).await;
        // The map has the empty name and that of the KV service, each with the status 1, `SERVING`.
        let expected = b"\x0a\x04\x12\x02\x08\x01\x0a\x15\x0a\x0fetcdserverpb.KV\x12\x02\x08\x01";
        assert_eq!(listed.unwrap(), expected[..]);
    });
}
