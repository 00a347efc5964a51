//! Commands for backups: save one from a member, inspect it, and restore it into a new cluster.
//! They correspond to `etcdctl snapshot save`, `etcdutl snapshot status|restore` and
//! `etcdutl hashkv`, including their flags.
//!
//! Invariants:
//! - A file or data directory appears under its final name only when it is complete.
//! - A restored directory belongs to a member of a new cluster.
//!   It contains nothing of the old cluster's members.

mod client;
mod command;
mod inspect;
mod print;
mod repeat;
mod restore;
mod rewrite;
mod run;
mod save;

pub use client::{Client, ConnectError, ConnectOptions, Token};
pub use command::{Command, CommandError, run};
pub use inspect::{InspectError, history_hash, snapshot_status};
pub use print::WriteOut;
pub use repeat::{ELECTION_TIMEOUT, is_transient, repeat_read, repeat_while};
pub use restore::{RestoreError, RestoreOptions, Restored, restore};
pub use rewrite::{RewriteError, extend, rewrite};
pub use run::main;
pub use save::{SaveError, SaveOptions, Saved, SnapshotStream, save, save_into};
