//! The cluster's stated [`Topology`]: its kind of store and its size.
//!
//! - The size grows as machines join. Only `trireme leave` and `trireme store shrink` lower it, so a cluster
//!   that has lost a machine knows that it lacks one.
//! - The store moves only after `trireme store move` has said so in the record. The servers then take the
//!   steps, so a move doesn't depend on the command.
//!
//! [`plan`] decides, [`census`] gathers its facts, and [`follow`] is a server's part.

mod census;
pub mod command;
pub(crate) mod follow;
mod plan;
#[cfg(test)]
mod tests;

pub use apiserver_server::store_health::{StoreKind, Topology};
pub(crate) use plan::restored;

use crate::records;
use anyhow::ensure;
use apiserver_server::store_health::{Move, Size, TOPOLOGY};
use census::Census;
use std::time::Duration;
use support::Env;
use trireme_config::config_file::cluster::{ClusterFile, Role};
use trireme_config::flags::Server;
use trireme_config::members::KnownMember;
use trireme_config::store::StoreClient;
use trireme_host::output::explain;
use trireme_host::steps::until;

/// How long a command repeats a change of the record, for example during an election.
const UPDATE_TIMEOUT: Duration = Duration::from_secs(20);

/// The topology as it was read, for a compare-and-swap.
pub(crate) struct Record {
    pub topology: Topology,
    revision: i64,
    store: StoreClient,
}

impl Record {
    /// Reads the record with a linearizable read. A cluster without one gets it from what it is.
    pub async fn read(env: &Env, server: &Server) -> anyhow::Result<Self> {
        let store = StoreClient::new(env, server)?;
        loop {
            if let Some((topology, revision)) = store.get(TOPOLOGY, "the record of the topology").await? {
                return Ok(Self {
                    topology,
                    revision,
                    store,
                });
            }
            let machines = records::current(&store).await?;
            // Machines record themselves only after an API server has claimed the store, as must this record.
            ensure!(!machines.is_empty(), "no server has used the store yet");
            // A store that somebody runs by hand has no such record, even if it has the cluster's certificates.
            let members = if machines.iter().any(|machine| machine.member) {
                server.store_members(env)?.list().await?
            } else {
                Vec::new()
            };
            let members: Vec<_> = members.iter().map(KnownMember::from).collect();
            let topology = plan::adopt(Size::of(&machines).servers, &members);
            store.replace(TOPOLOGY, 0, &topology).await?;
        }
    }

    /// Fails if the record has changed since it was read.
    async fn replace(&self, topology: Topology) -> anyhow::Result<()> {
        if topology != self.topology {
            let is_written = self.store.replace(TOPOLOGY, self.revision, &topology).await?;
            ensure!(is_written, "the topology has just changed");
        }
        Ok(())
    }

    /// Raises the size if the cluster has outgrown it.
    async fn grow(&self, env: &Env, server: &Server) -> anyhow::Result<()> {
        // The records are cheap to count, while a census costs a write through each member.
        let recorded = Size::of(&records::current(&self.store).await?);
        if plan::grown(self.topology, recorded) != self.topology {
            let working = Census::on_server(env, server).await?.working();
            self.replace(plan::grown(self.topology, working)).await?;
        }
        Ok(())
    }
}

/// Returns the topology, or `None` if no server has recorded one yet.
pub(crate) async fn stated(store: &StoreClient) -> anyhow::Result<Option<Topology>> {
    let found = store.get(TOPOLOGY, "the record of the topology").await?;
    Ok(found.map(|(topology, _)| topology))
}

/// Counts a machine that has just become ready, as it may be lost before a server's next check.
/// That check also makes up for a failure. Returns the topology, if it could be read.
pub(crate) async fn note_arrival(env: &Env, server: &Server) -> Option<Topology> {
    let mut topology = None;
    let counting = async {
        records::refresh(env, server).await?;
        let record = Record::read(env, server).await?;
        topology = Some(record.topology);
        record.grow(env, server).await
    };
    if let Err(error) = counting.await {
        tracing::debug!(error = explain(&error), "failed to count this machine");
    }
    topology
}

/// Lowers the size by a machine that has left on purpose and has stopped, and removes its record.
/// A machine that was removed before has no record, and changes nothing.
pub(crate) async fn note_departure(env: &Env, server: &Server) {
    let address = server.address.to_string();
    let lowered = async {
        let store = Record::read(env, server).await?.store;
        let machines = records::all(&store).await?;
        if !machines.iter().any(|machine| machine.address == address) {
            return Ok(());
        }
        // The machine's record goes first. After a failure, the size is then too large, and never too small.
        until(UPDATE_TIMEOUT, async || records::remove(&store, &address).await).await?;
        lower(
            env,
            server,
            if server.store_only {
                Role::Store
            } else {
                Role::Server
            },
        )
        .await
    };
    if let Err(error) = lowered.await {
        println!(
            "  the cluster still counts this machine ({}); on another server, run `trireme remove --server {}` if it \
             is still listed, and `trireme store shrink`",
            explain(&error),
            server.name
        );
    }
}

async fn lower(env: &Env, server: &Server, role: Role) -> anyhow::Result<()> {
    let size = until(UPDATE_TIMEOUT, async || {
        let record = Record::read(env, server).await?;
        let others = Size::of(&records::current(&record.store).await?);
        let next = plan::without_one(record.topology, role, others);
        record.replace(next).await.map(|()| next.size)
    });
    println!("  the cluster's size is now {}", size.await?);
    Ok(())
}

/// Gives a new cluster an external store if its cluster file has a store machine for each server.
pub(crate) async fn declare(env: &Env, server: &Server, file: &ClusterFile) -> anyhow::Result<()> {
    let servers = file.with_role(Role::Server).count().max(1);
    if file.with_role(Role::Store).count() < servers || !server.external.urls.is_empty() {
        return Ok(());
    }
    until(UPDATE_TIMEOUT, async || {
        let record = Record::read(env, server).await?;
        let external = Topology {
            store: StoreKind::External,
            moving: Some(Move {
                members: plan::equivalent(servers),
            }),
            ..record.topology
        };
        record.replace(external).await
    })
    .await
}
