//! The interface between the store and a disk.

use crate::StorageError;
use crate::log_files::LogFiles;
use crate::room::DiskSpace;
use bytes::Bytes;
use kvstore_core::{Batch, Read, ReadError, Space};
use std::sync::Arc;
use std::time::Duration;

/// Whether a sync blocks a real thread or takes simulated time.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum SyncStyle {
    /// A sync blocks and should run on its own thread.
    Thread,
    /// A sync takes this long in simulated time and must stay on the simulation's thread.
    Simulated(Duration),
}

impl SyncStyle {
    /// The style of a simulated disk while its syncs don't return.
    pub const HANGING: Self = Self::Simulated(Duration::MAX);
}

/// A view that can be moved to other threads.
pub trait SharedRead: Read + Send + Sync {}
impl<T: Read + Send + Sync> SharedRead for T {}

/// An ordered key-value store with atomic batches. Writes become durable in their order, with the next
/// [`Engine::sync`] at the latest.
pub trait Engine: Send + Sync + 'static {
    /// A consistent view of the current state, unaffected by later writes. Don't hold it across an await.
    fn view(&self) -> Box<dyn Read + '_>;

    /// Like [`Engine::view`], but the view can move to any thread and be held indefinitely.
    /// The engine stays open while a view is held.
    fn shared_view(self: Arc<Self>) -> Box<dyn SharedRead>;

    /// The value that `key` would have after a crash.
    fn durable(&self, space: Space, key: &[u8]) -> Result<Option<Bytes>, ReadError>;

    /// Applies `batch` atomically. It is readable at once, but not yet durable.
    ///
    /// # Errors
    /// When the disk fails; the engine is poisoned then.
    fn write(&self, batch: &Batch) -> Result<(), StorageError>;

    /// Whether a write would block now, because flushes or compactions are behind.
    fn is_stalled(&self) -> bool {
        false
    }

    /// Like [`Engine::write`], and at the same time deletes all keys of `space` from `from` up to but
    /// excluding `to`. The deletion is written as a single record, however many keys there are.
    ///
    /// # Errors
    /// When the disk fails; the engine is poisoned then.
    fn write_and_cut(&self, batch: &Batch, space: Space, from: &[u8], to: &[u8]) -> Result<(), StorageError>;

    /// Clears the staging area: a second set of the state's spaces that receives a snapshot.
    /// Reads never see the staging area, and it is empty after a crash.
    ///
    /// # Errors
    /// When the disk fails; the engine is poisoned then.
    fn clear_stage(&self) -> Result<(), StorageError>;

    /// Writes to the staging area, which only has the spaces in [`Space::STATE`].
    ///
    /// # Errors
    /// When the disk fails; the engine is poisoned then.
    fn stage(&self, batch: &Batch) -> Result<(), StorageError>;

    /// Replaces the state by the staging area in a single, durable step. The previous state becomes the
    /// staging area and has to be cleared. Existing views still show the previous state.
    ///
    /// # Errors
    /// When the disk fails; the engine is poisoned then.
    fn promote_stage(&self) -> Result<(), StorageError>;

    /// Returns when every write made before the call is durable. This flushes all recent data to new files,
    /// which is too slow for every request. Requests rely on the Raft log for durability.
    ///
    /// # Errors
    /// When the disk fails; the engine is poisoned then.
    fn sync(&self) -> Result<(), StorageError>;

    /// Starts making all writes durable, without waiting for the result. A failure poisons the engine.
    fn start_flush(self: Arc<Self>);

    /// The files that hold this store's Raft log.
    fn log_files(&self) -> Arc<dyn LogFiles>;

    fn sync_style(&self) -> SyncStyle;

    /// The size on disk. Don't call this for every request, because it may look at every file.
    fn size(&self) -> u64;

    /// Measures the disk; `None` if its size is unknown.
    fn disk_space(&self) -> Option<DiskSpace> {
        None
    }

    /// The space for the staging area; `None` if it is unknown.
    fn stage_space(&self) -> Option<DiskSpace> {
        self.disk_space()
    }

    /// Fills the reserve, or releases it while the engine needs it. This may block. As long as it is called
    /// several times a second, a write to a full disk waits for space and doesn't fail.
    fn keep_reserve(self: Arc<Self>) {}

    /// Reclaims the space of deleted records piece by piece, while reads and writes continue. This can take
    /// long and blocks the thread. `keep_going` is called after each piece; `false` ends the work.
    ///
    /// # Errors
    /// When the disk fails; the engine is poisoned then.
    fn reclaim(&self, keep_going: &mut dyn FnMut() -> bool) -> Result<(), StorageError> {
        let _ = keep_going;
        Ok(())
    }

    /// Reads and verifies what the start has left out, and blocks the thread meanwhile. `keep_going` is called
    /// after each piece; `false` ends the work.
    ///
    /// # Errors
    /// When something is damaged or unreadable; the engine is poisoned then.
    fn scrub(&self, keep_going: &mut dyn FnMut() -> bool) -> Result<(), StorageError> {
        let _ = keep_going;
        Ok(())
    }

    /// The reason why the engine is poisoned, if it is. A failed read poisons it too, because after an
    /// unreadable block or a wrong checksum, any other data may be missing too.
    fn failure(&self) -> Option<StorageError>;
}
