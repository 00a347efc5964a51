//! API clients and requests that commands use as the cluster's administrator.

pub use trireme_host::requests::{bounded, get, is_status, wait_for, with_retries};

use crate::flags::Server;
use crate::kubeconfig::Access;
use crate::pki::{Holder, Pki};
use crate::store_error::StoreError;
use anyhow::Context as _;
use futures::future::BoxFuture;
use jiff::Timestamp;
use k8s_openapi::api::core::v1::{Node, NodeCondition, Service};
use k8s_openapi::api::discovery::v1::EndpointSlice;
use kube::api::{Api, DeleteParams, ListParams};
use kubeclient::{ClientConfig, Credentials};
use kuberules::status::node_readiness;
use std::time::Duration;
use support::Env;
use trireme_host::output::explain;

/// The readiness path without the `stored-objects` check.
/// One unreadable stored value fails that check on all servers, and must not keep the cluster from starting.
pub const READY: &str = "/readyz?exclude=stored-objects";

/// Why a node isn't ready.
#[derive(Debug, thiserror::Error)]
pub enum NotReady {
    #[error("it has not joined")]
    Absent,
    #[error("it has not reported yet")]
    Unreported,
    #[error("its agent hasn't reported since it was started")]
    Outdated,
    #[error("{}", message_of(.0))]
    Reported(Box<NodeCondition>),
    /// The request for the Node has failed.
    #[error("{}", explain(.0))]
    Unknown(anyhow::Error),
}

/// Returns a client for this machine's API server.
/// It uses the administrator's certificate and reloads it after renewals.
pub fn for_server(env: &Env, server: &Server) -> anyhow::Result<kube::Client> {
    let pki = Pki::new(&server.keys.pki);
    let credentials = Credentials::Files(pki.identity_files(Holder::Admin));
    client(env, &[server.api_address()], &pki.ca()?, credentials)
}

/// Returns a client for `servers` that uses the administrator's certificate in `pki`.
pub fn as_admin(env: &Env, servers: &[String], pki: &Pki) -> anyhow::Result<kube::Client> {
    let credentials = Credentials::Certificate(pki.identity(Holder::Admin)?);
    client(env, servers, &pki.ca()?, credentials)
}

/// Returns a client for the API servers in `servers`, each given as `host:port`.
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

/// Checks that the API server is ready.
///
/// # Errors
/// Fails if the API server is unreachable or isn't ready. In the second case, the error carries its message.
pub async fn ready(client: &kube::Client) -> anyhow::Result<()> {
    get(client, READY).await.map(drop)
}

/// Checks whether the node is ready. The inner error is the reason why it isn't.
pub async fn node_ready(client: &kube::Client, name: &str) -> anyhow::Result<Result<(), NotReady>> {
    Ok(ready_condition(client, name).await?.and_then(is_true))
}

/// Returns `Ok` if the condition's status is `True`.
pub fn is_true(condition: NodeCondition) -> Result<(), NotReady> {
    if condition.status == "True" {
        return Ok(());
    }
    Err(NotReady::Reported(Box::new(condition)))
}

fn message_of(condition: &NodeCondition) -> &str {
    let message = condition.message.as_deref().or(condition.reason.as_deref());
    message.unwrap_or(&condition.status)
}

/// Whether the condition's last heartbeat lies between `since` and `now`. The result is only meaningful for
/// an agent on this machine, which shares its clock. A heartbeat in the future was sent before the clock was
/// set back, so it doesn't count.
pub fn is_reported(condition: &NodeCondition, since: Timestamp, now: Timestamp) -> bool {
    let time = condition.last_heartbeat_time.as_ref();
    time.is_some_and(|time| (since.as_second()..=now.as_second()).contains(&time.0.as_second()))
}

/// Returns the node's `InternalIP` address.
pub fn internal_address(node: &Node) -> Option<&str> {
    let mut addresses = node.status.as_ref()?.addresses.iter().flatten();
    Some(&addresses.find(|address| address.type_ == "InternalIP")?.address)
}

/// Returns the node's `Ready` condition, or the reason why it has none.
pub fn ready_condition<'a>(
    client: &'a kube::Client,
    name: &'a str,
) -> BoxFuture<'a, anyhow::Result<Result<NodeCondition, NotReady>>> {
    Box::pin(async move {
        let nodes: Api<Node> = Api::all(client.clone());
        let Some(node) = bounded(nodes.get_opt(name)).await? else {
            return Ok(Err(NotReady::Absent));
        };
        let ready = node_readiness(&node).cloned();
        Ok(ready.ok_or(NotReady::Unreported))
    })
}

/// Deletes the Node object. Succeeds if it is already gone.
pub async fn delete_node(client: &kube::Client, name: &str) -> anyhow::Result<()> {
    let nodes: Api<Node> = Api::all(client.clone());
    match bounded(nodes.delete(name, &DeleteParams::default())).await {
        Err(error) if is_status(&error, 404) => Ok(()),
        answer => answer.map(drop),
    }
}

/// Whether a write was refused because a budget or the store is full.
pub fn is_full(error: &anyhow::Error) -> bool {
    if matches!(error.downcast_ref(), Some(StoreError::NoSpace { .. })) {
        return true;
    }
    matches!(error.downcast_ref(), Some(kube::Error::Api(status))
        if status.code == 429 || status.message.contains("database space exceeded"))
}

/// Gets a Service by namespace and name.
pub async fn service(client: &kube::Client, namespace: &str, name: &str) -> anyhow::Result<Service> {
    let services: Api<Service> = Api::namespaced(client.clone(), namespace);
    bounded(services.get_opt(name))
        .await?
        .with_context(|| format!("no Service `{name}` in namespace `{namespace}`"))
}

/// Whether some endpoint of the Service is ready.
pub async fn has_endpoint(client: &kube::Client, namespace: &str, service: &str) -> anyhow::Result<bool> {
    let slices: Api<EndpointSlice> = Api::namespaced(client.clone(), namespace);
    let by_service = ListParams::default().labels(&format!("kubernetes.io/service-name={service}"));
    let slices = bounded(slices.list(&by_service)).await?;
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

impl Access {
    /// Returns access to an API server with the administrator's keys.
    pub fn as_admin(server: String, pki: &Pki) -> anyhow::Result<Self> {
        Ok(Self {
            server,
            ca_pem: pki.ca()?,
            credentials: Credentials::Certificate(pki.identity(Holder::Admin)?),
        })
    }
}

/// Polls an API server until it is ready.
pub async fn wait_until_ready(client: &kube::Client, time_limit: Duration) -> anyhow::Result<()> {
    let attempt = || async { Ok(ready(client).await.map_err(|error| explain(&error))) };
    wait_for(time_limit, attempt).await
}

#[cfg(test)]
mod tests {
    use super::{StoreError, is_full};
    use kube::core::Status;

    #[test]
    fn a_full_store_is_told_from_other_failures() {
        for (code, message, expected) in [
            (429, "has used up its share", true),
            (500, "etcdserver: mvcc: database space exceeded", true),
            (500, "no leader", false),
        ] {
            let error = kube::Error::Api(Status::failure(message, "").with_code(code).boxed());
            assert_eq!(
                is_full(&anyhow::Error::new(error).context("a step failed")),
                expected
            );
        }
    }

    #[test]
    fn a_direct_write_to_a_full_store_is_recognized() {
        for (message, expected) in [
            ("etcdserver: mvcc: database space exceeded", true),
            ("etcdserver: too many requests", false),
        ] {
            let error = StoreError::from_status("m1:2379", &tonic::Status::resource_exhausted(message));
            assert_eq!(
                is_full(&anyhow::Error::new(error).context("a step failed")),
                expected
            );
        }
    }
}
