//! `trireme store move` in a local cluster, which also creates and deletes the store machines.

use super::Cluster;
use crate::profile::{Machine, Role};
use anyhow::{Context as _, ensure};
use trireme_host::steps::Steps;
use trireme_machines::topology::{StoreKind, command};

pub async fn move_store(name: &str, to: StoreKind) -> anyhow::Result<()> {
    let (guard, mut cluster) = Cluster::lock(name)?;
    let topology = cluster.profile.topology.with_context(|| {
        format!("cluster `{name}` was created without --topology, so its store can't be moved")
    })?;
    // A disk belongs to its machine, and mounting a new one would hide the data of a running member.
    ensure!(
        cluster.profile.store_disk_mib.is_none(),
        "cluster `{name}` was created with --store-disk, so its store can't be moved"
    );
    if to == StoreKind::External {
        // A move in the other direction may have been interrupted.
        cluster.delete_retired_machines().await?;
        cluster.add_store_machines().await?;
    }
    command::begin(&|| cluster.access(), to).await?;
    cluster.profile.topology = Some(topology.with_store(to));
    cluster.profile.save()?;
    // The move may wait for a machine that another command has to start.
    drop(guard);
    command::watch(&|| cluster.access(), to).await?;
    let (_guard, mut cluster) = Cluster::lock(name)?;
    cluster.delete_retired_machines().await
}

impl Cluster {
    /// Gives the cluster a store machine for each server.
    async fn add_store_machines(&mut self) -> anyhow::Result<()> {
        self.profile
            .grow(Role::Store, u8::try_from(self.profile.servers.len())?)?;
        let new: Vec<_> = self
            .profile
            .stores
            .iter()
            .filter(|store| !self.is_made(store))
            .collect();
        if new.is_empty() {
            return Ok(());
        }
        self.profile.save()?;
        let steps = Steps::begin("adding store machines:");
        steps.step("creating the machines", self.make_machines()).await?;
        self.join_store_machines(&steps, &new).await
    }

    /// Deletes the store machines whose members have left the store.
    async fn delete_retired_machines(&mut self) -> anyhow::Result<()> {
        let store = self.access()?.members()?;
        let members = store.context("the cluster's store isn't its own")?.list().await?;
        let is_retired = |machine: &&Machine| {
            let peer = format!("//{}:", self.profile.address_of(machine));
            let mut urls = members.iter().flat_map(|member| &member.peer_ur_ls);
            self.is_made(machine) && !urls.any(|url| url.contains(&peer))
        };
        for machine in self
            .profile
            .stores
            .iter()
            .filter(is_retired)
            .cloned()
            .collect::<Vec<_>>()
        {
            self.halt_machine(&machine).await?;
            self.forget_machine(&machine)?;
            self.profile.stores.retain(|other| *other != machine);
            self.profile.save()?;
            println!("machine {} is deleted", machine.name);
        }
        Ok(())
    }
}
