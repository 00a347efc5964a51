//! What a server checks before its turn, and before it passes the turn on.

use crate::access::Access;
use crate::overview::{self, Overview};
use support::Env;
use trireme_config::api;
use trireme_config::flags::Server;
use trireme_config::machine::admin_conf;
use trireme_config::members;

/// Checks that the cluster can do without the machine at `address`.
pub async fn can_spare(env: &Env, server: &Server, address: &str) -> anyhow::Result<()> {
    Ok(control_plane(env, server).await?.can_spare(address)?)
}

/// Checks that the cluster can do without this server, or that no API server is ready anyway.
pub async fn can_restart(env: &Env, server: &Server) -> anyhow::Result<()> {
    let overview = control_plane(env, server).await?;
    Ok(overview.can_restart(&server.address.to_string())?)
}

/// Checks that this server works.
pub async fn is_ready(env: &Env, server: &Server) -> anyhow::Result<()> {
    if !server.store_only {
        api::ready(&api::for_server(env, server)?).await?;
    }
    // Check the local member too, because the API server can be ready using only the other members.
    if server.external.urls.is_empty() {
        store(env, server).await?.is_well(&server.address.to_string())?;
    }
    Ok(())
}

/// Returns the cluster state that this machine can see. A dedicated store member sees only the store.
pub async fn control_plane(env: &Env, server: &Server) -> anyhow::Result<Overview> {
    if server.store_only {
        return store(env, server).await;
    }
    let access = Access::by_kubeconfig(&admin_conf(&server.keys.pki))?;
    Ok(Overview::for_control_plane(&access).await.0)
}

async fn store(env: &Env, server: &Server) -> anyhow::Result<Overview> {
    let known = members::known(&server.keys.pki)?;
    Ok(Overview {
        store: overview::store(&server.store_members(env)?, known).await,
        ..Overview::default()
    })
}
