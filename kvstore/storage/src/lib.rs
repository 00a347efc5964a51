//! Storage of a member's state: the engine trait, the simulated disk, the Raft log.
//! The engine for real disks is in `kvstore-storage-rocksdb`.
//!
//! Invariants:
//! - The writes of an engine become durable in the order in which they were made. After a crash, a prefix of
//!   them is left that contains at least everything before the last successful [`Engine::sync`].
//! - The writes that a crash has lost are applied again from the Raft log, which keeps every entry until its
//!   effects are durable.
//! - A batch is stored completely or not at all.
//! - After a failed write, sync or read, the engine is poisoned and accepts no more writes, because the
//!   contents of the disk are unknown. A real disk that is only full makes the write wait instead.
//! - A store is created only where none of its files is, and is verified before anything in it changes.
//!   The blocks of a large store may be verified later, but always before their content is used.

mod applied;
mod backend;
mod descriptors;
mod directory;
mod engine;
mod error;
mod inventory;
mod log_files;
#[cfg(feature = "simulation")]
mod memory;
mod raft_log;
mod reserve;
mod room;
mod state_stream;
mod state_view;

pub use applied::applied;
pub use backend::{Backend, Depth, StoreContents, VerifiedStore};
pub use directory::store_directory;
pub use engine::{Engine, SharedRead, SyncStyle};
pub use error::StorageError;
pub use inventory::{
    SetAside, UNFINISHED_RESTORE, holds_store, is_store_entry, log_files, remove_store, set_store_aside,
    stores_set_aside,
};
pub use log_files::LogFiles;
#[cfg(feature = "simulation")]
pub use memory::{DiskCopy, MemoryDisk, MemoryEngine};
pub use raft_log::{Inspected, LogBug, RaftLog, decode_entry, encode_entry};
pub use room::DiskSpace;
pub use state_stream::{Packing, StagedState, StateDigest, check_state_format, each_state_chunk};
pub use state_view::{StateCache, StateDraft, StateView};

/// The parts of a data directory, from which a [`Backend`] builds its engine.
pub mod layout {
    pub use crate::backend::outdated;
    pub use crate::descriptors::max_open_tables;
    pub use crate::directory::DirectoryLock;
    pub use crate::error::failed_to_open;
    pub use crate::inventory::{
        CREATION_MARK, CURRENT, FAILED, LOCK, LOG_DIR, UNFINISHED_CREATION, endangered_file,
        is_being_created, store_files,
    };
    pub use crate::log_files::{LogDir, files_in};
    pub use crate::raft_log::{FORMAT, FORMAT_KEY, inspect};
    pub use crate::room::{Room, Shortage, available};
}
