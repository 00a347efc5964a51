//! Clients that prefer protobuf, as those of client-go do.

use crate::cluster::{Client, Cluster, DEADLINE, MAPS};
use bytes::{Buf as _, Bytes, BytesMut};
use http::Method;
use http_body_util::BodyExt as _;
use hyper::body::Incoming;
use kubeschema::protobuf;
use prost::Message as _;
use serde_json::{Value, json};

const PROTOBUF: &str = "application/vnd.kubernetes.protobuf";
const PREFERRED: &str = "application/vnd.kubernetes.protobuf, application/json";

#[derive(prost::Message)]
struct WatchEvent {
    #[prost(string, tag = "1")]
    kind: String,
    #[prost(message, required, tag = "2")]
    object: RawExtension,
}

#[derive(prost::Message)]
struct RawExtension {
    #[prost(bytes, tag = "1")]
    raw: Vec<u8>,
}

fn decode(body: &[u8]) -> Value {
    protobuf::decode(body).expect("protobuf").1.into()
}

async fn send(client: &Client, method: Method, path: &str, body: &Value) -> Value {
    let headers = [("accept", PREFERRED), ("content-type", "application/json")];
    let body = if body.is_null() {
        Bytes::new()
    } else {
        body.to_string().into()
    };
    let (_, headers, body) = client.send(method, path, &headers, body).await;
    assert_eq!(headers["content-type"], PROTOBUF, "{path}");
    decode(&body)
}

struct Watch(Incoming, BytesMut);

impl Watch {
    async fn open(client: &Client, path: &str) -> Self {
        let response = client
            .open(Method::GET, path, &[("accept", PREFERRED)], Bytes::new())
            .await;
        assert_eq!(
            response.headers()["content-type"],
            format!("{PROTOBUF};stream=watch")
        );
        Self(response.into_body(), BytesMut::new())
    }

    async fn take(&mut self, length: usize) -> BytesMut {
        while self.1.len() < length {
            let frame = tokio::time::timeout(DEADLINE, self.0.frame())
                .await
                .expect("in time");
            self.1.extend(frame.expect("open").expect("a frame").into_data());
        }
        self.1.split_to(length)
    }

    async fn next(&mut self) -> (String, Value) {
        let length = self.take(4).await.get_u32() as usize;
        let event = WatchEvent::decode(self.take(length).await).expect("an event");
        (event.kind, decode(&event.object.raw))
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn writes_reads_and_events_have_the_same_objects_as_in_json() {
    let cluster = Cluster::start().await;
    let client = cluster.client();
    let mut watch = Watch::open(&client, &format!("{MAPS}?watch=1")).await;
    for (name, bytes) in [("small", 1), ("large", 200_000)] {
        let path = format!("{MAPS}/{name}");
        let map = json!({"metadata": {"name": name}, "data": {"a": "\"é".repeat(bytes)}, "binaryData": {"b": "AP8="}});
        let created = send(&client, Method::POST, MAPS, &map).await;
        assert_eq!(client.get(&path).await.1, created);
        assert_eq!(watch.next().await, ("ADDED".to_owned(), created.clone()));
        assert_eq!(send(&client, Method::GET, &path, &Value::Null).await, created);
        let listed = send(&client, Method::GET, MAPS, &Value::Null).await;
        assert_eq!(listed["items"], client.get(MAPS).await.1["items"]);
        assert_eq!(
            send(&client, Method::DELETE, &path, &Value::Null).await["status"],
            "Success"
        );
        let (kind, deleted) = watch.next().await;
        assert_eq!((&*kind, &deleted["data"]), ("DELETED", &created["data"]));
        assert_ne!(
            deleted["metadata"]["resourceVersion"],
            created["metadata"]["resourceVersion"]
        );
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_converted_version_does_not_get_the_message_of_the_stored_one() {
    let cluster = Cluster::start().await;
    let client = cluster.client();
    let path =
        |version: &str| format!("/apis/autoscaling/{version}/namespaces/default/horizontalpodautoscalers");
    let spec = json!({"scaleTargetRef": {"apiVersion": "apps/v1", "kind": "Deployment", "name": "web"},
        "maxReplicas": 3, "targetCPUUtilizationPercentage": 40});
    client
        .create(&path("v1"), json!({"metadata": {"name": "web"}, "spec": spec}))
        .await;
    for version in ["v2", "v1", "v2"] {
        let expected = &client.get(&path(version)).await.1["items"][0]["spec"];
        let listed = send(&client, Method::GET, &path(version), &Value::Null).await;
        assert_eq!(&listed["items"][0]["spec"], expected);
        let (_, event) = Watch::open(&client, &format!("{}?watch=1", path(version)))
            .await
            .next()
            .await;
        assert_eq!(&event["spec"], expected);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn bookmarks_and_an_expired_revision_are_protobuf_too() {
    let cluster = Cluster::start().await;
    let client = cluster.client();
    let streamed = "sendInitialEvents=true&resourceVersionMatch=NotOlderThan&allowWatchBookmarks=true";
    let (kind, end) = Watch::open(&client, &format!("{MAPS}?watch=1&{streamed}"))
        .await
        .next()
        .await;
    let marked = &end["metadata"]["annotations"]["k8s.io/initial-events-end"];
    assert_eq!((&*kind, marked), ("BOOKMARK", &json!("true")));
    let old = "/api/v1/podtemplates?watch=1&resourceVersion=1";
    let (kind, status) = Watch::open(&client, old).await.next().await;
    assert_eq!((&*kind, &status["code"]), ("ERROR", &json!(410)));
}
