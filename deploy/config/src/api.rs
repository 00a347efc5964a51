//! The commands' view of a cluster's API, as its administrator.

use crate::flags::Server;
use crate::pki::{Holder, Pki};
use anyhow::{Context as _, bail};
use jiff::Timestamp;
use k8s_openapi::api::core::v1::{Node, NodeCondition, Service};
use k8s_openapi::api::discovery::v1::EndpointSlice;
use kube::api::{Api, DeleteParams, ListParams};
use kubeclient::{ClientConfig, Credentials};
use std::time::Duration;
use support::Env;
use tokio::time::Instant;

/// One request of a command; a healthy cluster answers in milliseconds.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(5);
/// The API server's own timeout for a request.
const SERVER_TIMEOUT: Duration = Duration::from_secs(60);
const POLL: Duration = Duration::from_millis(50);

/// An unreadable stored value fails `/readyz` on all servers. It must not keep the cluster from starting.
pub const READY: &str = "/readyz?exclude=stored-objects";

/// A client of this machine's own API server, with the administrator's certificate. It follows renewals.
///
/// # Errors
/// When the keys can't be read.
pub fn of_server(env: &Env, server: &Server) -> anyhow::Result<kube::Client> {
    let pki = Pki::new(&server.keys.pki);
    let credentials = Credentials::Files(pki.identity_files(Holder::Admin));
    client(env, &[server.api_address()], &pki.ca()?, credentials)
}

/// A client of these API servers, `host:port` each.
///
/// # Errors
/// When the credentials or the authority's certificate can't be used.
pub fn client(
    env: &Env,
    servers: &[String],
    ca_pem: &str,
    credentials: Credentials,
) -> anyhow::Result<kube::Client> {
    let config = ClientConfig {
        servers: servers.to_vec(),
        ca_pem: Some(ca_pem.to_owned()),
        credentials,
        user_agent: concat!("trireme/", env!("CARGO_PKG_VERSION")).to_owned(),
    };
    Ok(kubeclient::client(env, &config)?)
}

/// Asks the API server whether it is ready. Gives its message if it isn't.
///
/// # Errors
/// When it can't be reached or isn't ready.
pub async fn ready(client: &kube::Client) -> anyhow::Result<()> {
    let request = http::Request::get(READY).body(Vec::new())?;
    bounded(client.request_text(request)).await.map(drop)
}

/// Like [`ready`], but unreadable stored values count too.
///
/// # Errors
/// When it can't be reached or a check fails.
pub async fn healthy(client: &kube::Client) -> anyhow::Result<()> {
    let request = http::Request::get("/readyz").body(Vec::new())?;
    bounded(client.request_text(request)).await.map(drop)
}

/// Whether the node is ready, and the reason if it isn't.
///
/// # Errors
/// When the API server doesn't answer.
pub async fn node_ready(client: &kube::Client, name: &str) -> anyhow::Result<Result<(), String>> {
    Ok(ready_condition(client, name).await?.and_then(is_true))
}

/// Whether a condition holds, and the reason if it doesn't.
pub fn is_true(condition: NodeCondition) -> Result<(), String> {
    if condition.status == "True" {
        return Ok(());
    }
    Err(condition.message.or(condition.reason).unwrap_or(condition.status))
}

/// Whether an agent with this machine's clock has reported the condition between `since` and `now`. A report from the
/// future was made before the clock was set back.
pub fn is_reported(condition: &NodeCondition, since: Timestamp, now: Timestamp) -> bool {
    let time = condition.last_heartbeat_time.as_ref();
    time.is_some_and(|time| (since.as_second()..=now.as_second()).contains(&time.0.as_second()))
}

/// The address at which the cluster reaches a node.
pub fn internal_address(node: &Node) -> Option<&str> {
    let mut addresses = node.status.as_ref()?.addresses.iter().flatten();
    Some(&addresses.find(|address| address.type_ == "InternalIP")?.address)
}

/// Whether the node has joined and reported its state, ready or not.
///
/// # Errors
/// When the API server doesn't answer.
pub async fn node_joined(client: &kube::Client, name: &str) -> anyhow::Result<Result<(), String>> {
    Ok(ready_condition(client, name).await?.map(drop))
}

/// The node's condition `Ready`, or why it has none.
///
/// # Errors
/// When the API server doesn't answer.
pub async fn ready_condition(
    client: &kube::Client,
    name: &str,
) -> anyhow::Result<Result<NodeCondition, String>> {
    let nodes: Api<Node> = Api::all(client.clone());
    let Some(node) = bounded(nodes.get_opt(name)).await? else {
        return Ok(Err("it has not joined".to_owned()));
    };
    let conditions = node.status.and_then(|status| status.conditions);
    let ready = conditions
        .into_iter()
        .flatten()
        .find(|condition| condition.type_ == "Ready");
    Ok(ready.ok_or_else(|| "it has not reported yet".to_owned()))
}

/// Removes the node's object; one that is gone is fine.
///
/// # Errors
/// When the API server refuses or doesn't answer.
pub async fn forget_node(client: &kube::Client, name: &str) -> anyhow::Result<()> {
    let nodes: Api<Node> = Api::all(client.clone());
    match bounded(nodes.delete(name, &DeleteParams::default())).await {
        Err(error) if is_status(&error, 404) => Ok(()),
        answer => answer.map(drop),
    }
}

/// Whether the API server answered with this HTTP status.
pub fn is_status(error: &anyhow::Error, code: u16) -> bool {
    matches!(error.downcast_ref(), Some(kube::Error::Api(status)) if status.code == code)
}

/// The Service of that name.
///
/// # Errors
/// When there is none.
pub async fn service(client: &kube::Client, namespace: &str, name: &str) -> anyhow::Result<Service> {
    let services: Api<Service> = Api::namespaced(client.clone(), namespace);
    bounded(services.get_opt(name))
        .await?
        .with_context(|| format!("no Service `{name}` in namespace `{namespace}`"))
}

/// Whether some endpoint of the Service is ready.
///
/// # Errors
/// When the API server doesn't answer.
pub async fn has_endpoint(client: &kube::Client, namespace: &str, service: &str) -> anyhow::Result<bool> {
    let slices: Api<EndpointSlice> = Api::namespaced(client.clone(), namespace);
    let of_service = ListParams::default().labels(&format!("kubernetes.io/service-name={service}"));
    let slices = bounded(slices.list(&of_service)).await?;
    Ok(slices
        .items
        .iter()
        .flat_map(|slice| slice.endpoints.iter().flatten())
        .any(|endpoint| {
            endpoint
                .conditions
                .as_ref()
                .and_then(|conditions| conditions.ready)
                .unwrap_or(true)
        }))
}

/// Tries `attempt` until it gives a value; after `patience` its last reason is the error.
///
/// # Errors
/// The last reason, or an error of `attempt`, which ends the waiting at once.
pub async fn wait_for<T, F>(patience: Duration, mut attempt: impl FnMut() -> F) -> anyhow::Result<T>
where
    F: Future<Output = anyhow::Result<Result<T, String>>>,
{
    let deadline = Instant::now() + patience;
    loop {
        match attempt().await? {
            Ok(value) => return Ok(value),
            Err(reason) if Instant::now() >= deadline => {
                bail!("timed out after {} s: {reason}", patience.as_secs())
            }
            Err(_) => tokio::time::sleep(POLL).await,
        }
    }
}

/// Sends a request with a short timeout. Use it for probes and for requests that are repeated.
pub async fn bounded<T>(request: impl Future<Output = kube::Result<T>>) -> anyhow::Result<T> {
    within(REQUEST_TIMEOUT, request).await
}

/// Sends a request whose failure ends a command. It waits as long as the API server does, because a busy machine is slow.
pub async fn patiently<T>(request: impl Future<Output = kube::Result<T>>) -> anyhow::Result<T> {
    within(SERVER_TIMEOUT, request).await
}

async fn within<T>(limit: Duration, request: impl Future<Output = kube::Result<T>>) -> anyhow::Result<T> {
    match tokio::time::timeout(limit, request).await {
        Ok(response) => Ok(response?),
        Err(_) => bail!("the API server did not answer within {} s", limit.as_secs()),
    }
}
