//! `trireme server list | remove | reset-quorum`: manages the members of the store.

use super::cli::ServerAction;
use super::machine::Folders;
use super::members::{DEDICATED, Known, Members};
use crate::api;
use crate::operations::reset_quorum::reset_quorum;
use crate::output::explain;
use crate::pki::Pki;
use crate::roles::cli::Server;
use anyhow::{Context as _, bail};
use k8s_openapi::api::discovery::v1::EndpointSlice;
use kube::api::Api;
use proto::etcdserverpb::{Member, StatusResponse};
use std::path::Path;
use support::Env;

/// Does what the command says.
///
/// # Errors
/// The command's own.
pub async fn run(action: &ServerAction) -> anyhow::Result<()> {
    match action {
        ServerAction::List { folders } => list(folders).await,
        ServerAction::Remove { name, folders } => remove(name, folders).await,
        ServerAction::ResetQuorum { folders } => reset_quorum(folders).await,
    }
}

/// A client of the store with this server's configuration. The own member is asked first.
///
/// # Errors
/// When the store is another product's, or the keys can't be read.
pub fn store(env: &Env, server: &Server) -> anyhow::Result<Members> {
    if !server.external.is_ours() {
        bail!(
            "the cluster's store is external ({}): use its own tools",
            server.external.urls.join(", ")
        );
    }
    let known = super::members::known(&server.keys.pki)?;
    Members::new(env, &Pki::new(&server.keys.pki), server.store_endpoints(&known))
}

async fn list(folders: &Folders) -> anyhow::Result<()> {
    let env = Env::production();
    let server = folders.server()?;
    let serving = api_servers(&env, &folders.admin()).await.unwrap_or_default();
    if !server.external.is_ours() {
        println!("API SERVER");
        serving.iter().for_each(|address| println!("{address}"));
        println!(
            "the cluster has an external store: {}",
            server.external.urls.join(", ")
        );
        return Ok(());
    }
    let store = store(&env, &server)?;
    let mut rows = Vec::new();
    for member in store.list().await? {
        let status = match Known::from(&member).endpoint() {
            Some(endpoint) => store.status(&endpoint).await.map_err(|error| explain(&error)),
            None => Err("not started yet".to_owned()),
        };
        rows.push((member, status));
    }
    let newest = rows
        .iter()
        .filter_map(|(_, status)| status.as_ref().ok())
        .map(|status| status.raft_applied_index);
    let newest = newest.max().unwrap_or_default();
    println!(
        "{:<24} {:<16} {:<10} {:<10} {:>8} VERSION",
        "NAME", "ADDRESS", "STORE", "API", "LAG"
    );
    for (member, status) in &rows {
        let address = address(member);
        let api = match serving.contains(&address) {
            true => "serving",
            false if member.name.starts_with(DEDICATED) => "-",
            false => "down",
        };
        let name = if member.name.is_empty() { "-" } else { &member.name };
        match status {
            Ok(status) => println!(
                "{name:<24} {address:<16} {:<10} {api:<10} {:>8} {}",
                part(member, status),
                newest.saturating_sub(status.raft_applied_index),
                status.version
            ),
            Err(reason) => println!(
                "{name:<24} {address:<16} {:<10} {api:<10} {:>8} {reason}",
                "down", "-"
            ),
        }
    }
    // Servers whose store is on machines of its own.
    for address in serving
        .iter()
        .filter(|serving| !rows.iter().any(|(member, _)| address(member) == **serving))
    {
        println!(
            "{:<24} {address:<16} {:<10} {:<10} {:>8}",
            "-", "-", "serving", "-"
        );
    }
    Ok(())
}

/// The role of a member.
fn part(member: &Member, status: &StatusResponse) -> &'static str {
    if status.leader == member.id {
        "leader"
    } else if member.is_learner {
        "learner"
    } else {
        "voter"
    }
}

/// The host of a member's first peer URL.
pub fn address(member: &Member) -> String {
    let url = member.peer_ur_ls.first().map_or("", String::as_str);
    let host = url.split_once("://").map_or(url, |(_, rest)| rest);
    host.rsplit_once(':').map_or(host, |(host, _)| host).to_owned()
}

/// Addresses of the API servers that serve.
async fn api_servers(env: &Env, admin: &Path) -> anyhow::Result<Vec<String>> {
    let client = super::client_of(env, admin)?;
    let slices: Api<EndpointSlice> = Api::namespaced(client, "default");
    let slice = api::bounded(slices.get("kubernetes")).await?;
    Ok(slice
        .endpoints
        .into_iter()
        .flatten()
        .flat_map(|endpoint| endpoint.addresses)
        .collect())
}

async fn remove(name: &str, folders: &Folders) -> anyhow::Result<()> {
    let env = Env::production();
    let server = folders.server()?;
    let store = store(&env, &server)?;
    let members = store.list().await?;
    let dedicated = format!("{DEDICATED}{name}");
    let found = members
        .iter()
        .find(|member| member.name == name || member.name == dedicated || address(member) == name);
    let member = found.with_context(|| format!("no server `{name}`; `trireme server list` lists them"))?;
    if members.len() == 1 {
        bail!("{name} has the only copy of the data");
    }
    store.remove(member.id).await?;
    println!("{name} has left the store");
    if !member.name.starts_with(DEDICATED) {
        let client = super::client_of(&env, &folders.admin())?;
        api::forget_node(&client, name)
            .await
            .context("removing its node")?;
        println!("node {name} is removed");
    }
    println!(
        "{name} may still have the keys of the cluster's authorities: unless you erase its disk, replace them with \
         `trireme keys rotate`"
    );
    Ok(())
}
