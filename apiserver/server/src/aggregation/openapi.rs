//! Fetches the OpenAPI v2 documents of aggregated API servers, which are merged into ours.
//! Requests for v3 are proxied instead.

use super::{GroupVersion, Remote, availability};
use crate::state::{CachedDocument, State};
use apiserver_core::openapi::part;
use http::StatusCode;
use jsontree::Value;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;

const RESPONSE_TIMEOUT: Duration = Duration::from_secs(5);

/// Fetches the OpenAPI documents of available servers that are due for a refresh.
/// Returns whether any has changed.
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
    let mut known = documents.0.lock();
    let count = known.len();
    known.retain(|key, _| remotes.contains_key(key));
    let mut changed = known.len() != count;
    for (key, etag, result) in checks {
        let read = (!matches!(result, Fetched::None)).then(Instant::now);
        let (etag, part) = match result {
            Fetched::New(etag, part) => (etag, part.map(Arc::new)),
            // The cached document is kept, even if its server doesn't respond.
            Fetched::Same | Fetched::None => (etag, known.get(key).and_then(|known| known.part.clone())),
        };
        changed |= known.get(key).and_then(|known| known.part.as_ref()) != part.as_ref();
        known.insert(key.clone(), CachedDocument { read, etag, part });
    }
    changed
}

enum Fetched {
    /// A new document with its `ETag`. The value is `None` if the document doesn't describe the
    /// group version.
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
        Ok((StatusCode::OK, etag, body)) => match jsontree::parse(&body) {
            Ok(document) => return Fetched::New(etag, part(&document, &remote.group, &remote.version)),
            Err(error) => error.to_string(),
        },
        Ok((StatusCode::NOT_MODIFIED, ..)) => return Fetched::Same,
        Ok((status, ..)) => format!("status {status}"),
        Err(error) => error.message,
    };
    tracing::debug!(name = %remote.name, %why, "failed to fetch the OpenAPI v2 document of an aggregated server");
    Fetched::None
}
