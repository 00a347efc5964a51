//! The provisioned volumes that a node has ever had. They tell a lost directory from one that was never here, as
//! on a reinstalled node or in a restored copy of the cluster.
//!
//! Only a complete list proves anything, so it begins with the node. Without it, a missing directory counts as lost.

use crate::config::NodeAgentConfig;
use crate::host::NodeHost;
use disk::Checkpoint;
use std::collections::BTreeSet;
use std::io;

/// A longer list is given up. By then, the node is no longer new.
const MAX_VOLUMES: usize = 2000;

pub fn file(config: &NodeAgentConfig) -> Checkpoint<BTreeSet<String>> {
    Checkpoint::new(
        config.data_dir.join("known-volumes.json"),
        "remove it; pods then wait for each missing directory of a volume",
    )
}

/// Begins the list if no agent has run here. Call it before the agent's directories are created.
pub fn begin(config: &NodeAgentConfig) -> io::Result<()> {
    let file = file(config);
    if !config.pods_dir().try_exists()? && !file.path().try_exists()? {
        std::fs::create_dir_all(&config.data_dir)?;
        file.save(&BTreeSet::new())?;
    }
    Ok(())
}

pub async fn was_never_here(host: &(dyn NodeHost + 'static), config: &NodeAgentConfig, volume: &str) -> bool {
    matches!(host.load_state(&file(config)).await, Ok(Some(known)) if !known.contains(volume))
}

/// Adds volumes to the list, or gives the list up if it can't have them. Calls must not overlap.
pub async fn add(
    host: &(dyn NodeHost + 'static),
    config: &NodeAgentConfig,
    volumes: &[String],
) -> io::Result<()> {
    let file = file(config);
    let Some(mut known) = host.load_state(&file).await? else {
        return Ok(());
    };
    let before = known.len();
    known.extend(volumes.iter().cloned());
    if known.len() > MAX_VOLUMES || known.len() > before && host.save_state(&file, &known).await.is_err() {
        host.remove_tree(file.path()).await?;
    }
    Ok(())
}
