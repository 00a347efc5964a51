//! What this replica knows about aggregated API servers.

use parking_lot::{Mutex, RwLock};
use serde_json::Value;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use support::tls::Identity;
use tokio::time::Instant;

/// The state of API aggregation: the group versions that other servers serve.
#[derive(Default)]
pub(crate) struct Aggregation {
    pub remotes: RwLock<Arc<BTreeMap<GroupVersion, Remote>>>,
    pub documents: Documents,
    /// The client certificate that this server presents to aggregated servers.
    pub identity: RwLock<Option<Arc<Identity>>>,
}

/// A group and a version, such as `metrics.k8s.io` and `v1beta1`.
pub(crate) type GroupVersion = (String, String);

/// An APIService that is backed by a Service.
#[derive(Clone, Debug)]
pub(crate) struct Remote {
    /// The name of the APIService.
    pub name: String,
    pub group: String,
    pub version: String,
    pub namespace: String,
    pub service: String,
    pub port: i64,
    /// The CA bundle for the server's certificate, in PEM. `None` accepts any certificate.
    pub ca_pem: Option<String>,
    /// Why the server is unavailable. Requests aren't proxied while this is set.
    pub unavailable: Option<String>,
}

/// How long a fetched document is cached, as upstream. A failed fetch is retried at the next availability check.
const REFRESH_INTERVAL: Duration = Duration::from_secs(60);

#[derive(Default)]
pub(crate) struct Documents(pub Mutex<BTreeMap<GroupVersion, CachedDocument>>);

pub(crate) struct CachedDocument {
    /// When the document was fetched. `None` if the last attempt failed.
    pub read: Option<Instant>,
    pub etag: String,
    pub part: Option<Arc<Value>>,
}

impl Documents {
    /// Returns the aggregated servers' parts of the OpenAPI v2 document.
    pub(crate) fn parts(&self) -> Vec<Arc<Value>> {
        let known = self.0.lock();
        known.values().filter_map(|known| known.part.clone()).collect()
    }

    /// Returns the `ETag` to send (empty without a cached document), or `None` if no refresh is due.
    pub(crate) fn due(&self, key: &GroupVersion) -> Option<String> {
        let known = self.0.lock();
        match known.get(key) {
            Some(known) if known.read.is_some_and(|read| read.elapsed() < REFRESH_INTERVAL) => None,
            Some(known) => Some(known.etag.clone()),
            None => Some(String::new()),
        }
    }
}
