//! What this replica knows about aggregated API servers.

use apiserver_core::discovery::Priority;
use jsontree::Value;
use parking_lot::{Mutex, RwLock};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use support::metrics::{Exposition, Labels};
use tokio::time::Instant;
use trireme_tls::Identity;

/// The state of API aggregation: the group versions that other servers serve.
#[derive(Default)]
pub(crate) struct Aggregation {
    pub remotes: RwLock<Arc<BTreeMap<GroupVersion, Remote>>>,
    pub documents: Documents,
    pub availability: Availability,
    /// The client certificate that this server presents to aggregated servers.
    pub identity: RwLock<Option<Arc<Identity>>>,
}

impl Aggregation {
    /// Returns the aggregated server for `path`, which is below `/apis/GROUP/VERSION` or is that version's
    /// OpenAPI document.
    pub fn remote_of(&self, path: &str) -> Option<Remote> {
        let remotes = Arc::clone(&self.remotes.read());
        if remotes.is_empty() {
            return None;
        }
        let path = path.strip_prefix("/openapi/v3").unwrap_or(path);
        let mut parts = path.strip_prefix("/apis/")?.split('/');
        let wanted = (parts.next()?.to_owned(), parts.next()?.to_owned());
        remotes.get(&wanted).cloned()
    }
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
    pub priority: Priority,
    pub namespace: String,
    pub service: String,
    pub port: i64,
    /// The CA bundle for the server's certificate, in PEM. `None` accepts any certificate.
    pub ca_pem: Option<String>,
    /// Why the server is unavailable. Requests aren't proxied while this is set.
    pub unavailable: Option<String>,
    /// The resources in the server's own aggregated discovery, if it has one.
    pub described: Option<jsontree::Value>,
}

/// How long a fetched document is cached, as upstream.
/// A failed fetch is retried at the next availability check.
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

/// The results of the availability checks, by the name of the APIService
/// (`kube-aggregator/pkg/controllers/status/metrics`).
#[derive(Default)]
pub(crate) struct Availability(Mutex<BTreeMap<String, Outages>>);

#[derive(Default)]
struct Outages {
    is_unavailable: bool,
    /// How often the APIService has become unavailable, by reason.
    counts: BTreeMap<&'static str, u64>,
}

impl Availability {
    /// Records a round of checks. Each has the name of an APIService and, if that is unavailable, the reason.
    /// APIServices that aren't among them are forgotten.
    pub(crate) fn record(&self, checks: impl IntoIterator<Item = (String, Option<&'static str>)>) {
        let mut known = self.0.lock();
        let mut before = std::mem::take(&mut *known);
        for (name, reason) in checks {
            let mut outages = before.remove(&name).unwrap_or_default();
            if let Some(reason) = reason.filter(|_| !outages.is_unavailable) {
                *outages.counts.entry(reason).or_default() += 1;
            }
            outages.is_unavailable = reason.is_some();
            known.insert(name, outages);
        }
    }

    pub(crate) fn write_metrics(&self, all: &mut Exposition) {
        for (name, outages) in self.0.lock().iter() {
            let labels = Labels::new(&[("name", name)]);
            all.gauge(
                "aggregator_unavailable_apiservice",
                &labels,
                u8::from(outages.is_unavailable),
            );
            for (reason, count) in &outages.counts {
                all.counter(
                    "aggregator_unavailable_apiservice_total",
                    &labels.with("reason", reason),
                    *count,
                );
            }
        }
    }
}

#[cfg(test)]
mod tests {
    #[test]
    fn an_outage_is_counted_once_and_a_deleted_api_service_is_forgotten() {
        let availability = super::Availability::default();
        let after = |checks: &[Option<&'static str>]| {
            for reason in checks {
                availability.record([("v1.a".to_owned(), *reason)]);
            }
            let mut all = super::Exposition::default();
            availability.write_metrics(&mut all);
            all.into_text()
        };
        let down = Some("ServiceNotFound");
        let text = after(&[down, down, None, down]);
        assert!(text.contains(r#"apiservice{name="v1.a"} 1"#), "{text}");
        assert!(text.contains(r#"reason="ServiceNotFound"} 2"#), "{text}");
        availability.record([]);
        assert!(!after(&[]).contains("v1.a"));
    }
}
