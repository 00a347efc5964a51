//! Flags of the API server for tokens, node ports, admission, kubelets, the history and budgets.
//! Most have upstream's names.

mod budgets;
mod history;

pub use budgets::BudgetFlags;

use anyhow::{Context as _, ensure};
use apiserver_server::{ApiServer, Plugin, Plugins, TokenSettings};
use clap::Args;
use history::HistoryFlags;
use kuberules::built_in::Part;
use serde::{Serialize, Serializer};
use std::fmt::{self, Display, Formatter};
use std::ops::RangeInclusive;
use std::path::Path;
use std::str::FromStr;

/// Upstream's default for `--service-node-port-range`.
const NODE_PORTS: RangeInclusive<u16> = 30_000..=32_767;

/// Tokens, node ports, admission, kubelets and the history; the same for every API server.
#[derive(Debug, Clone, Default, Args, Serialize)]
#[serde(rename_all = "kebab-case")]
pub struct ApiSettings {
    /// Issuer of service account tokens; repeatable: the first one issues, and all are accepted [default:
    /// `https://kubernetes.default.svc.CLUSTER-DOMAIN`]
    #[arg(long, value_name = "URL", value_parser = clap::builder::NonEmptyStringValueParser::new())]
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub service_account_issuer: Vec<String>,
    /// JWKS URI in the OpenID discovery document [default: that on this server]
    #[arg(long, value_name = "URL", value_parser = https_url)]
    #[serde(skip_serializing_if = "Option::is_none")]
    pub service_account_jwks_uri: Option<String>,
    /// Token audiences that the API accepts; a token needs at least one of them [default: the issuers]
    #[arg(long, value_name = "AUDIENCES", value_delimiter = ',')]
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub api_audiences: Vec<String>,
    /// Port range of NodePort Services, inclusive [default: 30000-32767]
    #[arg(long, value_name = "FIRST-LAST")]
    #[serde(skip_serializing_if = "Option::is_none")]
    pub service_node_port_range: Option<PortRange>,
    /// Admission plugins to run in addition to the default ones, such as AlwaysPullImages
    #[arg(long, value_name = "NAMES", value_delimiter = ',')]
    #[serde(skip_serializing_if = "Vec::is_empty", serialize_with = "names")]
    pub enable_admission_plugins: Vec<Plugin>,
    /// Default admission plugins not to run, such as ServiceAccount
    #[arg(long, value_name = "NAMES", value_delimiter = ',')]
    #[serde(skip_serializing_if = "Vec::is_empty", serialize_with = "names")]
    pub disable_admission_plugins: Vec<Plugin>,
    /// Built-in parts that a new cluster starts without: load-balancer, network-policy, service-proxy, dns,
    /// default-storage-class, metrics, service-failover. `trireme addons` changes the list later
    #[arg(long, value_name = "PARTS", value_delimiter = ',')]
    #[serde(skip_serializing_if = "Vec::is_empty", serialize_with = "names")]
    pub disable: Vec<Part>,
    /// Accept any serving certificate of a node, such as the self-signed one of a kubelet with
    /// default settings
    #[arg(long)]
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub kubelet_insecure_tls: bool,
    /// Let administrators inject faults into the requests of other users; only for test clusters
    #[arg(long)]
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub api_faults: bool,
    #[command(flatten)]
    #[serde(flatten)]
    pub history: HistoryFlags,
    #[command(flatten)]
    #[serde(flatten)]
    pub budgets: BudgetFlags,
}

impl ApiSettings {
    /// # Errors
    /// Fails if an API server would refuse to start with these flags.
    pub fn check(&self) -> anyhow::Result<()> {
        self.plugins().map(drop)
    }

    fn plugins(&self) -> anyhow::Result<Plugins> {
        Ok(Plugins::new(
            &self.enable_admission_plugins,
            &self.disable_admission_plugins,
        )?)
    }

    /// Returns the issuer of new tokens. The default is kubeadm's.
    pub fn issuer(&self, cluster_domain: &str) -> String {
        let first = self.service_account_issuer.first().cloned();
        first.unwrap_or_else(|| format!("https://kubernetes.default.svc.{cluster_domain}"))
    }

    pub fn node_ports(&self) -> RangeInclusive<u16> {
        self.service_node_port_range
            .map_or(NODE_PORTS, |range| range.first..=range.last)
    }

    /// Returns these flags for a server whose data directory is `data`, where its history is by default.
    #[must_use]
    pub fn with_history_below(&self, data: &Path) -> Self {
        let mut flags = self.clone();
        flags
            .history
            .history_directory
            .get_or_insert_with(|| data.join("history"));
        flags
    }

    /// Returns these flags for a cluster in a cloud, which has its own load balancers.
    #[must_use]
    pub fn in_cloud(&self) -> Self {
        let mut flags = self.clone();
        if flags.disable.is_empty() {
            flags.disable.push(Part::LoadBalancer);
        }
        flags
    }

    /// Applies the flags that aren't a part of the server's configuration.
    pub fn apply(&self, server: ApiServer) -> anyhow::Result<ApiServer> {
        let tokens = TokenSettings {
            more_issuers: self.service_account_issuer.iter().skip(1).cloned().collect(),
            audiences: self.api_audiences.clone(),
            jwks_uri: self.service_account_jwks_uri.clone(),
        };
        let server = server.with_disabled(self.disable.as_slice().into());
        let server = server.with_faults(self.api_faults);
        self.history
            .apply(server.with_token_settings(tokens).with_plugins(self.plugins()?))
    }
}

fn names<S: Serializer>(items: &[impl Display], serializer: S) -> Result<S::Ok, S::Error> {
    serializer.collect_seq(items.iter().map(ToString::to_string))
}

fn https_url(text: &str) -> anyhow::Result<String> {
    let url: http::Uri = text.parse()?;
    ensure!(
        url.scheme_str() == Some("https"),
        "the URL must start with https://"
    );
    Ok(text.to_owned())
}

/// `FIRST-LAST` or `FIRST+MORE`, as in `apimachinery/pkg/util/net/port_range.go`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct PortRange {
    first: u16,
    last: u16,
}

impl FromStr for PortRange {
    type Err = anyhow::Error;

    fn from_str(text: &str) -> anyhow::Result<Self> {
        let port = |text: &str| text.trim().parse::<u16>().ok();
        let ends = match (text.split_once('-'), text.split_once('+')) {
            (Some((first, last)), _) => port(first).zip(port(last)),
            (_, Some((first, more))) => {
                port(first).and_then(|first| Some((first, first.checked_add(port(more)?)?)))
            }
            _ => port(text).map(|only| (only, only)),
        };
        let (first, last) = ends
            .filter(|(first, last)| (1..=*last).contains(first))
            .context("expected FIRST-LAST, two ascending ports from 1 to 65535")?;
        Ok(Self { first, last })
    }
}

impl Display for PortRange {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        write!(f, "{}-{}", self.first, self.last)
    }
}

impl Serialize for PortRange {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_str(self)
    }
}

#[cfg(test)]
mod tests {
    use super::PortRange;

    #[test]
    fn a_port_range_has_upstreams_three_forms() {
        for (text, range) in [("80-32767", "80-32767"), ("100+5", "100-105"), ("443", "443-443")] {
            assert_eq!(text.parse::<PortRange>().expect(text).to_string(), range);
        }
        for text in ["", "0-10", "20-10", "1-65536", "65535+1", "a-b", "1-2-3"] {
            assert!(text.parse::<PortRange>().is_err(), "{text}");
        }
    }
}
