//! The cost of webhooks and policies for a create: `cargo nextest run -p apiserver-tests --run-ignored only
//! --no-capture speed`.

use crate::cluster::{ADMISSION, Client, Cluster};
use crate::webhook_server::WebhookServer;
use bytes::Bytes;
use futures::future::join_all;
use http::Request;
use http_body_util::{BodyExt as _, Full};
use serde_json::{Value, json};
use tokio::time::Instant;

const CLIENTS: usize = 8;
const EACH: usize = 100;
const ROUNDS: usize = 3;

/// Creates Deployments over one connection; the codes of those that failed.
async fn create_many(client: Client, prefix: String) -> Vec<u16> {
    let (mut sender, connection) = client.connect().await;
    tokio::spawn(connection);
    let mut failed = Vec::new();
    for i in 0..EACH {
        let template = json!({"metadata": {"labels": {"a": "b"}}, "spec": {"containers": [{"name": "c", "image": "i",
            "env": (0..20).map(|i| json!({"name": format!("VARIABLE_{i}"), "value": "x".repeat(80)})).collect::<Vec<_>>()}]}});
        let body = json!({"metadata": {"name": format!("{prefix}-{i}")}, "spec": {"replicas": 0,
            "selector": {"matchLabels": {"a": "b"}}, "template": template}});
        let request = Request::post("/apis/apps/v1/namespaces/default/deployments")
            .header("host", &client.address)
            .header("content-type", "application/json")
            .body(Full::new(Bytes::from(body.to_string())))
            .expect("a request");
        sender.ready().await.expect("an open connection");
        let response = sender.send_request(request).await.expect("an answer");
        let status = response.status().as_u16();
        response.into_body().collect().await.expect("a body");
        if status != 201 {
            failed.push(status);
        }
    }
    failed
}

async fn rate(client: &Client, name: &str) -> f64 {
    let started = Instant::now();
    let all = (0..CLIENTS).map(|i| create_many(client.clone(), format!("{name}-{i}")));
    let failed: Vec<u16> = join_all(all).await.into_iter().flatten().collect();
    assert_eq!(failed, Vec::<u16>::new());
    #[allow(clippy::cast_precision_loss)]
    let created = (CLIENTS * EACH) as f64;
    created / started.elapsed().as_secs_f64()
}

async fn install(client: &Client, server: &WebhookServer) -> Vec<String> {
    let mut made = Vec::new();
    for kind in ["mutating", "validating"] {
        let hook = server.hook(kind, &["CREATE"], &["deployments"], &Value::Null);
        let path = format!("{ADMISSION}/{kind}webhookconfigurations");
        client
            .create(&path, json!({"metadata": {"name": "speed"}, "webhooks": [hook]}))
            .await;
        made.push(format!("{path}/speed"));
    }
    for i in 0..10 {
        let rule = json!({"operations": ["CREATE"], "apiGroups": ["apps"], "apiVersions": ["v1"], "resources": ["deployments"]});
        let policy = json!({"metadata": {"name": format!("p{i}")}, "spec": {"matchConstraints": {"resourceRules": [rule]},
            "validations": [{"expression": "object.spec.template.spec.containers.all(c, !c.image.endsWith(':latest') && \
                c.env.all(e, e.name.matches('^[A-Z0-9_]+$')))"}]}});
        let path = format!("{ADMISSION}/validatingadmissionpolicies");
        client.create(&path, policy).await;
        made.push(format!("{path}/p{i}"));
        let binding = json!({"metadata": {"name": format!("b{i}")}, "spec": {"policyName": format!("p{i}"), "validationActions": ["Deny"]}});
        let path = format!("{ADMISSION}/validatingadmissionpolicybindings");
        client.create(&path, binding).await;
        made.push(format!("{path}/b{i}"));
    }
    made
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "a benchmark"]
async fn creates_with_two_webhooks_and_ten_policies() {
    let cluster = Cluster::start().await;
    let client = cluster.client();
    let server = WebhookServer::start(&cluster, |_| json!({"allowed": true})).await;
    rate(&client, "warm").await;
    for round in 0..ROUNDS {
        let without = rate(&client, &format!("without-{round}")).await;
        let before = server.seen().len();
        let made = install(&client, &server).await;
        let with = rate(&client, &format!("with-{round}")).await;
        assert!(server.seen().len() > before, "the webhooks were called");
        println!(
            "creates of 3 KiB Deployments by {CLIENTS} clients: {without:.0}/s, with 2 webhooks and 10 policies {with:.0}/s"
        );
        for path in made {
            assert_eq!(client.delete(&path).await.0, 200);
        }
    }
}
