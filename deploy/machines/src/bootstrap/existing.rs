//! Keeps a cluster file from founding a second cluster, as when its first server is reinstalled, and from
//! joining another one.

use crate::cli::{LOCAL_CLUSTER, Machine};
use crate::discovery::{self, API_SERVER_NAME, UnverifiedServer};
use futures::future::join_all;
use std::time::Duration;
use tokio::net::TcpStream;
use tokio::time::timeout;
use trireme_config::config_file::cluster::{ClusterFile, Role, values};
use trireme_config::configuration::AGENT_PORT;
use trireme_config::flags::Server;
use trireme_config::identity::ClusterId;
use trireme_config::members::PEER_PORT;

const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);
const REMEDY: &str = "While another server runs, `trireme join --config FILE` with a token from `trireme token create \
                      --server` brings this one back. If all servers are lost, use `trireme backup restore`";

/// Evidence that the file's cluster was founded before.
#[derive(Debug, thiserror::Error)]
enum Exists {
    #[error(
        "the file belongs to the existing cluster {0}. {REMEDY}. For a new cluster, remove `metadata.uid`"
    )]
    Named(ClusterId),
    #[error(
        "the file's cluster exists already: {part} runs at {host}. {REMEDY}. For a new cluster, run `trireme leave` \
         there first, or take it out of the file"
    )]
    Running { part: &'static str, host: String },
}

#[derive(Debug, thiserror::Error)]
#[error("the file is for the cluster {named}, but the token and the server belong to {found}")]
struct OtherCluster {
    named: ClusterId,
    found: ClusterId,
}

/// Fails if the machine's cluster file describes a cluster that exists.
/// A machine that is switched off can't be told from a new one; only the file's id or its bucket show that.
pub async fn refuse_second_cluster(machine: &Machine, server: &Server) -> anyhow::Result<()> {
    // A machine with a store founds nothing.
    let founds = !is_local() && !kvstore_server::holds_store(&server.data);
    let Some(file) = machine.cluster_file()?.filter(|_| founds) else {
        return Ok(());
    };
    if let Some(id) = file.metadata.uid {
        return Err(Exists::Named(id).into());
    }
    running(&file, server)
        .await
        .map_or(Ok(()), |found| Err(found.into()))
}

/// Fails if the machine's cluster file names another cluster than the one that it is about to join.
/// `cluster` is unknown if the servers have published no settings.
pub fn refuse_other_cluster(machine: &Machine, cluster: Option<ClusterId>) -> anyhow::Result<()> {
    let file = machine.cluster_file()?.filter(|_| !is_local());
    match file.and_then(|file| file.metadata.uid).zip(cluster) {
        Some((named, found)) if named != found => Err(OtherCluster { named, found }.into()),
        _ => Ok(()),
    }
}

/// A twin has the file of its original.
fn is_local() -> bool {
    std::env::var_os(LOCAL_CLUSTER).is_some()
}

/// Looks for the processes that a machine starts only after it has joined.
async fn running(file: &ClusterFile, server: &Server) -> Option<Exists> {
    let api_servers = file.contacts(&server.name).into_iter().map(|host| async move {
        // A load balancer accepts connections before it has a server.
        let found = UnverifiedServer::at(&discovery::with_port(&host)).await.ok()?;
        let part = "an API server";
        found
            .names()
            .contains(&API_SERVER_NAME.to_owned())
            .then_some(Exists::Running { part, host })
    });
    let listed = [Role::Server, Role::Store, Role::Node]
        .into_iter()
        .flat_map(|role| file.with_role(role));
    let others = listed
        .filter(|other| other.name != server.name)
        .map(|other| async move {
            let (part, port) = match other.role {
                // An external etcd may run on the servers.
                Role::Server | Role::Store if server.external.urls.is_empty() => {
                    ("a store member", PEER_PORT)
                }
                _ => ("a node agent", AGENT_PORT),
            };
            let host = values(&other.flags, "address").next().unwrap_or(&other.name);
            timeout(CONNECT_TIMEOUT, TcpStream::connect((host, port)))
                .await
                .ok()?
                .ok()?;
            let host = host.to_owned();
            Some(Exists::Running { part, host })
        });
    let (api_servers, others) = tokio::join!(join_all(api_servers), join_all(others));
    api_servers.into_iter().chain(others).flatten().next()
}
