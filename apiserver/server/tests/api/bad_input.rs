//! Invalid requests get upstream's code, reason and message, and change nothing.

use crate::cluster::{Cluster, DEFAULT, MAPS, PODS};
use crate::pods::with_running_pod;
use bytes::Bytes;
use http::{Method, StatusCode};
use serde_json::{Value, json};

#[tokio::test(flavor = "multi_thread")]
async fn wrong_requests_are_rejected_and_change_nothing() {
    let cluster = Cluster::start().await;
    let client = cluster.client();
    let post = async |content_type: &'static str, body: &'static str, query: &str| {
        let path = format!("{MAPS}?{query}");
        let (status, _, body) = client
            .send(
                Method::POST,
                &path,
                &[("content-type", content_type)],
                Bytes::from(body),
            )
            .await;
        let value: Value = serde_json::from_slice(&body).expect("a Status");
        (
            status.as_u16(),
            value["reason"].as_str().unwrap_or_default().to_owned(),
            value,
        )
    };
    let (code, reason, status) = post("application/json", "{\"metadata\":", "").await;
    assert_eq!((code, reason.as_str()), (400, "BadRequest"), "{status}");
    let unknown = r#"{"metadata":{"name":"x"},"dta":{"a":"b"}}"#;
    let (code, reason, status) = post("application/json", unknown, "fieldValidation=Strict").await;
    assert_eq!((code, reason.as_str()), (400, "BadRequest"));
    assert!(
        status["message"]
            .as_str()
            .is_some_and(|text| text.contains("strict decoding error: unknown field \"dta\"")),
        "{status}"
    );
    let (code, reason, _) = post(
        "application/json",
        r#"{"metadata":{"name":"x"},"data":{"a":1}}"#,
        "",
    )
    .await;
    assert_eq!((code, reason.as_str()), (400, "BadRequest"));
    let (code, reason, _) = post("text/html", "x", "").await;
    assert_eq!((code, reason.as_str()), (415, "UnsupportedMediaType"));
    let (code, reason, status) = post("application/json", r#"{"metadata":{"name":"Bad_Name"}}"#, "").await;
    assert_eq!((code, reason.as_str()), (422, "Invalid"));
    assert_eq!(status["details"]["causes"][0]["field"], "metadata.name");
    let (code, reason, _) = post("application/vnd.kubernetes.protobuf", "k8s", "").await;
    assert_eq!((code, reason.as_str()), (400, "BadRequest"));
    let large = Bytes::from(vec![b' '; (3 << 20) + 1]);
    let (status, ..) = client.send(Method::POST, MAPS, &[], large).await;
    assert_eq!(status, StatusCode::PAYLOAD_TOO_LARGE);
    let (status, _, text) = client
        .send(Method::GET, MAPS, &[("accept", "text/html")], Bytes::new())
        .await;
    assert_eq!(status, StatusCode::NOT_ACCEPTABLE, "{text:?}");
    assert_eq!(client.get("/api/v1/namespaces/default/nonsense").await.0, 404);
    assert_eq!(
        client.get("/api/v1/namespaces/default/configmaps/a%2Fb").await.0,
        400
    );
    let (code, status) = client.get("/api/v1/namespaces/default/configmaps/absent").await;
    assert_eq!(
        (code, &status["message"]),
        (404, &json!("configmaps \"absent\" not found"))
    );
    assert_eq!(
        client.get("/api/v1/pods?fieldSelector=spec.nonsense%3Dx").await.0,
        400
    );
    assert_eq!(client.get("/api/v1/pods?labelSelector=%3Dx").await.0, 400);
    let (code, status) = client
        .post(
            "/api/v1/namespaces/absent/configmaps",
            json!({"metadata": {"name": "x"}}),
        )
        .await;
    assert_eq!(
        (code, &status["message"]),
        (404, &json!("namespaces \"absent\" not found"))
    );
    let one = format!("{MAPS}/x");
    for (method, path) in [
        (Method::PUT, MAPS),
        (Method::PATCH, MAPS),
        (Method::POST, one.as_str()),
    ] {
        let (code, status) = client
            .json(method, path, &json!({"metadata": {"name": "x"}}))
            .await;
        assert_eq!(
            (code, &status["reason"]),
            (405, &json!("MethodNotAllowed")),
            "{path}"
        );
    }
    let (_, list) = client.get(MAPS).await;
    assert_eq!(list["items"], json!([]), "nothing was written");
}

#[tokio::test(flavor = "multi_thread")]
async fn extreme_numbers_in_requests_cause_no_internal_error() {
    let cluster = Cluster::start().await;
    crate::pods::with_running_pod(&cluster).await;
    let client = cluster.client();
    let pods = "/api/v1/namespaces/default/pods";
    for number in [i64::MAX, i64::MAX / 1000, 999_999_999_999, -1, i64::MIN] {
        let mut watch = client
            .watch(&format!(
                "{pods}?watch=1&allowWatchBookmarks=1&timeoutSeconds={number}"
            ))
            .await;
        assert_eq!(watch.next_name().await.1, "p");
        let grace = json!({"gracePeriodSeconds": number});
        let expiration = json!({"expirationSeconds": number});
        for (method, path, body) in [
            (
                Method::GET,
                format!("{pods}?limit={number}&timeoutSeconds={number}"),
                Value::Null,
            ),
            (Method::GET, format!("{pods}?timeout={number}s"), Value::Null),
            (
                Method::POST,
                format!("{pods}/p/eviction?dryRun=All"),
                json!({"deleteOptions": grace}),
            ),
            (Method::DELETE, format!("{pods}/p"), grace),
            (
                Method::POST,
                "/api/v1/namespaces/default/serviceaccounts/default/token".to_owned(),
                json!({"spec": expiration}),
            ),
        ] {
            let (code, status) = client.json(method, &path, &body).await;
            assert!(code < 500, "{path} {body}: {status}");
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn metadata_and_types_are_checked_on_every_route() {
    let cluster = Cluster::start().await;
    let client = cluster.client();
    with_running_pod(&cluster).await;
    for (route, patch, words) in [
        (
            "/status",
            json!({"metadata": {"finalizers": ["nodomain"]}}),
            "metadata.finalizers[0]",
        ),
        (
            "/resize",
            json!({"metadata": {"generateName": "A"}}),
            "metadata.generateName",
        ),
        (
            "/ephemeralcontainers",
            json!({"metadata": {"generateName": "A"}}),
            "metadata.generateName",
        ),
        ("", json!({"kind": 1}), "kind must be a string"),
        (
            "/status",
            json!({"apiVersion": {}}),
            "apiVersion must be a string",
        ),
    ] {
        let (code, status) = client.merge(&format!("{PODS}/p{route}"), &patch).await;
        assert!(
            code == 422 && status.to_string().contains(words),
            "{route} {patch}: {status}"
        );
    }
    let secrets = format!("{DEFAULT}/secrets");
    for secret in [json!({"kind": []}), json!({"data": {"a": [256]}})] {
        assert_eq!(client.post(&secrets, secret).await.0, 400);
    }
    let odd = r#"{"metadata": {"name": "s", "generation": -0}, "data": {"a": [], "b": [104, 105]}}"#;
    let (.., body) = client.send(Method::POST, &secrets, &[], odd.into()).await;
    let secret: Value = serde_json::from_slice(&body).expect("JSON");
    assert_eq!(secret["data"], json!({"a": "", "b": "aGk="}), "{secret}");
}
