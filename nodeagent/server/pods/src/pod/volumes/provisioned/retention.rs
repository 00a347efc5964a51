//! Keeps deleted volumes until they return, their time is up, or the node needs the room.
//!
//! A volume's age is the time for which the agent has run with it, so a wrong clock removes nothing. It doesn't
//! expire while the cluster can't be asked, because a restore may be about to bring it back.

use super::inventory::{self, Inventory};
use super::{RemovalError, Verdict, check_unused, destroy, follow_cluster, sharing};
use crate::pod::PodManager;
use disk::Checkpoint;
use kubeclient::EventKind;
use nodeagent_core::Signal;
use nodeagent_core::provisioned::{Entry, Kept, needs_room};
use nodeagent_server_runtime::context::Context;
use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, sleep};

/// A node may not watch PersistentVolumes. It asks for the kept ones in turn, until so many in a round are absent.
const LOOKUPS: usize = 4;
/// The ages are saved after so many rounds. A restart loses the time since then.
const SAVE_ROUNDS: u64 = 6;
/// The name of the lock for removals. No volume can have it.
const REMOVING: &str = "/deleted volumes";

/// The ages of kept directories, by their names.
type Ages = BTreeMap<String, Duration>;

struct Collector {
    context: Arc<Context>,
    pods: Arc<PodManager>,
    ages: Ages,
    aged_at: Instant,
    /// The number of lookups so far, which tells whose turn it is.
    turn: usize,
}

/// Looks after the volumes directory until dropped.
pub async fn maintain(context: Arc<Context>, pods: Arc<PodManager>) {
    let file: Checkpoint<Ages> = Checkpoint::new(
        context.config.data_dir.join("deleted-volumes.json"),
        "the agent rebuilds it, and keeps deleted volumes for their whole time again",
    );
    let loaded = context.host.load_state(&file).await;
    let loaded =
        loaded.inspect_err(|error| tracing::warn!(%error, "failed to load the ages of deleted volumes"));
    let mut collector = Collector {
        context: Arc::clone(&context),
        pods,
        ages: loaded.ok().flatten().unwrap_or_default(),
        aged_at: Instant::now(),
        turn: 0,
    };
    let mut saved = collector.ages.clone();
    for round in 1..u64::MAX {
        if let Err(error) = collector.round().await {
            tracing::warn!(%error, "failed to read the volumes directory");
        }
        if round.is_multiple_of(SAVE_ROUNDS) && saved != collector.ages {
            match context.host.save_state(&file, &collector.ages).await {
                Ok(()) => saved.clone_from(&collector.ages),
                Err(error) => tracing::warn!(%error, "failed to save the ages of deleted volumes"),
            }
        }
        sleep(context.config.eviction_interval).await;
    }
}

impl Collector {
    async fn round(&mut self) -> io::Result<()> {
        let Inventory { kept, removing, .. } = Inventory::read(&self.context).await?;
        let passed = std::mem::replace(&mut self.aged_at, Instant::now()).elapsed();
        let aged = |name: String| {
            let age = self.ages.get(&name).map(|age| age.saturating_add(passed));
            (name, age.unwrap_or_default())
        };
        self.ages = kept.iter().map(Kept::to_string).map(aged).collect();
        self.bring_back_wanted(&kept).await;
        self.remove_expired(&kept).await;
        if !kept.is_empty() || !removing.is_empty() {
            make_room(&self.context, &self.pods).await;
        }
        inventory::publish(&self.context).await
    }

    async fn bring_back_wanted(&mut self, all: &[Kept]) {
        let mut misses = 0;
        for _ in all {
            self.turn = self.turn.wrapping_add(1);
            match ask(&self.context, &all[self.turn % all.len()]).await {
                Verdict::Wanted => {}
                Verdict::Absent | Verdict::ToBeDeleted if misses + 1 < LOOKUPS => misses += 1,
                _ => return,
            }
        }
    }

    async fn remove_expired(&self, all: &[Kept]) {
        let context = &self.context;
        for kept in all {
            if self.ages.get(&kept.to_string()) < Some(&context.config.deleted_volume_retention) {
                continue;
            }
            match ask(context, kept).await {
                Verdict::Wanted => {}
                Verdict::Unknown => return,
                Verdict::Absent | Verdict::ToBeDeleted => {
                    let _guard = sharing::lock(context, REMOVING).await;
                    purge(context, &self.pods, kept).await;
                }
            }
        }
    }
}

/// Finishes interrupted removals, and removes deleted volumes while their disk is short, the oldest first.
pub async fn make_room(context: &Context, pods: &PodManager) {
    let _guard = sharing::lock(context, REMOVING).await;
    // `maintain` reports a directory that can't be read.
    let inventory = Inventory::read(context).await.unwrap_or_default();
    for volume in inventory.removing {
        let _guard = sharing::lock(context, &volume).await;
        let path = context
            .config
            .volumes_dir()
            .join(Entry::Removing(volume).to_string());
        if let Err(error) = context.host.remove_tree(&path).await {
            tracing::warn!(path = %path.display(), %error, "failed to remove a deleted volume");
        }
    }
    let mut verdict = Verdict::Absent;
    for kept in &inventory.kept {
        if !is_short(context).await {
            return;
        }
        // The cluster has confirmed the deletion before, so a full disk doesn't wait for it to respond.
        if verdict != Verdict::Unknown {
            verdict = ask(context, kept).await;
        }
        if verdict != Verdict::Wanted && purge(context, pods, kept).await {
            let text = format!(
                "Removed the files of the deleted volume {} early, to free disk space",
                kept.volume
            );
            context.node_event(EventKind::Normal, "DeletedVolumeRemoved", text);
        }
    }
}

async fn ask(context: &Context, kept: &Kept) -> Verdict {
    follow_cluster(context, kept).await.unwrap_or_else(|error| {
        tracing::warn!(volume = kept.volume, %error, "failed to bring back a deleted volume");
        Verdict::Wanted
    })
}

/// Returns whether it has removed the directory.
async fn purge(context: &Context, pods: &PodManager, kept: &Kept) -> bool {
    let _guard = sharing::lock(context, &kept.volume).await;
    let name = kept.to_string();
    // Somebody may be rescuing the files through a `hostPath`.
    if let Err(RemovalError::InUse { .. }) = check_unused(context, pods, &name).await {
        return false;
    }
    let removed = destroy(context, &context.config.volumes_dir().join(name), &kept.volume).await;
    match &removed {
        Ok(()) => tracing::info!(volume = kept.volume, "removed a deleted volume"),
        Err(error) if error.kind() == io::ErrorKind::NotFound => {}
        Err(error) => tracing::warn!(volume = kept.volume, %error, "failed to remove a deleted volume"),
    }
    removed.is_ok()
}

/// The volumes may have a disk of their own. It is held to the thresholds of the node's disk.
async fn is_short(context: &Context) -> bool {
    let config = &context.config;
    let load = context.host.load().await;
    let disk = context.host.file_system(&config.volumes_dir()).await;
    let disk = disk.unwrap_or(load.node_disk);
    let mut signals = vec![
        (Signal::NodeFsSpace, disk.space),
        (Signal::NodeFsInodes, disk.inodes),
    ];
    if disk.device == load.image_disk.device {
        signals.extend([
            (Signal::ImageFsSpace, disk.space),
            (Signal::ImageFsInodes, disk.inodes),
        ]);
    }
    let thresholds = [&config.eviction, &config.eviction_soft];
    signals
        .into_iter()
        .any(|(signal, state)| needs_room(signal, state, thresholds, &config.eviction_minimum_reclaim))
}
