//! Reads the metrics of one server.

use crate::client::Client;
use anyhow::Context as _;
use http::Method;
use std::time::Duration;
use tokio::time::timeout;

const TIMEOUT: Duration = Duration::from_secs(20);

/// Metrics in Prometheus' text format.
pub struct Metrics(String);

impl Metrics {
    /// The connection ends afterwards, so that it isn't counted.
    pub async fn scrape(server: &Client) -> anyhow::Result<Self> {
        let client = server.another();
        let text = timeout(
            TIMEOUT,
            client.call(Method::GET, "/metrics", "*/*", String::new()),
        )
        .await;
        Ok(Self(String::from_utf8(
            text.context("failed to get the metrics")??.into(),
        )?))
    }

    /// Returns the sum of a metric's series.
    pub fn sum(&self, name: &str) -> anyhow::Result<f64> {
        let series = self
            .0
            .lines()
            .filter(|line| line.split([' ', '{']).next() == Some(name));
        let values = series.filter_map(|line| line.rsplit(' ').next()?.parse::<f64>().ok());
        values
            .reduce(|sum, value| sum + value)
            .with_context(|| format!("there is no metric {name}"))
    }
}

#[cfg(test)]
mod tests {
    use super::Metrics;

    #[test]
    fn only_series_with_the_whole_name_are_summed() {
        let metrics = Metrics("# TYPE a gauge\na{b=\"c d\"} 1\na 2e1\na_count 400\n".to_owned());
        assert_eq!(metrics.sum("a").ok(), Some(21.0));
        assert!(metrics.sum("a_c").is_err());
    }
}
