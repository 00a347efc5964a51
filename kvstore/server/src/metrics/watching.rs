//! How long watch streams take to send pending events (etcd `server/etcdserver/api/v3rpc/watch.go`,
//! `sendLoop`). It shows clients that read slowly.

use super::build::{Builder, DISK};
use prometheus::Histogram;
use std::time::Duration;

pub struct WatchingMetrics {
    messages: Histogram,
    per_event: Histogram,
    responses: Histogram,
    progress: Histogram,
}

impl WatchingMetrics {
    pub fn new(builder: &Builder) -> Self {
        let histogram = |name: &str, help: &str| {
            let name = format!("etcd_debugging_server_watch_send_loop_{name}");
            builder.histogram(&name, help, DISK)
        };
        Self {
            messages: histogram(
                "watch_stream_duration_seconds",
                "The total duration in seconds of running through the send loop watch stream response all events.",
            ),
            per_event: histogram(
                "watch_stream_duration_per_event_seconds",
                "The average duration in seconds of running through the send loop watch stream response, per event.",
            ),
            responses: histogram(
                "control_stream_duration_seconds",
                "The total duration in seconds of running through the send loop control stream response.",
            ),
            progress: histogram(
                "progress_duration_seconds",
                "The total duration in seconds of running through the progress loop control stream response.",
            ),
        }
    }

    /// Records that a message with events was sent.
    pub fn sent(&self, events: usize, took: Duration) {
        self.messages.observe(took.as_secs_f64());
        if events > 0 {
            self.per_event.observe(took.as_secs_f64() / events as f64);
        }
    }

    /// Records the duration of the response to a create or cancel request.
    pub fn responded(&self, took: Duration) {
        self.responses.observe(took.as_secs_f64());
    }

    /// Records that the idle watchers of a stream were sent a progress notification.
    pub fn noticed(&self, took: Duration) {
        self.progress.observe(took.as_secs_f64());
    }
}
