//! Counts and times the requests of all clients of this process, in Prometheus' default registry. Follows
//! `component-base/metrics/prometheus/restclient` (1.36).

use http::{Method, StatusCode};
use prometheus::{HistogramVec, IntCounterVec, register_histogram_vec, register_int_counter_vec};
use std::sync::LazyLock;
use std::time::Duration;

const BUCKETS: [f64; 12] = [0.005, 0.025, 0.1, 0.25, 0.5, 1.0, 2.0, 4.0, 8.0, 15.0, 30.0, 60.0];

static REQUESTS: LazyLock<IntCounterVec> = LazyLock::new(|| {
    let help = "Requests to API servers, by status code, method and server.";
    register_int_counter_vec!("rest_client_requests_total", help, &["code", "method", "host"])
        .expect("the name is valid and registered once")
});

static DURATIONS: LazyLock<HistogramVec> = LazyLock::new(|| {
    let name = "rest_client_request_duration_seconds";
    let help = "The time until an API server responds, by method and server.";
    register_histogram_vec!(name, help, &["verb", "host"], BUCKETS.to_vec())
        .expect("the name is valid and registered once")
});

/// Records one request. `status` is `None` if no response arrived.
pub(super) fn record(server: &str, method: &Method, status: Option<StatusCode>, took: Duration) {
    let code = status.as_ref().map_or("<error>", StatusCode::as_str);
    REQUESTS.with_label_values(&[code, method.as_str(), server]).inc();
    let durations = DURATIONS.with_label_values(&[method.as_str(), server]);
    durations.observe(took.as_secs_f64());
}
