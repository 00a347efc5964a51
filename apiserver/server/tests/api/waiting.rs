//! A request that waits for another party holds nothing that other requests need.

use crate::budgets::{AMPLE, start};
use crate::cluster::{Client, Cluster, MAPS, until};
use crate::routes::{rule, user_with};
use crate::webhook_server::WebhookServer;
use crate::webhooks::install;
use futures::future::join_all;
use serde_json::json;
use support::{Network as _, TokioNetwork};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::runtime::Handle;
use tokio::sync::watch;

const SEATS: &str = "apiserver_flowcontrol_current_executing_requests{priority_level=\"global-default\"}";

async fn with_user() -> (Cluster, Client, Client) {
    let mut cluster = Cluster::without_server().await;
    let admin = start(&mut cluster, AMPLE).await;
    let ann = user_with(&cluster, "ann", Some("default"), &[rule(&["*"], "configmaps")]).await;
    (cluster, admin, ann)
}

#[tokio::test(flavor = "multi_thread")]
async fn a_client_reads_and_writes_while_its_large_writes_wait_for_a_webhook() {
    const WRITES: usize = 12;
    let (cluster, admin, ann) = with_user().await;
    let large = |name: &str| json!({"metadata": {"name": name}, "data": {"a": "x".repeat(220_000)}});
    admin.create(MAPS, large("source")).await;
    let (gate, opened) = watch::channel(());
    let webhook = WebhookServer::start(&cluster, move |request| {
        let is_large = request["object"]["data"].is_object();
        if is_large {
            let _closed =
                tokio::task::block_in_place(|| Handle::current().block_on(opened.clone().changed()));
        }
        json!({"allowed": is_large})
    })
    .await;
    let hook = webhook.hook(
        "slow",
        &["CREATE"],
        &["configmaps"],
        &json!({"timeoutSeconds": 30}),
    );
    install(&admin, "validating", "slow", vec![hook]).await;
    admin
        .post_until(
            MAPS,
            |name| json!({"metadata": {"name": name}}),
            |code, _| code == 400,
        )
        .await;
    let before = webhook.seen().len();

    let writes = join_all((0..WRITES).map(|number| ann.create(MAPS, large(&format!("copy{number}")))));
    let meanwhile = async {
        until("all writes wait without a seat", async || {
            webhook.seen().len() >= before + WRITES && admin.gauge(SEATS).await == 0
        })
        .await;
        let source = format!("{MAPS}/source");
        assert_eq!(ann.get(&source).await.0, 200);
        assert_eq!(ann.merge(&source, &json!({"data": {"b": "1"}})).await.0, 200);
        drop(gate);
    };
    tokio::join!(writes, meanwhile);
    until("no seat is lost", async || admin.gauge(SEATS).await == 0).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_stalled_upload_holds_no_seat() {
    let (_cluster, admin, ann) = with_user().await;
    let socket = TokioNetwork.connect(&ann.address).await.expect("connects");
    let mut stream = ann.tls.connect(&ann.address, socket).await.expect("a handshake");
    let head =
        format!("POST {MAPS} HTTP/1.1\r\nhost: a\r\ncontent-length: 99\r\nexpect: 100-continue\r\n\r\n");
    stream.write_all(head.as_bytes()).await.expect("sent");
    stream.flush().await.expect("sent");
    let mut status = [0; 25];
    stream.read_exact(&mut status).await.expect("a status");
    assert_eq!(&status, b"HTTP/1.1 100 Continue\r\n\r\n");
    until("the seat is free", async || admin.gauge(SEATS).await == 0).await;
    let body = format!("{:99}", r#"{"metadata": {"name": "late"}}"#);
    stream.write_all(body.as_bytes()).await.expect("sent");
    stream.flush().await.expect("sent");
    stream.read_exact(&mut status).await.expect("a status");
    assert!(status.starts_with(b"HTTP/1.1 201"));
}
