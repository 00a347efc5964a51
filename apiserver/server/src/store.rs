//! The API server's client for the etcd v3 store: conditional writes, reads at a revision, and watches.
//!
//! Invariants:
//! - Every write is one `Txn` that compares the key's `mod_revision`.
//! - Every write also compares the store's identity record, so it never reaches another cluster's
//!   store ([`identity`]).
//! - A write with an unknown outcome is reported as such ([`write`]). A leader's write depends on its Lease
//!   ([`fence`]).
//! - A write may name its author in a second key of the same `Txn` ([`authors`]).
//! - A stored value never contains `metadata.resourceVersion`. Readers add the key's `mod_revision`.
//! - Only the calls of kube-apiserver are used: Range, Txn, Compact, Watch, LeaseGrant and Status.
//!   The exception is MemberList, for discovering members and for the console.
//!
//! Follows staging/src/k8s.io/apiserver/pkg/storage/etcd3 (Kubernetes 1.36).

mod authors;
mod cipher;
mod client;
mod codec;
mod compaction;
mod connectivity;
mod empty_prefixes;
mod endpoints;
mod error;
mod event_lease;
mod fence;
mod foreign;
mod format;
mod identity;
pub(crate) mod layout;
mod membership;
mod outcome;
mod pager;
mod providers;
mod space;
mod watch;
mod write;

pub(crate) use client::{StoreClient, Stored};
pub use codec::{Codec, SEALED_PREFIXES, Undecryptable};
pub(crate) use compaction::run_compaction;
pub(crate) use connectivity::{Connectivity, monitor_connectivity};
pub(crate) use endpoints::steer;
pub(crate) use error::{StoreError, own_error};
pub(crate) use event_lease::EventLeases;
pub(crate) use fence::{Fence, term_first};
pub(crate) use format::{Defect, Unreadable, read_object, read_version};
pub use identity::store_record;
pub(crate) use membership::sync_members;
pub(crate) use pager::Pager;
pub use providers::{EncryptionProviders, ProvidersError};
pub(crate) use space::{EarlyCompaction, MIN_ROOM, Space};
pub(crate) use watch::{Replacement, StoreEvent, StoreWatch, WatchMessage};
pub(crate) use write::{Guard, Put};
