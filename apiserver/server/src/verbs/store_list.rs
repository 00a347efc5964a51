//! The turn and the memory of a list that copies its objects from the store or from the history.

use crate::cache::Entry;
use crate::call::Call;
use crate::clients::Client;
use crate::in_flight::{Charge, Transfer};
use crate::state::State;
use apiserver_core::ApiError;
use std::sync::Arc;
use tokio::sync::SemaphorePermit;

/// A page ends at this size, even if its `limit` allows more objects.
const PAGE_BYTES: usize = 16 << 20;

pub(super) struct StoreList<'a> {
    _turns: (Option<SemaphorePermit<'a>>, SemaphorePermit<'a>),
    charge: Charge,
    /// The number of objects in a page, or 0 for all.
    limit: usize,
    objects: usize,
    bytes: usize,
}

impl<'a> StoreList<'a> {
    /// # Errors
    /// 429 if the user's other responses are at their limit, before anything is read.
    pub(super) async fn begin(state: &'a State, call: &'a Call, limit: usize) -> Result<Self, ApiError> {
        let own = match call.parts.extensions.get::<Arc<Client>>() {
            Some(client) => client.list_from_store().await,
            None => None,
        };
        let turn = state.store_lists.acquire().await.map_err(ApiError::internal)?;
        Ok(Self {
            _turns: (own, turn),
            charge: Transfer::from_extensions(&call.parts.extensions)?.reserve(0)?,
            limit,
            objects: 0,
            bytes: 0,
        })
    }

    /// # Errors
    /// 429 if the user's other responses have reached their limit meanwhile.
    pub(super) fn add(&mut self, entry: &Entry) -> Result<(), ApiError> {
        self.objects += 1;
        self.bytes += entry.size();
        self.charge.reserve(entry.size())
    }

    pub(super) fn is_full(&self) -> bool {
        self.limit > 0 && (self.objects >= self.limit || self.bytes >= PAGE_BYTES)
    }
}
