//! Writes that depend on the term of a leader.

use crate::cluster::{ACCOUNTS, Client, Cluster, MAPS, PODS};
use http::Method;
use serde_json::{Value, json};
use trireme_tls::Usage;

const LEASES: &str = "/apis/coordination.k8s.io/v1/namespaces/kube-system/leases";
const KEY: &str = "/registry/coordination.k8s.io/leases/kube-system/l";
const ACQUIRED: &str = "2026-01-01T00:00:00.000000Z";

async fn fenced(client: &Client, holder: &str, method: Method, path: &str, body: &Value) -> u16 {
    let fence = format!("kube-system/l {ACQUIRED} {holder}");
    let kind = match method {
        Method::PATCH => "application/merge-patch+json",
        _ => "application/json",
    };
    let headers = [("content-type", kind), ("trireme-fence", &fence)];
    let (status, headers, _) = client.send(method, path, &headers, body.to_string().into()).await;
    assert!(headers.contains_key("trireme-fence"));
    status.as_u16()
}

async fn create(client: &Client, holder: &str) -> u16 {
    let map = json!({"metadata": {"generateName": "m-"}});
    fenced(client, holder, Method::POST, MAPS, &map).await
}

#[tokio::test(flavor = "multi_thread")]
async fn every_kind_of_write_is_stored_only_during_its_term() {
    let cluster = Cluster::start_on_etcd().await;
    let client = &cluster.client();
    assert_eq!(create(client, "a").await, 409, "there is no Lease");
    let lease = json!({"metadata": {"name": "l", "annotations": {"trireme/lease-duration-ms": "1700 a"}},
        "spec": {"holderIdentity": "a", "acquireTime": ACQUIRED, "leaseDurationSeconds": 10}});
    client.create(LEASES, lease).await;
    let lease = format!("{LEASES}/l");
    let change_lease = async |spec: Value| {
        let patch = json!({"spec": spec});
        let patched = client.merge(&lease, &patch);
        assert_eq!(patched.await.0, 200);
    };
    client.create_named(ACCOUNTS, "default").await;
    let pod = json!({"metadata": {"name": "p"}, "spec": {"containers": [{"name": "c", "image": "i"}]}});
    let binding =
        json!({"kind": "Binding", "apiVersion": "v1", "metadata": {"name": "p"}, "target": {"name": "n"}});
    let eviction = json!({"kind": "Eviction", "apiVersion": "policy/v1", "metadata": {"name": "p"}});
    let writes = [
        (Method::POST, "", pod.clone(), 201),
        (
            Method::PATCH,
            "/p",
            json!({"metadata": {"labels": {"a": "b"}}}),
            200,
        ),
        (
            Method::PATCH,
            "/p/status",
            json!({"status": {"message": "m"}}),
            200,
        ),
        (Method::POST, "/p/binding", binding, 201),
        (Method::POST, "/p/eviction", eviction, 201),
        (Method::DELETE, "/p", json!({"gracePeriodSeconds": 0}), 200),
        (Method::POST, "", pod, 201),
        (Method::DELETE, "", json!({}), 200),
    ];
    for (number, (method, path, body, code)) in writes.into_iter().enumerate() {
        change_lease(json!({"leaseDurationSeconds": 20 + number})).await;
        let path = format!("{PODS}{path}");
        let before = client.get(PODS).await.1;
        assert_eq!(
            fenced(client, "b", method.clone(), &path, &body).await,
            409,
            "{method} {path}"
        );
        assert_eq!(client.get(PODS).await.1["items"], before["items"]);
        assert_eq!(
            fenced(client, "a", method.clone(), &path, &body).await,
            code,
            "{method} {path}"
        );
    }

    // Renewals leave the beginning of the value alone, which is what the store compares.
    let stored = cluster.etcd().try_etcdctl(&["get", "--print-value-only", KEY]);
    let beginning = format!(r#""spec":{{"holderIdentity":"a","acquireTime":"{ACQUIRED}""#);
    assert_eq!(stored.expect("a value").find(&beginning), Some(54));

    // Another API server renews the Lease and then hands it over. It stores the fields in another order.
    let mut stored = client.get(&lease).await.1;
    stored["metadata"]
        .as_object_mut()
        .expect("metadata")
        .remove("resourceVersion");
    for (holder, code) in [("a", 201), ("stock", 409)] {
        stored["spec"]["holderIdentity"] = json!(holder);
        let metadata = &stored["metadata"];
        let spec = &stored["spec"];
        let value = format!(
            r#"{{"kind":"Lease","apiVersion":"coordination.k8s.io/v1","metadata":{metadata},"spec":{spec}}}"#
        );
        cluster.etcd().etcdctl(&["put", KEY, &value]);
        assert_eq!(create(client, "a").await, code);
    }

    // A later term of the same holder is another term.
    change_lease(json!({"holderIdentity": "a", "acquireTime": "2026-01-01T00:00:09.000000Z"})).await;
    assert_eq!(create(client, "a").await, 409);
    assert_eq!(create(client, "").await, 400);

    // A user who may not read the Lease learns nothing about its holder.
    let stranger = cluster.client_to(0, Some(&cluster.issue("ann", "nobody", Usage::Client)));
    let reviews = "/apis/authentication.k8s.io/v1/selfsubjectreviews";
    assert_eq!(stranger.post(reviews, json!({})).await.0, 201);
    assert_eq!(
        fenced(&stranger, "a", Method::POST, reviews, &json!({})).await,
        403
    );
}
