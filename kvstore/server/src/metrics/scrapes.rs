//! Requests for the metrics themselves, as `promhttp` counts them.

use super::build::Builder;
use prometheus::{IntCounter, IntGauge};

pub struct ScrapeMetrics {
    under_way: IntGauge,
    /// The numbers of failed and of successful scrapes.
    ended: [IntCounter; 2],
}

impl ScrapeMetrics {
    pub fn new(builder: &Builder) -> Self {
        let ended = builder.counters(
            "promhttp_metric_handler_requests_total",
            "Total number of scrapes by HTTP status code.",
            &["code"],
        );
        Self {
            under_way: builder.gauge(
                "promhttp_metric_handler_requests_in_flight",
                "Current number of scrapes being served.",
            ),
            ended: ["500", "200"].map(|code| ended.with_label_values(&[code])),
        }
    }

    /// Runs `scrape` and counts its result.
    pub fn count<T, E>(&self, scrape: impl FnOnce() -> Result<T, E>) -> Result<T, E> {
        self.under_way.inc();
        let outcome = scrape();
        self.under_way.dec();
        self.ended[usize::from(outcome.is_ok())].inc();
        outcome
    }
}
