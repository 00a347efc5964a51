//! Request counts and durations, under upstream's names
//! (`apiserver/pkg/endpoints/metrics/metrics.go`, Kubernetes 1.36).

pub(crate) mod delays;
mod pod_security;
mod signing;

pub(crate) use pod_security::PodSecurityCounts;
pub(crate) use signing::{Issuance, IssuanceCounts};

use apiserver_core::{GroupVersionResource, Registry, RequestInfo};
use delays::Delays;
use jiff::SignedDuration;
use jsontree::Value;
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use support::metrics::{Exposition, Histogram, Labels, histogram};

const BUCKETS: [f64; 23] = [
    0.005, 0.025, 0.05, 0.1, 0.2, 0.4, 0.6, 0.8, 1.0, 1.25, 1.5, 2.0, 3.0, 4.0, 5.0, 6.0, 8.0, 10.0, 15.0,
    20.0, 30.0, 45.0, 60.0,
];

/// The buckets of the service level indicator begin at 50 ms.
const SLI_BUCKETS: &[f64] = BUCKETS.split_at(2).1;
/// The buckets for the remaining lifetime of client certificates: up to 30 minutes, and so on up to 360 days.
const LIFETIME_BUCKETS: [f64; 14] = [
    0.0,
    1800.0,
    3600.0,
    7200.0,
    21_600.0,
    43_200.0,
    86_400.0,
    172_800.0,
    345_600.0,
    604_800.0,
    2_592_000.0,
    7_776_000.0,
    15_552_000.0,
    31_104_000.0,
];

/// The series are pruned whenever there are so many more.
const PRUNE_INTERVAL: usize = 64;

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
    /// Returns the labels of a request. All unknown resources share the same labels, so clients
    /// can't create new series.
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

    /// Returns a span name such as `LIST pods` or `PATCH deployments/status`, or `None` for a
    /// non-resource request.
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

    fn labels(&self) -> Labels {
        Labels::new(&[
            ("verb", self.verb),
            ("group", &self.group),
            ("version", &self.version),
            ("resource", &self.resource),
            ("subresource", &self.subresource),
            ("scope", self.scope),
            ("component", "apiserver"),
        ])
    }
}

/// What is recorded about the requests with one label.
#[derive(Clone)]
struct Series {
    /// The numbers of requests, by status code.
    responses: BTreeMap<u16, u64>,
    /// The numbers of requests that the server rejected or ended to protect itself, by status code.
    terminations: BTreeMap<u16, u64>,
    durations: Histogram,
    /// The durations without the time that the server isn't responsible for.
    sli_durations: Histogram,
}

impl Series {
    fn new() -> Self {
        Self {
            responses: BTreeMap::new(),
            terminations: BTreeMap::new(),
            durations: histogram(&BUCKETS),
            sli_durations: histogram(SLI_BUCKETS),
        }
    }

    fn observe(&mut self, label: &Label, code: u16, took: Duration, delays: Delays) {
        *self.responses.entry(code).or_default() += 1;
        if delays.was_terminated {
            *self.terminations.entry(code).or_default() += 1;
        }
        if label.verb != "WATCH" {
            self.durations.observe(took.as_secs_f64());
            let own = took.saturating_sub(delays.total());
            self.sli_durations.observe(own.as_secs_f64());
        }
    }
}

struct Lifetimes(Histogram);

impl Default for Lifetimes {
    fn default() -> Self {
        Self(histogram(&LIFETIME_BUCKETS))
    }
}

#[derive(Default)]
pub(crate) struct Metrics {
    requests: Mutex<BTreeMap<Label, Series>>,
    certificates: Lifetimes,
    reading: Gauge,
    writing: Gauge,
    long_running: Gauge,
}

/// Counts requests in flight. Each of them holds a clone.
#[derive(Clone, Default)]
pub(crate) struct Gauge(Arc<()>);

impl Metrics {
    pub(crate) fn begin(&self, info: &RequestInfo, long_running: bool) -> Gauge {
        match info.verb.as_str() {
            _ if long_running => self.long_running.clone(),
            "get" | "list" | "head" | "options" => self.reading.clone(),
            _ => self.writing.clone(),
        }
    }

    /// Returns whether it is time to [`prune`](Self::prune), so that a server that nobody scrapes does so too.
    pub(crate) fn observe(&self, label: &Label, code: u16, took: Duration, delays: Delays) -> bool {
        let mut requests = self.requests.lock();
        // Look the label up first, so that it is copied only for its first request.
        if let Some(series) = requests.get_mut(label) {
            series.observe(label, code, took, delays);
            return false;
        }
        let series = requests.entry(label.clone()).or_insert_with(Series::new);
        series.observe(label, code, took, delays);
        requests.len().is_multiple_of(PRUNE_INTERVAL)
    }

    /// Forgets the series of resources that are no longer served.
    pub(crate) fn prune(&self, registry: &Registry) {
        self.requests.lock().retain(|label, _| {
            let resource = GroupVersionResource::new(&label.group, &label.version, &label.resource);
            label.resource.is_empty() || registry.get(&resource).is_some()
        });
    }

    /// Records the remaining lifetime of the client certificate of a request.
    pub(crate) fn observe_certificate(&self, left: SignedDuration) {
        self.certificates.0.observe(left.as_secs_f64());
    }

    pub(crate) fn write(&self, all: &mut Exposition) {
        // Work on a copy, because every request needs the lock.
        let requests = self.requests.lock().clone();
        for (label, series) in &requests {
            let labels = label.labels();
            for (name, counts) in [
                ("apiserver_request_total", &series.responses),
                ("apiserver_request_terminations_total", &series.terminations),
            ] {
                for (code, count) in counts {
                    all.counter(name, &labels.with("code", &code.to_string()), *count);
                }
            }
            if label.verb != "WATCH" {
                all.histogram("apiserver_request_duration_seconds", &labels, &series.durations);
                all.histogram(
                    "apiserver_request_sli_duration_seconds",
                    &labels,
                    &series.sli_durations,
                );
            }
        }
        let none = Labels::default();
        all.histogram(
            "apiserver_client_certificate_expiration_seconds",
            &none,
            &self.certificates.0,
        );
        let now = |gauge: &Gauge| Arc::strong_count(&gauge.0) - 1;
        for (kind, gauge) in [("readOnly", &self.reading), ("mutating", &self.writing)] {
            let labels = Labels::new(&[("request_kind", kind)]);
            all.gauge("apiserver_current_inflight_requests", &labels, now(gauge));
        }
        all.gauge("apiserver_longrunning_requests", &none, now(&self.long_running));
    }
}

/// Writes `kubernetes_build_info`, whose labels are the fields of the document at `/version`.
pub(crate) fn write_build_info(all: &mut Exposition, version: &Value) {
    let labels = [
        ("build_date", "buildDate"),
        ("compiler", "compiler"),
        ("git_commit", "gitCommit"),
        ("git_tree_state", "gitTreeState"),
        ("git_version", "gitVersion"),
        ("major", "major"),
        ("minor", "minor"),
        ("platform", "platform"),
    ];
    let labels = labels.map(|(label, field)| (label, version[field].as_str().unwrap_or_default()));
    all.gauge("kubernetes_build_info", &Labels::new(&labels), 1);
}

#[cfg(test)]
mod tests {
    use super::{Exposition, Label, Metrics, delays};
    use apiserver_core::{Registry, RequestInfo};
    use std::time::Duration;

    fn text_of(metrics: &Metrics) -> String {
        let mut all = Exposition::default();
        metrics.write(&mut all);
        all.into_text()
    }

    #[tokio::test]
    async fn the_sli_leaves_out_queues_and_webhooks_and_a_timeout_counts_as_a_termination() {
        let seconds = Duration::from_secs;
        let ((), delays) = delays::track(async {
            delays::queued(seconds(1));
            for took in [2, 3] {
                delays::mutating_webhook(seconds(took));
                delays::validating_webhook(seconds(took));
            }
            delays::terminated();
        })
        .await;
        let metrics = Metrics::default();
        metrics.observe(&Label::default(), 504, seconds(10), delays);
        metrics.observe_certificate(jiff::SignedDuration::from_hours(25));
        let text = text_of(&metrics);
        let value = |start: &str| {
            text.lines()
                .find(|line| line.starts_with(start))?
                .rsplit(' ')
                .next()
        };
        assert_eq!(value("apiserver_request_duration_seconds_sum"), Some("10"));
        assert_eq!(value("apiserver_request_sli_duration_seconds_sum"), Some("1"));
        assert_eq!(value("apiserver_request_terminations_total"), Some("1"));
        let bucket = "apiserver_client_certificate_expiration_seconds_bucket";
        assert_eq!(value(&format!("{bucket}{{le=\"86400\"}}")), Some("0"));
        assert_eq!(value(&format!("{bucket}{{le=\"172800\"}}")), Some("1"));
    }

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
            delays::Delays::default(),
        );
        metrics.observe(
            &Label::from_request(&unknown, false, &registry),
            404,
            Duration::from_millis(30),
            delays::Delays::default(),
        );
        let deleted = Label {
            resource: "widgets".to_owned(),
            ..Label::default()
        };
        metrics.observe(&deleted, 200, Duration::ZERO, delays::Delays::default());
        metrics.prune(&registry);
        let text = text_of(&metrics);
        assert!(!text.contains("widgets"), "{text}");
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
        let text = text_of(&metrics);
        assert!(text.contains("{request_kind=\"readOnly\"} 0"), "{text}");
    }
}
