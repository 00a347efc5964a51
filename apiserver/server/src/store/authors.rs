//! Names the author of a write in the write's own transaction. A deletion leaves no value that could hold the
//! name, and each server's history has to learn it, whichever server served the write.
//!
//! All notes go to one key, so they take no room after a compaction. The most frequent writes have none:
//! those of a status, of Leases and Events, and those of components to pods.

use super::StoreClient;
use super::layout::{AUTHOR, EVENTS, LEASES, PODS};
use super::write::{Guard, put_of};
use apiserver_core::history::Author;
use proto::etcdserverpb::RequestOp;
use std::sync::atomic::Ordering;

impl StoreClient {
    pub(crate) fn note_authors(&self) {
        self.notes_authors.store(true, Ordering::Relaxed);
    }

    /// Returns the operation that names the author of a write to `key`, if it is to have one.
    pub(super) fn note_of(&self, key: &str, guard: Guard<'_>) -> Option<RequestOp> {
        let (user, manager) = guard.author?;
        let is_frequent = key.starts_with(LEASES)
            || key.starts_with(EVENTS)
            || key.starts_with(PODS) && Author::is_component(&user.username) && user.impersonator.is_empty();
        if is_frequent || !self.notes_authors.load(Ordering::Relaxed) || !self.can_fence() {
            return None;
        }
        let note =
            serde_json::to_vec(&Author::new(&user.username, manager).impersonated_by(&user.impersonator))
                .ok()?;
        Some(RequestOp {
            request: Some(put_of(AUTHOR, note.into(), 0)),
        })
    }
}
