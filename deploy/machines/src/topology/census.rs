//! The members and servers that a cluster has, and which of them work.

use crate::overview::{Overview, Section};
use crate::turn::health;
use anyhow::{bail, ensure};
use apiserver_server::store_health::{Size, host};
use std::collections::BTreeSet;
use support::Env;
use trireme_config::flags::Server;
use trireme_config::members::DEDICATED;

#[derive(Debug, Clone, Default)]
pub struct Census {
    /// The members of the store. Those of a third party's store are left out.
    pub members: Vec<Member>,
    pub servers: Vec<ApiServer>,
    /// The releases that the machines run.
    pub releases: BTreeSet<String>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Member {
    pub id: u64,
    /// A member that has never started goes by its address.
    pub name: String,
    pub address: String,
    pub has_started: bool,
    /// Whether it votes and makes progress.
    pub works: bool,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ApiServer {
    pub name: String,
    pub address: String,
    pub works: bool,
}

impl Member {
    pub fn is_dedicated(&self) -> bool {
        self.name.starts_with(DEDICATED)
    }
}

impl Census {
    pub async fn on_server(env: &Env, server: &Server) -> anyhow::Result<Self> {
        Self::confirm(env, server, &health::control_plane(env, server).await?).await
    }

    /// An overview has the member list of a single member, which may be behind. So this compares it with a
    /// linearizable one.
    pub async fn confirm(env: &Env, server: &Server, overview: &Overview) -> anyhow::Result<Self> {
        if let Some(reason) = overview.unknown.get(&Section::Store) {
            bail!("failed to query the store: {reason}");
        }
        let mut census = Self::default();
        if server.external.is_ours() {
            let listed = server.store_members(env)?.list().await?;
            ensure!(
                listed.len() == overview.store.len(),
                "the store's members are changing"
            );
            for member in listed {
                let id = format!("{:x}", member.id);
                let Some(seen) = overview.store.iter().find(|seen| seen.id == id) else {
                    bail!("the store's members are changing");
                };
                let address = member.peer_ur_ls.first().map_or("", |url| host(url)).to_owned();
                census.releases.extend(seen.release.clone());
                census.members.push(Member {
                    id: member.id,
                    has_started: !member.client_ur_ls.is_empty(),
                    name: if member.name.is_empty() {
                        address.clone()
                    } else {
                        member.name
                    },
                    address,
                    works: seen.healthy && !member.is_learner,
                });
            }
        }
        // An API server without a record has been removed, and only its endpoint is left.
        for api in &overview.servers {
            census.releases.extend(api.release.clone());
            census.servers.extend(api.machine.clone().map(|name| ApiServer {
                name,
                address: host(&api.name).to_owned(),
                works: api.healthy,
            }));
        }
        Ok(census)
    }

    /// Counts the machines that belong to the cluster, dead or alive.
    pub fn size(&self) -> Size {
        Size {
            servers: self.servers.len(),
            store_machines: self.dedicated().count(),
        }
    }

    pub fn working(&self) -> Size {
        Size {
            servers: self.servers.iter().filter(|server| server.works).count(),
            store_machines: self.dedicated().filter(|member| member.works).count(),
        }
    }

    pub fn dedicated(&self) -> impl Iterator<Item = &Member> {
        self.members.iter().filter(|member| member.is_dedicated())
    }

    /// Iterates over the members that aren't known to be on store machines.
    pub fn stacked(&self) -> impl Iterator<Item = &Member> {
        self.members.iter().filter(|member| !member.is_dedicated())
    }

    pub fn member_at(&self, address: &str) -> Option<&Member> {
        self.members.iter().find(|member| member.address == address)
    }
}
