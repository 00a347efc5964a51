//! `trireme snapshot`: copies of the files of a stopped cluster.

use crate::cli::{OneSnapshot, Snapshot};
use crate::snapshot_store::SnapshotStore;
use anyhow::Context as _;
use std::path::Path;
use trireme_host::output::{explain, is_for_person, print_json, table};
use trireme_host::steps::Steps;
use trireme_machines::cli::Output;

/// A cluster that can have snapshots.
pub trait Subject {
    fn snapshot_store(&self) -> SnapshotStore;
    fn is_running(&self) -> bool;
    /// Fails if a copy of the cluster's directory would lack some of its data.
    fn check(&self) -> anyhow::Result<()> {
        Ok(())
    }
    /// Fails unless this release can run this cluster from a snapshot with this description.
    fn accept(&self, description: &Path) -> anyhow::Result<()>;
    /// Stops the cluster, so that its files have all of its state.
    async fn rest(&self) -> anyhow::Result<()>;
    /// Stops the cluster at once, because its state is about to be replaced.
    async fn abandon(&self) -> anyhow::Result<()>;
    /// Starts the cluster as its files describe it now.
    async fn resume(&self) -> anyhow::Result<()>;
}

/// Runs a subcommand of `trireme snapshot`. The caller holds the cluster's lock.
pub async fn run(cluster: &impl Subject, command: &Snapshot) -> anyhow::Result<()> {
    match command {
        Snapshot::Save(OneSnapshot { name, .. }) => save(cluster, name).await,
        Snapshot::Restore(OneSnapshot { name, .. }) => restore(cluster, name).await,
        Snapshot::Delete(OneSnapshot { name, .. }) => {
            cluster.snapshot_store().remove(name)?;
            println!("snapshot `{name}` is deleted");
            Ok(())
        }
        Snapshot::List(shown) => list(&cluster.snapshot_store(), shown.format.output),
    }
}

async fn save(cluster: &impl Subject, name: &str) -> anyhow::Result<()> {
    let snapshot_store = cluster.snapshot_store();
    let was_running = cluster.is_running();
    snapshot_store.ensure_free(name)?;
    snapshot_store.check().and_then(|()| cluster.check())?;
    let steps = Steps::begin_quietly(&format!("saving snapshot `{name}`"));
    let saved = cluster.rest().await.and_then(|()| snapshot_store.save(name));
    let resumed = if was_running {
        cluster.resume().await
    } else {
        Ok(())
    };
    if let (Err(_), Err(error)) = (&saved, &resumed) {
        eprintln!("failed to start the cluster again: {}", explain(error));
    }
    saved.with_context(|| format!("failed to save snapshot `{name}`"))?;
    resumed.with_context(|| format!("snapshot `{name}` is saved, but the cluster failed to start again"))?;
    steps.finish(&format!("snapshot `{name}` is saved"));
    Ok(())
}

async fn restore(cluster: &impl Subject, name: &str) -> anyhow::Result<()> {
    let snapshot_store = cluster.snapshot_store();
    let description = snapshot_store.find(name)?.join(snapshot_store.description);
    let failure = || format!("failed to restore snapshot `{name}`");
    cluster.accept(&description).with_context(failure)?;
    snapshot_store.check().and_then(|()| cluster.check())?;
    let steps = Steps::begin_quietly(&format!("restoring snapshot `{name}`"));
    // The cluster runs on until the copy is complete.
    let copy = snapshot_store.take_out(name).with_context(failure)?;
    cluster.abandon().await.with_context(failure)?;
    snapshot_store.put_in_place(&copy).with_context(failure)?;
    cluster.resume().await?;
    steps.finish(&format!("snapshot `{name}` is restored"));
    Ok(())
}

fn list(snapshot_store: &SnapshotStore, output: Output) -> anyhow::Result<()> {
    let all = snapshot_store.list()?;
    match output {
        Output::Json => print_json(&all)?,
        Output::Text if is_for_person() => {
            let rows = all.into_iter().map(|one| [one.name, one.saved]);
            print!("{}", table(["NAME", "SAVED"], rows));
        }
        Output::Text => all
            .iter()
            .for_each(|one| println!("{:<20} {}", one.name, one.saved)),
    }
    Ok(())
}
