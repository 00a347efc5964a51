//! Admission webhooks against a server of the test's own.

use crate::cluster::{ADMISSION, Client, Cluster, MAPS};
use crate::pods::with_running_pod;
use crate::policies::deployment;
use crate::webhook_server::{WebhookServer, patched};
use http::Method;
use serde_json::{Value, json};

fn config_map(name: &str) -> Value {
    json!({"metadata": {"name": name, "labels": {"app": "a"}}, "data": {"k": "v"}})
}

pub async fn install(client: &Client, kind: &str, name: &str, hooks: Vec<Value>) {
    let path = format!("{ADMISSION}/{kind}webhookconfigurations");
    client
        .create(&path, json!({"metadata": {"name": name}, "webhooks": hooks}))
        .await;
}

/// Creates objects until `done` accepts the response, because the server learns configurations by its watch.
async fn until(client: &Client, path: &str, done: impl Fn(u16, &Value) -> bool) -> (u16, Value) {
    client.post_until(path, config_map, done).await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_webhook_rejects_and_is_told_everything() {
    let cluster = Cluster::start().await;
    let client = cluster.client();
    let server = WebhookServer::start(&cluster, |request| {
        let allowed = request["object"]["data"]["k"] != "bad";
        json!({"allowed": allowed, "warnings": ["seen"], "status": {"code": 403, "reason": "Forbidden", "message": "bad data"}})
    })
    .await;
    let hook = server.hook(
        "judge",
        &["CREATE", "UPDATE", "DELETE"],
        &["configmaps"],
        &Value::Null,
    );
    install(&client, "validating", "judge", vec![hook]).await;
    let bad = json!({"metadata": {"generateName": "bad-"}, "data": {"k": "bad"}});
    let (_, rejected) = client
        .post_until(MAPS, |_| bad.clone(), |code, _| code != 201)
        .await;
    assert_eq!(
        (rejected["code"].as_u64(), rejected["reason"].as_str()),
        (Some(403), Some("Forbidden"))
    );
    assert_eq!(
        rejected["message"],
        "admission webhook \"judge.example.com\" denied the request: bad data"
    );

    let path = format!("{MAPS}?fieldManager=me&dryRun=All");
    let body = config_map("whole").to_string().into();
    let (status, headers, _) = client
        .send(Method::POST, &path, &[("content-type", "application/json")], body)
        .await;
    assert_eq!(status, 201);
    assert_eq!(headers["warning"], "299 - \"seen\"");
    let asked = server.seen().pop().expect("a call");
    for (field, value) in [
        ("operation", json!("CREATE")),
        ("name", json!("whole")),
        ("namespace", json!("default")),
        ("dryRun", json!(true)),
        ("kind", json!({"group": "", "version": "v1", "kind": "ConfigMap"})),
        (
            "resource",
            json!({"group": "", "version": "v1", "resource": "configmaps"}),
        ),
        ("oldObject", Value::Null),
        (
            "options",
            json!({"kind": "CreateOptions", "apiVersion": "meta.k8s.io/v1", "dryRun": ["All"], "fieldManager": "me"}),
        ),
    ] {
        assert_eq!(asked[field], value, "{field}");
    }
    assert_eq!(asked["userInfo"]["username"], "kubernetes-admin");
    assert_eq!(asked["object"]["kind"], "ConfigMap");

    // Updates and deletions show the old object.
    client.create(MAPS, config_map("kept")).await;
    let one = format!("{MAPS}/kept");
    let change = json!({"data": {"k": "w"}});
    let (code, _) = client.merge(&one, &change).await;
    assert_eq!(code, 200);
    let asked = server.seen().pop().expect("a call");
    assert_eq!(
        (
            asked["operation"].as_str(),
            asked["oldObject"]["data"]["k"].as_str()
        ),
        (Some("UPDATE"), Some("v"))
    );
    assert_eq!(asked["options"]["kind"], "UpdateOptions");
    let (code, _) = client
        .delete(&format!("{one}?propagationPolicy=Background"))
        .await;
    assert_eq!(code, 200);
    let asked = server.seen().pop().expect("a call");
    assert_eq!(
        (asked["operation"].as_str(), asked["object"].is_null()),
        (Some("DELETE"), true)
    );
    assert_eq!(asked["options"]["propagationPolicy"], "Background");

    // Warnings also come with a denial, and with the deletion of a collection, whose request has no name.
    let json = [("content-type", "application/json")];
    let (status, headers, _) = client
        .send(Method::POST, MAPS, &json, bad.to_string().into())
        .await;
    assert_eq!(status, 403);
    assert_eq!(headers["warning"], "299 - \"seen\"");
    client.create(MAPS, config_map("last")).await;
    let (status, headers, _) = client.send(Method::DELETE, MAPS, &[], String::new().into()).await;
    assert_eq!(status, 200);
    assert_eq!(headers["warning"], "299 - \"seen\"");
    assert_eq!(server.seen().pop().expect("a call")["name"], Value::Null);
}

#[tokio::test(flavor = "multi_thread")]
async fn mutating_webhooks_run_in_order_and_see_later_changes_again() {
    let cluster = Cluster::start().await;
    let client = cluster.client();
    // `a` records the value of `b`'s label. `b` is called after it.
    let server = WebhookServer::start(&cluster, |request| {
        let labels = &request["object"]["metadata"]["labels"];
        match request["path"].as_str() {
            Some("/a") => {
                let seen = labels["b"].as_str().unwrap_or("nothing");
                patched(&json!([{"op": "add", "path": "/metadata/labels/a", "value": format!("saw-{seen}")}]))
            }
            _ => patched(&json!([{"op": "add", "path": "/metadata/labels/b", "value": "b"}])),
        }
    })
    .await;
    let again = json!({"reinvocationPolicy": "IfNeeded"});
    install(
        &client,
        "mutating",
        "1",
        vec![server.hook("a", &["CREATE"], &["configmaps"], &again)],
    )
    .await;
    install(
        &client,
        "mutating",
        "2",
        vec![server.hook("b", &["CREATE"], &["configmaps"], &Value::Null)],
    )
    .await;
    let (_, made) = until(&client, MAPS, |_, response| {
        response["metadata"]["labels"]["b"] == "b"
    })
    .await;
    assert_eq!(made["metadata"]["labels"]["a"], "saw-b");

    // `a` isn't called again for its own change. The name and the UID come after all mutations.
    let before = server.seen().len();
    let metadata = json!({"generateName": "made-", "labels": {"b": "b"}});
    client.create(MAPS, json!({"metadata": metadata})).await;
    let asked = server.seen().split_off(before);
    assert_eq!(asked.len(), 2);
    let seen = &asked[0]["object"]["metadata"];
    for absent in [
        &asked[0]["name"],
        &seen["name"],
        &seen["uid"],
        &seen["creationTimestamp"],
    ] {
        assert!(absent.is_null(), "{}", asked[0]);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn selectors_conditions_and_the_failure_policy_decide() {
    let cluster = Cluster::start().await;
    let client = cluster.client();
    // The port is closed now.
    let closed = WebhookServer::start(&cluster, |_| json!({"allowed": true})).await;
    let nowhere = |change: Value| {
        let mut hook = closed.hook("gone", &["CREATE"], &["configmaps"], &change);
        hook["clientConfig"]["url"] = json!("https://127.0.0.1:1/");
        hook
    };
    let deny = json!({"matchLabels": {"app": "a"}});
    let open = json!({"matchLabels": {"app": "open"}});
    install(
        &client,
        "validating",
        "open",
        vec![nowhere(
            json!({"failurePolicy": "Ignore", "objectSelector": open}),
        )],
    )
    .await;
    let condition =
        json!([{"name": "no-exempt", "expression": "!object.metadata.name.startsWith('exempt')"}]);
    let hook = nowhere(json!({"objectSelector": deny, "matchConditions": condition}));
    install(&client, "validating", "closed", vec![hook]).await;
    let (code, rejected) = until(&client, MAPS, |code, _| code != 201).await;
    assert_eq!(code, 500);
    let message = rejected["message"].as_str().expect("a message");
    let start = "Internal error occurred: failed calling webhook \"gone.example.com\": failed to call webhook: Post \"https://127.0.0.1:1/";
    assert!(message.starts_with(start), "{message}");
    client.create(MAPS, config_map("exempt-1")).await;
    let mut other = config_map("other");
    other["metadata"]["labels"]["app"] = json!("open");
    client.create(MAPS, other).await;
    let (_, metrics) = client.text("/metrics").await;
    let line = "apiserver_admission_webhook_fail_open_count{name=\"gone.example.com\",type=\"validating\"} 1";
    assert!(metrics.contains(line), "{metrics}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_webhook_that_has_side_effects_is_not_called_for_a_dry_run() {
    let cluster = Cluster::start().await;
    let client = cluster.client();
    let server = WebhookServer::start(&cluster, |_| json!({"allowed": false})).await;
    // Webhooks can't reject changes of webhook configurations. Otherwise a bad one could never be removed.
    install(
        &client,
        "validating",
        "all",
        vec![server.hook("all", &["*"], &["*"], &Value::Null)],
    )
    .await;
    until(&client, MAPS, |code, _| code == 400).await;
    let path = format!("{ADMISSION}/validatingwebhookconfigurations/all");
    let (code, _) = client.delete(&path).await;
    assert_eq!(code, 200);
    until(&client, MAPS, |code, _| code == 201).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_scale_is_shown_and_changed_as_such() {
    let cluster = Cluster::start().await;
    let client = cluster.client();
    let deployments = "/apis/apps/v1/namespaces/default/deployments";
    client.create(deployments, deployment("d", 1)).await;
    let server = WebhookServer::start(&cluster, |_| {
        patched(&json!([{"op": "replace", "path": "/spec/replicas", "value": 3}]))
    })
    .await;
    let hook = server.hook("limit", &["UPDATE"], &["deployments/scale"], &Value::Null);
    install(&client, "mutating", "limit", vec![hook]).await;
    crate::cluster::until("the webhook limits the scale", async || {
        let wanted = json!({"spec": {"replicas": 9}});
        let path = format!("{deployments}/d/scale");
        let (_, scale) = client.merge(&path, &wanted).await;
        scale["spec"]["replicas"] == 3
    })
    .await;
    let (_, deployment) = client.get(&format!("{deployments}/d")).await;
    assert_eq!(deployment["spec"]["replicas"], 3);
    let asked = server.seen().pop().expect("a call");
    let kind = json!({"group": "autoscaling", "version": "v1", "kind": "Scale"});
    assert_eq!((&asked["kind"], &asked["subResource"]), (&kind, &json!("scale")));
    assert_eq!(asked["resource"]["resource"], "deployments");
    assert_eq!(
        (&asked["oldObject"]["kind"], &asked["object"]["spec"]["replicas"]),
        (&json!("Scale"), &json!(9))
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn a_connection_to_a_pod_can_be_rejected() {
    let cluster = Cluster::start().await;
    let client = cluster.client();
    let server = WebhookServer::start(&cluster, |_| json!({"allowed": false, "warnings": ["seen"]})).await;
    let hook = server.hook("exec", &["CONNECT"], &["pods/exec"], &Value::Null);
    install(&client, "validating", "exec", vec![hook]).await;
    let path = "/api/v1/namespaces/default/pods/p/exec?command=ls&command=-l&stdout=true";
    let is_denied = |_, status: &Value| status["message"].to_string().contains("denied the request");
    client.post_until(path, |_| Value::Null, is_denied).await;
    let asked = server.seen().pop().expect("a call");
    assert_eq!(
        (&asked["name"], &asked["operation"]),
        (&json!("p"), &json!("CONNECT"))
    );
    let options =
        json!({"kind": "PodExecOptions", "apiVersion": "v1", "command": ["ls", "-l"], "stdout": true});
    assert_eq!(asked["object"], options);
    let (_, headers, _) = client.send(Method::POST, path, &[], String::new().into()).await;
    assert_eq!(headers["warning"], "299 - \"seen\"");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_proxy_follows_the_path_that_a_webhook_sets_and_validation_sees_that_path() {
    let cluster = Cluster::start().await;
    with_running_pod(&cluster).await;
    let client = cluster.client();
    let change = json!([{"op": "add", "path": "/path", "value": "/a/../100% new"}]);
    let mutating = WebhookServer::start(&cluster, move |_| patched(&change)).await;
    let validating = WebhookServer::start(&cluster, |_| json!({"allowed": true})).await;
    for (kind, server) in [("mutating", &mutating), ("validating", &validating)] {
        let hook = server.hook(kind, &["CONNECT"], &["nodes/proxy"], &Value::Null);
        install(&client, kind, "proxy", vec![hook]).await;
    }
    let requested = "/api/v1/nodes/n1/proxy/old?x=1";
    crate::cluster::until("both webhooks are called", async || {
        client.text(requested).await;
        !mutating.seen().is_empty() && !validating.seen().is_empty()
    })
    .await;
    // The agent of the test responds with the path that it got.
    assert_eq!(client.text(requested).await.1, "/100%25%20new?x=1");
    let validated = validating.seen().pop().expect("a call");
    assert_eq!(validated["object"]["path"], "/100% new");
}

#[tokio::test(flavor = "multi_thread")]
async fn reviews_and_bindings_reach_webhooks_but_a_dead_one_stops_no_review() {
    let cluster = Cluster::start().await;
    let client = cluster.client();
    let server = WebhookServer::start(&cluster, |_| json!({"allowed": false})).await;
    let denies = server.hook("denies", &["CREATE"], &["tokenreviews", "bindings"], &Value::Null);
    let mut dead = server.hook("dead", &["CREATE"], &["selfsubjectreviews"], &Value::Null);
    dead["clientConfig"]["url"] = json!("https://127.0.0.1:1/");
    install(&client, "validating", "posted", vec![denies, dead]).await;
    let reviews = "/apis/authentication.k8s.io/v1";
    let is_denied = |_, status: &Value| status["message"].to_string().contains("denied the request");
    let review = |_: &str| json!({"spec": {"token": "t"}});
    client
        .post_until(&format!("{reviews}/tokenreviews"), review, is_denied)
        .await;
    client
        .create(&format!("{reviews}/selfsubjectreviews"), json!({}))
        .await;
    let binding = json!({"metadata": {"name": "p"}, "target": {"name": "n"}});
    let (code, _) = client.post("/api/v1/namespaces/default/bindings", binding).await;
    assert_eq!(code, 400);
    let asked = server.seen().pop().expect("a call");
    assert_eq!(asked["resource"]["resource"], "bindings");
    assert_eq!(asked["subResource"], Value::Null);
}
