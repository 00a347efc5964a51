//! What the tenant does. It has the role `edit` in the namespace `a`, and no ResourceQuota.

use crate::client::{Client, JSON, MERGE, Stream};
use anyhow::Context as _;
use base64::Engine as _;
use bytes::Bytes;
use http::{Method, StatusCode};
use http_body_util::BodyExt as _;
use parking_lot::Mutex;
use serde_json::{Value, json};
use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::time::Duration;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::task::JoinSet;
use tokio::time::timeout;

const CONFIG_MAPS: &str = "/api/v1/namespaces/a/configmaps";
const EVENTS: &str = "/api/v1/namespaces/a/events";
const PODS: &str = "/api/v1/namespaces/a/pods";
const DEPLOYMENTS: &str = "/apis/apps/v1/namespaces/a/deployments";
const TIMEOUT: Duration = Duration::from_secs(70);
const CLIENTS: usize = 8;
/// How many watches or sessions each client keeps open. Beyond that, it closes its oldest.
const HELD: usize = 2000;
/// The pause after a failure. It is shorter than any `Retry-After`.
const PAUSE: Duration = Duration::from_millis(250);

#[derive(Debug, Clone, Copy, clap::ValueEnum)]
pub enum Kind {
    /// Ten Deployments with a million replicas each.
    Replicas,
    /// Patches of one ConfigMap of 900 KB.
    Rewrites,
    /// New ConfigMaps of 900 KB and Events of 200 KB.
    LargeObjects,
    /// New ConfigMaps of 100 bytes.
    SmallObjects,
    /// New Deployments with long lists of empty items.
    Decoded,
    /// Lists of a growing number of large ConfigMaps and Events.
    Lists,
    /// Watches whose events are never read.
    Watches,
    /// Upgraded connections to a pod.
    Sessions,
}

#[derive(Clone)]
enum Action {
    Create(&'static str, Bytes),
    Rewrite,
    List(&'static str),
    /// Sends a GET with this target and these headers, and keeps the connection.
    Hold(String, &'static str),
}

/// How often each status code was returned. Broken connections count as 0.
pub type Responses = Arc<Mutex<BTreeMap<u16, u64>>>;

pub fn deployment(name: &str, replicas: u32, node: &str) -> Value {
    json!({"metadata": {"generateName": name}, "spec": {
        "replicas": replicas, "selector": {"matchLabels": {"app": name}},
        "template": {"metadata": {"labels": {"app": name}}, "spec": pod_spec(node)}}})
}

fn pod_spec(node: &str) -> Value {
    json!({"containers": [{"name": "c", "image": "app:1"}], "tolerations": [{"operator": "Exists"}],
        "nodeSelector": {"kubernetes.io/hostname": node}, "terminationGracePeriodSeconds": 0})
}

/// Starts the flood, which lasts until the tasks are dropped. Its pods may fill `node`.
pub async fn start(
    kind: Kind,
    tenant: Client,
    node: &str,
    responses: &Responses,
) -> anyhow::Result<JoinSet<()>> {
    let mut tasks = JoinSet::new();
    let create = |path, object: Value| Action::Create(path, object.to_string().into());
    let config_map = |bytes| {
        create(
            CONFIG_MAPS,
            json!({"metadata": {"generateName": "generated-"}, "data": {"k": noise(bytes)}}),
        )
    };
    let event = || {
        create(
            EVENTS,
            json!({"metadata": {"generateName": "generated-"}, "message": noise(200_000),
        "involvedObject": {"kind": "Pod", "namespace": "a", "name": "p"}}),
        )
    };
    let hot = |bytes| json!({"metadata": {"name": "hot"}, "data": {"k": noise(bytes)}});
    let actions = match kind {
        Kind::Replicas => {
            for number in 0..10 {
                tenant
                    .create(DEPLOYMENTS, deployment(&format!("d{number}"), 1_000_000, node))
                    .await?;
            }
            Vec::new()
        }
        Kind::Rewrites => {
            tenant.create(CONFIG_MAPS, hot(900_000)).await?;
            vec![Action::Rewrite]
        }
        Kind::LargeObjects => vec![config_map(900_000), event()],
        Kind::SmallObjects => vec![config_map(100)],
        Kind::Decoded => Vec::from([400_000, 40_000, 4000].map(|items| {
            let mut object = deployment("d", 0, node);
            object["spec"]["template"]["spec"]["volumes"] =
                json!([{"name": "v", "projected": {"sources": vec![json!({}); items]}}]);
            create(DEPLOYMENTS, object)
        })),
        Kind::Lists => vec![
            config_map(900_000),
            event(),
            Action::List(CONFIG_MAPS),
            Action::List(EVENTS),
        ],
        Kind::Watches => {
            tenant.create(CONFIG_MAPS, hot(20_000)).await?;
            let mut actions = vec![Action::Hold(format!("{CONFIG_MAPS}?watch=1"), ""); 200];
            actions.push(Action::Rewrite);
            actions
        }
        Kind::Sessions => {
            tenant
                .create(PODS, json!({"metadata": {"name": "p"}, "spec": pod_spec(node)}))
                .await?;
            tasks.spawn(accept_upgrades(
                tokio::net::TcpListener::bind("0.0.0.0:8080").await?,
            ));
            vec![Action::Hold(
                format!("{PODS}/p:8080/proxy/"),
                "Connection: Upgrade\r\nUpgrade: websocket\r\n",
            )]
        }
    };
    for _ in 0..CLIENTS {
        tasks.spawn(repeat(tenant.another(), actions.clone(), responses.clone()));
    }
    Ok(tasks)
}

async fn repeat(client: Client, actions: Vec<Action>, responses: Responses) {
    let mut held = VecDeque::new();
    for action in actions.iter().cycle() {
        let code = match timeout(TIMEOUT, act(&client, action, &mut held)).await {
            Ok(Ok(status)) => status.as_u16(),
            _ => 0,
        };
        *responses.lock().entry(code).or_default() += 1;
        if !(100..300).contains(&code) {
            tokio::time::sleep(PAUSE).await;
        }
    }
}

async fn act(
    client: &Client,
    action: &Action,
    held: &mut VecDeque<Box<dyn Stream>>,
) -> anyhow::Result<StatusCode> {
    let (method, path, body) = match action {
        Action::Create(path, body) => (Method::POST, (*path).to_owned(), body.clone()),
        Action::Rewrite => (
            Method::PATCH,
            format!("{CONFIG_MAPS}/hot"),
            json!({"data": {"time": noise(16)}}).to_string().into(),
        ),
        Action::List(path) => (Method::GET, format!("{path}?limit=500"), Bytes::new()),
        Action::Hold(target, headers) => {
            let mut stream = client.dial().await?;
            let token = client.authorization.as_ref().context("no token")?.to_str()?;
            let host = client.address;
            let head =
                format!("GET {target} HTTP/1.1\r\nHost: {host}\r\nAuthorization: {token}\r\n{headers}\r\n");
            stream.write_all(head.as_bytes()).await?;
            stream.flush().await?;
            let mut line = [0; "HTTP/1.1 200".len()];
            stream.read_exact(&mut line).await?;
            held.push_front(stream);
            held.truncate(HELD);
            return Ok(StatusCode::from_bytes(&line["HTTP/1.1 ".len()..])?);
        }
    };
    let kind = if method == Method::PATCH { MERGE } else { JSON };
    let mut response = client.send(method, &path, kind, body).await?;
    // A list can have hundreds of megabytes, so it isn't kept.
    while response.frame().await.transpose()?.is_some() {}
    Ok(response.status())
}

/// Plays the tenant's pod.
async fn accept_upgrades(listener: tokio::net::TcpListener) {
    while let Ok((mut stream, _)) = listener.accept().await {
        tokio::spawn(async move {
            stream.read_u8().await?;
            stream
                .write_all(
                    b"HTTP/1.1 101 Switching Protocols\r\nConnection: Upgrade\r\nUpgrade: websocket\r\n\r\n",
                )
                .await?;
            tokio::io::copy(&mut stream, &mut tokio::io::sink()).await
        });
    }
}

/// Returns text that doesn't compress.
fn noise(length: usize) -> String {
    let mut bytes = vec![0_u8; length / 4 * 3];
    rand::fill(&mut bytes[..]);
    base64::engine::general_purpose::STANDARD.encode(bytes)
}
