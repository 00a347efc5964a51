//! Remembers the last pods from templates, after defaulting and field tracking and before admission.
//!
//! A controller sends the same request for each replica. Up to admission, its result depends only on the
//! [`Request`], so the replicas share that work.

use bytes::Bytes;
use jsontree::Value;
use parking_lot::Mutex;
use std::collections::VecDeque;

/// Controllers work on this many workloads at a time.
const DRAFTS: usize = 8;
const MAX_BODY_BYTES: usize = 32 << 10;

/// All that a draft depends on.
#[derive(PartialEq, Eq)]
pub(crate) struct Request {
    /// The second that `managedFields` record.
    pub second: i64,
    pub body: Bytes,
    pub namespace: String,
    pub query: String,
    pub content_type: String,
    pub manager: String,
}

#[derive(Default)]
pub(crate) struct Drafts(Mutex<VecDeque<(Request, Value)>>);

impl Drafts {
    pub(crate) fn get(&self, request: &Request) -> Option<Value> {
        let drafts = self.0.lock();
        let (_, draft) = drafts.iter().find(|(known, _)| known == request)?;
        Some(draft.clone())
    }

    pub(crate) fn insert(&self, request: Request, draft: &Value) {
        if request.body.len() <= MAX_BODY_BYTES {
            let mut drafts = self.0.lock();
            drafts.truncate(DRAFTS - 1);
            drafts.push_front((request, draft.clone()));
        }
    }
}
