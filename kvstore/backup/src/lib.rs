//! Backups of the store in etcd's snapshot file format: etcd's tools read our backups, and we read etcd's.
//!
//! A backup is a bbolt database with etcd's buckets, followed by its SHA-256.
//!
//! Invariants:
//! - Memory use doesn't grow with the data, neither for writing nor for reading, unless documented otherwise.
//! - No input makes a reader panic or run forever. It returns the entries or an error.
//! - This crate works on bytes, views and batches. It uses no disk, no clock and no async code.

mod bolt;
mod checksum;
mod export;
mod extend;
mod fingerprint;
mod hash;
mod import;
mod live_keys;
mod rewrite;
mod schema;
mod status;

pub use bolt::{BoltWriter, Database, FormatError, Source, WriteError};
pub use checksum::{CHECKSUM_BYTES, Checked, ChecksumError, digest_of, verify};
pub use export::{Export, ExportError, Origin, OriginMember, STORAGE_VERSION};
pub use extend::{ExtendError, extend};
pub use hash::{HashHistoryError, HistoryHash, hash_history};
pub use import::{ImportError, Imported, RevisionBump, Target, import};
pub use rewrite::{RewriteError, rewrite};
pub use status::{BackupStatus, StatusError, status};
