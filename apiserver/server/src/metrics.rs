//! Request counts and durations in the Prometheus text format, under upstream's names
//! (`apiserver/pkg/endpoints/metrics/metrics.go`, Kubernetes 1.36).

use crate::prometheus::{Histogram, declare, gauge, sample};
use apiserver_core::{Registry, RequestInfo};
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicI64, Ordering};
use std::time::Duration;

const BUCKETS: [f64; 23] = [
    0.005, 0.025, 0.05, 0.1, 0.2, 0.4, 0.6, 0.8, 1.0, 1.25, 1.5, 2.0, 3.0, 4.0, 5.0, 6.0, 8.0, 10.0, 15.0,
    20.0, 30.0, 45.0, 60.0,
];

/// Additional text for `/metrics`, generated for each scrape.
pub type MoreMetrics = Arc<dyn Fn() -> String + Send + Sync>;

/// The label values under which a request is counted.
#[derive(Debug, Clone, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Label {
    verb: &'static str,
    group: String,
    version: String,
    resource: String,
    subresource: String,
    scope: &'static str,
}

impl Label {
    /// Returns the labels of a request. All unknown resources share the same labels, so clients can't create new
    /// series.
    pub(crate) fn from_request(info: &RequestInfo, applies: bool, registry: &Registry) -> Self {
        let verb = match info.verb.as_str() {
            _ if matches!(
                info.subresource.as_str(),
                "exec" | "attach" | "portforward" | "proxy"
            ) =>
            {
                "CONNECT"
            }
            "get" | "head" => "GET",
            "list" => "LIST",
            "watch" => "WATCH",
            "create" | "post" => "POST",
            "update" | "put" => "PUT",
            "patch" if applies => "APPLY",
            "patch" => "PATCH",
            "delete" => "DELETE",
            "deletecollection" => "DELETECOLLECTION",
            _ => "other",
        };
        let is_served = registry
            .get(&info.group_version_resource())
            .is_some_and(|resource| {
                info.subresource.is_empty() || resource.subresource(&info.subresource).is_some()
            });
        if !is_served {
            return Self {
                verb,
                ..Self::default()
            };
        }
        let scope = match info {
            info if !info.name.is_empty() || info.verb == "create" => "resource",
            info if !info.namespace.is_empty() => "namespace",
            _ => "cluster",
        };
        Self {
            verb,
            group: info.api_group.clone(),
            version: info.api_version.clone(),
            resource: info.resource.clone(),
            subresource: info.subresource.clone(),
            scope,
        }
    }

    /// Returns a span name such as `LIST pods` or `PATCH deployments/status`, or `None` for a non-resource request.
    pub(crate) fn span_name(&self) -> Option<String> {
        if self.resource.is_empty() {
            return None;
        }
        let slash = if self.subresource.is_empty() { "" } else { "/" };
        Some(format!(
            "{} {}{slash}{}",
            self.verb, self.resource, self.subresource
        ))
    }
}

impl std::fmt::Display for Label {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let Self {
            verb,
            group,
            version,
            resource,
            subresource,
            scope,
        } = self;
        write!(
            f,
            "verb={verb:?},group={group:?},version={version:?},resource={resource:?},subresource={subresource:?},\
             scope={scope:?},component=\"apiserver\""
        )
    }
}

#[derive(Default)]
pub(crate) struct Metrics {
    requests: Mutex<BTreeMap<(Label, u16), u64>>,
    durations: Mutex<BTreeMap<Label, Histogram>>,
    /// The numbers of read, write and long-running requests in flight.
    reading: AtomicI64,
    writing: AtomicI64,
    long_running: AtomicI64,
}

/// Counts a request as in flight until it is dropped.
pub(crate) struct InFlightGuard<'a>(&'a AtomicI64);

impl Drop for InFlightGuard<'_> {
    fn drop(&mut self) {
        self.0.fetch_sub(1, Ordering::Relaxed);
    }
}

impl Metrics {
    pub(crate) fn begin(&self, info: &RequestInfo, long_running: bool) -> InFlightGuard<'_> {
        let gauge = match info.verb.as_str() {
            _ if long_running => &self.long_running,
            "get" | "list" | "head" | "options" => &self.reading,
            _ => &self.writing,
        };
        gauge.fetch_add(1, Ordering::Relaxed);
        InFlightGuard(gauge)
    }

    pub(crate) fn observe(&self, label: &Label, code: u16, took: Duration) {
        *self.requests.lock().entry((label.clone(), code)).or_default() += 1;
        if label.verb == "WATCH" {
            return;
        }
        let mut durations = self.durations.lock();
        let histogram = durations
            .entry(label.clone())
            .or_insert_with(|| Histogram::new(&BUCKETS));
        histogram.observe(took.as_secs_f64());
    }

    pub(crate) fn write(&self, text: &mut String) {
        let name = "apiserver_request_total";
        declare(text, name, "counter");
        for ((label, code), count) in self.requests.lock().iter() {
            sample(text, name, &format!("{label},code=\"{code}\""), count);
        }
        let name = "apiserver_request_duration_seconds";
        declare(text, name, "histogram");
        for (label, histogram) in self.durations.lock().iter() {
            histogram.write(text, name, &label.to_string());
        }
        let now = |gauge: &AtomicI64| gauge.load(Ordering::Relaxed);
        let name = "apiserver_current_inflight_requests";
        declare(text, name, "gauge");
        sample(text, name, "request_kind=\"readOnly\"", now(&self.reading));
        sample(text, name, "request_kind=\"mutating\"", now(&self.writing));
        *text += &gauge("apiserver_longrunning_requests", now(&self.long_running));
    }
}

#[cfg(test)]
mod tests {
    use super::{Label, Metrics};
    use apiserver_core::{Registry, RequestInfo};
    use std::time::Duration;

    #[test]
    fn dashboards_written_for_upstream_find_their_metrics() {
        let metrics = Metrics::default();
        let info =
            RequestInfo::read("GET", "/apis/apps/v1/namespaces/default/deployments", "").expect("a request");
        let under_way = metrics.begin(&info, false);
        let registry = Registry::built_in();
        let unknown = RequestInfo::read("GET", "/api/v1/typo", "").expect("a request");
        metrics.observe(
            &Label::from_request(&info, false, &registry),
            200,
            Duration::from_millis(30),
        );
        metrics.observe(
            &Label::from_request(&unknown, false, &registry),
            404,
            Duration::from_millis(30),
        );
        let mut text = String::new();
        metrics.write(&mut text);
        let labels = "verb=\"LIST\",group=\"apps\",version=\"v1\",resource=\"deployments\",subresource=\"\",\
                      scope=\"namespace\",component=\"apiserver\"";
        for line in [
            format!("apiserver_request_total{{{labels},code=\"200\"}} 1\n"),
            format!("apiserver_request_duration_seconds_bucket{{{labels},le=\"0.025\"}} 0\n"),
            format!("apiserver_request_duration_seconds_bucket{{{labels},le=\"0.05\"}} 1\n"),
            "apiserver_current_inflight_requests{request_kind=\"readOnly\"} 1\n".to_owned(),
            "resource=\"\",subresource=\"\",scope=\"\",component=\"apiserver\",code=\"404\"} 1\n".to_owned(),
        ] {
            assert!(text.contains(&line), "{line} isn't in {text}");
        }
        drop(under_way);
        let mut text = String::new();
        metrics.write(&mut text);
        assert!(text.contains("{request_kind=\"readOnly\"} 0"), "{text}");
    }
}
