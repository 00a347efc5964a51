//! Empties the store of a member between two of its runs.

use crate::config::{DataDir, MemberConfig};
use kvstore_storage::{Depth, Engine, RaftLog, StorageError};
use proto::raftpb::LogId;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, sleep};

/// How long the last requests and threads of the stopped member may keep its store open.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(60);
const RETRY_DELAY: Duration = Duration::from_millis(100);

/// Removes the log and the state of the stopped member of `config`, unless it has meanwhile got as far as
/// the entry `committed`.
///
/// The decision isn't stored. If the process ends before this, the others may be gone by the next start.
///
/// # Errors
/// When the store stays in use, or the disk fails.
pub async fn give_up_data(config: &MemberConfig, committed: LogId) -> Result<(), StorageError> {
    let deadline = Instant::now() + CLOSE_TIMEOUT;
    // The directory's lock proves that nothing of the stopped member can still write.
    let engine = loop {
        match open(config) {
            Err(StorageError::InUse(_)) if Instant::now() < deadline => sleep(RETRY_DELAY).await,
            opened => break opened?,
        }
    };
    if RaftLog::open(&engine)?.give_up_data(committed)? {
        tracing::warn!(
            "gave up the old data to make room for a snapshot; a quorum of other members has newer data"
        );
    }
    Ok(())
}

fn open(config: &MemberConfig) -> Result<Arc<dyn Engine>, StorageError> {
    match &config.data_dir {
        DataDir::Directory(path, backend) => {
            let (store, _) = backend.verify(path, config.log_dir.as_deref(), Depth::Bounded)?;
            store.open()
        }
        #[cfg(feature = "simulation")]
        DataDir::Simulated(disk, latency) => Ok(Arc::new(disk.reopen(*latency))),
    }
}
