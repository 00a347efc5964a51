//! Reads the metrics of one server. `kubectl proxy` reaches neither a chosen API server nor the store.

use crate::shell;
use anyhow::Context as _;
use std::path::Path;
use std::process::Command;

/// A port of a server, and the names of the certificates for it.
pub struct Endpoint {
    pub port: u16,
    authority: &'static str,
    client: &'static str,
}

pub const API_SERVER: Endpoint = Endpoint {
    port: 6443,
    authority: "ca",
    client: "admin",
};
pub const STORE: Endpoint = Endpoint {
    port: 2379,
    authority: "store-ca",
    client: "apiserver-store-client",
};

/// Metrics in Prometheus' text format.
pub struct Metrics(String);

impl Metrics {
    pub fn scrape(address: &str, endpoint: &Endpoint, pki: &Path) -> anyhow::Result<Self> {
        let url = format!("https://{address}:{}/metrics", endpoint.port);
        let mut curl = Command::new("curl");
        curl.args(["--silent", "--show-error", "--fail"]);
        curl.args(["--noproxy", "*", "--max-time", "20", &url]);
        curl.arg("--cacert")
            .arg(pki.join(format!("{}.crt", endpoint.authority)));
        curl.arg("--cert")
            .arg(pki.join(format!("{}.crt", endpoint.client)));
        curl.arg("--key")
            .arg(pki.join(format!("{}.key", endpoint.client)));
        let text = shell::quiet_output(&mut curl).with_context(|| format!("failed to get {url}"))?;
        Ok(Self(text))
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
