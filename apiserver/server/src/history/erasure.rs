//! Erases the earlier values of one object from the histories of all servers. Who wrote it, and when, stays.
//!
//! The request is a write to the store, so a server that is away finds it when it catches up. A history rewrites
//! its files before it records anything later, so a crash makes it do that again.

use super::rights::first_readable;
use super::{History, HistoryError};
use crate::access::check_permission;
use crate::call::{PLAIN, value_response};
use crate::http::Response;
use crate::replicas::all_replicas_erase;
use crate::state::State;
use crate::store::layout::ERASURE;
use crate::store::{Put, Replacement};
use crate::user::UserInfo;
use apiserver_core::history::Record;
use apiserver_core::request_info::query_value;
use apiserver_core::{ApiError, GroupResource};
use jsontree::json;
use serde::{Deserialize, Serialize};
use std::sync::Arc;

/// Stands for a value that was erased. A list of the past leaves its object out.
pub(crate) const ERASED: &[u8] = b"x";

#[derive(Debug, Serialize, Deserialize)]
pub(super) struct Erasure {
    /// The key prefix of the resource, and the key below it.
    pub directory: String,
    pub key: String,
    /// Earlier writes are those of a former namespace with the same name, and stay.
    pub from: i64,
}

impl Erasure {
    /// Returns the erasure that `write` asks for, if any. A deletion of the key asks for none.
    ///
    /// # Errors
    /// When the request can't be read. Somebody wants values gone then, and it is unknown which.
    pub(super) fn requested_by(write: &Replacement) -> serde_json::Result<Option<Self>> {
        if write.key != ERASURE.as_bytes() || write.value.is_empty() {
            return Ok(None);
        }
        serde_json::from_slice(&write.value).map(Some)
    }

    pub(super) fn covers(&self, record: &Record) -> bool {
        record.key == self.key && record.revision >= self.from && record.value_bytes() > ERASED.len() as u64
    }
}

/// Serves `DELETE /history` to a user who may list the resource and delete the object.
pub(super) async fn erase(
    state: &State,
    history: &Arc<History>,
    user: &UserInfo,
    query: &str,
) -> Result<Response, ApiError> {
    let [group, plural, namespace, name] = ["group", "resource", "namespace", "name"]
        .map(|parameter| query_value(query, parameter).unwrap_or_default());
    let served = state
        .registry()
        .versions_of(&GroupResource::new(&group, &plural))
        .first()
        .copied()
        .cloned();
    let resource =
        served.ok_or_else(|| ApiError::bad_request("group and resource must name a served resource"))?;
    let namespace = if resource.namespaced { &*namespace } else { "" };
    if name.is_empty()
        || resource.namespaced == namespace.is_empty()
        || name.contains('/')
        || namespace.contains('/')
    {
        return Err(ApiError::bad_request("namespace and name must name one object"));
    }
    check_permission(state, user, "list", &resource, namespace, "").await?;
    check_permission(state, user, "delete", &resource, namespace, &name).await?;
    if !all_replicas_erase(state).await? {
        return Err(ApiError::bad_request(
            "a server of release 0.4.0 would keep the values; finish the upgrade first",
        ));
    }
    let directory = resource.key_prefix("");
    let erasure = Erasure {
        key: resource.key(namespace, &name).split_off(directory.len()),
        from: first_readable(state, user, &directory, namespace).await?,
        directory,
    };
    // Each erasure holds up the recording on all servers, so they come one at a time.
    let _turn = history.erasing.lock().await;
    let revision = request(state, &erasure).await?;
    let mut reached = history.reached.subscribe();
    let done = reached.wait_for(|reached| *reached >= revision).await;
    done.map_err(|_| HistoryError::Closed)?;
    Ok(value_response(200, &json!({"revision": revision}), PLAIN))
}

async fn request(state: &State, erasure: &Erasure) -> Result<i64, ApiError> {
    let value = serde_json::to_vec(erasure).map_err(|error| ApiError::internal(error.to_string()))?;
    let mut present = 0;
    loop {
        match state.store.put(ERASURE, &value, present, 0).await? {
            Put::Done { revision } => return Ok(revision),
            Put::Conflict(found) => present = found.map_or(0, |found| found.mod_revision),
        }
    }
}
