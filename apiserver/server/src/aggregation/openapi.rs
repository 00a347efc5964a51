//! The OpenAPI v2 documents of aggregated API servers, which become parts of ours. Requests for v3 are passed on instead.

use super::{GroupVersion, Remote, availability};
use crate::state::State;
use apiserver_core::openapi::part;
use http::StatusCode;
use serde_json::Value;
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;
use tokio::time::Instant;

/// After a document was read, as upstream. A server without one is asked in each round.
const REFRESH_INTERVAL: Duration = Duration::from_secs(60);
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(5);

#[derive(Default)]
pub(super) struct Documents(Mutex<BTreeMap<GroupVersion, CachedDocument>>);

struct CachedDocument {
    /// `None`: the last attempt failed.
    read: Option<Instant>,
    etag: String,
    part: Option<Arc<Value>>,
}

impl Documents {
    pub(super) fn parts(&self) -> Vec<Arc<Value>> {
        let known = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        known.values().filter_map(|known| known.part.clone()).collect()
    }

    /// The tag of the known document, empty without one; `None` if it was read a moment ago.
    fn due(&self, key: &GroupVersion) -> Option<String> {
        let known = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        match known.get(key) {
            Some(known) if known.read.is_some_and(|read| read.elapsed() < REFRESH_INTERVAL) => None,
            Some(known) => Some(known.etag.clone()),
            None => Some(String::new()),
        }
    }
}

/// Reads the documents of the servers that answer, where that is due. True when something has changed.
pub(super) async fn update(state: &State, remotes: &BTreeMap<GroupVersion, Remote>) -> bool {
    let documents = &state.aggregation.documents;
    let due = remotes
        .iter()
        .filter(|(_, remote)| remote.unavailable.is_none())
        .filter_map(|(key, remote)| Some((key, remote, documents.due(key)?)));
    let checks = futures::future::join_all(due.map(|(key, remote, etag)| async move {
        let result = tokio::time::timeout(RESPONSE_TIMEOUT, read(state, remote, &etag)).await;
        (key, etag, result.unwrap_or(Fetched::None))
    }));
    let checks = checks.await;
    let mut known = documents.0.lock().unwrap_or_else(PoisonError::into_inner);
    let count = known.len();
    known.retain(|key, _| remotes.contains_key(key));
    let mut changed = known.len() != count;
    for (key, etag, result) in checks {
        let read = (!matches!(result, Fetched::None)).then(Instant::now);
        let (etag, part) = match result {
            Fetched::New(etag, part) => (etag, part.map(Arc::new)),
            // What was known stays, also of a server that doesn't answer now.
            Fetched::Same | Fetched::None => (etag, known.get(key).and_then(|known| known.part.clone())),
        };
        changed |= known.get(key).and_then(|known| known.part.as_ref()) != part.as_ref();
        known.insert(key.clone(), CachedDocument { read, etag, part });
    }
    changed
}

enum Fetched {
    /// With its tag; `None` for one that says nothing of the group version.
    New(String, Option<Value>),
    Same,
    None,
}

async fn read(state: &State, remote: &Remote, etag: &str) -> Fetched {
    let read = async {
        let stream = remote.connect(state).await?;
        availability::get(remote, stream, "/openapi/v2", etag).await
    };
    let why = match read.await {
        Ok((StatusCode::OK, etag, body)) => match kubeschema::json::parse(&body) {
            Ok(document) => return Fetched::New(etag, part(&document, &remote.group, &remote.version)),
            Err(error) => error.to_string(),
        },
        Ok((StatusCode::NOT_MODIFIED, ..)) => return Fetched::Same,
        Ok((status, ..)) => format!("status {status}"),
        Err(error) => error.message,
    };
    tracing::debug!(name = %remote.name, %why, "OpenAPI v2 of an aggregated server can't be read");
    Fetched::None
}
