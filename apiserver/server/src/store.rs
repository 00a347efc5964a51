//! The etcd v3 store as the API server uses it: guarded writes, pinned reads, watches.
//!
//! Invariants:
//! - Every write is one `Txn` guarded by the key's `mod_revision`; nothing is written unguarded.
//! - Every write is guarded by the store's own record, too: it never lands in another cluster's store ([`identity`]).
//! - A write of unknown outcome is reported as such ([`write`]). A leader's write depends on its Lease ([`fence`]).
//! - A value never contains `metadata.resourceVersion`: readers add the key's `mod_revision`.
//! - Only calls that stock kube-apiserver makes are used: Range, Txn, Compact, Watch, LeaseGrant, Status; and
//!   MemberList, where the members are followed and for the console.
//!
//! Follows staging/src/k8s.io/apiserver/pkg/storage/etcd3 (Kubernetes 1.36).

mod client;
mod codec;
mod compaction;
mod connectivity;
mod endpoints;
mod error;
mod event_lease;
mod fence;
mod foreign;
mod format;
mod identity;
mod membership;
mod outcome;
mod watch;
mod write;

pub(crate) use client::{StoreClient, Stored};
pub(crate) use codec::Codec;
pub use codec::{SEALED_FOLDERS, reseal};
pub(crate) use compaction::run_compaction;
pub(crate) use connectivity::{Connectivity, monitor_connectivity};
pub(crate) use error::StoreError;
pub(crate) use event_lease::EventLeases;
pub(crate) use fence::{Fence, term_first};
pub(crate) use format::{Defect, Unreadable, check_object, read_object};
pub use identity::store_record;
pub(crate) use membership::sync_members;
pub(crate) use watch::{StoreEvent, StoreWatch, WatchMessage};
pub(crate) use write::{Guard, Put};
