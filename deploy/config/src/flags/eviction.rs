//! The kubelet's flags for evictions, and ours for what gives way before them.

use super::durations::period;
use super::runtime::{entry, period_text};
use anyhow::{Context as _, ensure};
use clap::Args;
use nodeagent_server::{NodeAgentConfig, Signal, Thresholds};
use serde::Serialize;
use std::time::Duration;

/// When a node evicts pods.
#[derive(Debug, Clone, Default, PartialEq, Eq, Args, Serialize)]
#[serde(rename_all = "kebab-case")]
pub struct Evictions {
    /// Thresholds below which pods are evicted, such as `memory.available<500Mi,nodefs.available<10%`; they
    /// replace all default ones
    #[arg(long, value_name = "THRESHOLD", value_delimiter = ',', value_parser = entry(Thresholds::parse))]
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub eviction_hard: Vec<String>,
    /// Thresholds below which pods are evicted after a grace period, such as `memory.available<1Gi`
    #[arg(long, value_name = "THRESHOLD", value_delimiter = ',', value_parser = entry(Thresholds::parse))]
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub eviction_soft: Vec<String>,
    /// How long each soft threshold must be met, such as `memory.available=1m30s`
    #[arg(long, value_name = "SIGNAL=DURATION", value_delimiter = ',')]
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub eviction_soft_grace_period: Vec<String>,
    /// Maximum time for a pod to stop when a soft threshold is met; if negative, the pod's own [default: 0]
    #[arg(long, value_name = "SECONDS", allow_negative_numbers = true)]
    #[serde(skip_serializing_if = "Option::is_none")]
    pub eviction_max_pod_grace_period: Option<i64>,
    /// Minimum amount that an eviction reclaims beyond the threshold, such as `imagefs.available=2Gi`
    #[arg(long, value_name = "SIGNAL=QUANTITY", value_delimiter = ',', value_parser = entry(Thresholds::parse_reclaims))]
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub eviction_minimum_reclaim: Vec<String>,
    /// How long the node keeps a pressure condition after the pressure has ended [default: 5m]
    #[arg(long, value_name = "DURATION", value_parser = period)]
    #[serde(skip_serializing_if = "Option::is_none", serialize_with = "period_text")]
    pub eviction_pressure_transition_period: Option<Duration>,
    /// How long the node keeps the files of a deleted volume, unless it needs the room; 0 removes them at once
    /// [default: 24h]
    #[arg(long, value_name = "DURATION", value_parser = period)]
    #[serde(skip_serializing_if = "Option::is_none", serialize_with = "period_text")]
    pub deleted_volume_retention: Option<Duration>,
}

impl Evictions {
    pub(super) fn apply(&self, config: &mut NodeAgentConfig) -> anyhow::Result<()> {
        if !self.eviction_hard.is_empty() {
            config.eviction = Thresholds::parse(&self.eviction_hard).context("--eviction-hard")?;
        }
        config.eviction_soft = Thresholds::parse(&self.eviction_soft).context("--eviction-soft")?;
        for entry in self
            .eviction_soft_grace_period
            .iter()
            .filter(|entry| !entry.is_empty())
        {
            let (signal, grace) =
                grace_period(entry).with_context(|| format!("--eviction-soft-grace-period {entry}"))?;
            config.eviction_soft_grace.insert(signal, grace);
        }
        for signal in config.eviction_soft.signals() {
            ensure!(
                config.eviction_soft_grace.contains_key(&signal),
                "--eviction-soft: {} needs an entry in --eviction-soft-grace-period",
                signal.name()
            );
        }
        config.eviction_minimum_reclaim = Thresholds::parse_reclaims(&self.eviction_minimum_reclaim)
            .context("--eviction-minimum-reclaim")?;
        config.eviction_max_pod_grace_seconds = self.eviction_max_pod_grace_period.unwrap_or_default();
        if let Some(period) = self.eviction_pressure_transition_period {
            config.eviction_pressure_transition = period;
        }
        if let Some(retention) = self.deleted_volume_retention {
            config.deleted_volume_retention = retention;
        }
        Ok(())
    }
}

fn grace_period(entry: &str) -> anyhow::Result<(Signal, Duration)> {
    let (signal, grace) = entry.split_once('=').context("expected SIGNAL=DURATION")?;
    Ok((signal.trim().parse()?, period(grace.trim())?))
}
