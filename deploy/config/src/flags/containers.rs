//! The kubelet's flags for what all containers get, and for their logs and images.

use super::durations::period;
use super::runtime::period_text;
use crate::machine::absolute;
use anyhow::{Context as _, ensure};
use clap::{Args, value_parser};
use nodeagent_server::{CredentialProviders, NodeAgentConfig};
use quantity::Quantity;
use serde::Serialize;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

/// Defaults of containers, their logs and their images.
#[derive(Debug, Clone, Default, PartialEq, Eq, Args, Serialize)]
#[serde(rename_all = "kebab-case")]
pub struct Containers {
    /// Stricter defaults: seccomp and a PID limit for pods; on a server also Pod Security, an audit log, TLS
    /// 1.3 and a sandbox
    #[arg(long)]
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub hardened: bool,
    /// Maximum number of PIDs (processes and threads) in a pod; -1 for no limit [default: -1; with --hardened
    /// 4096]
    #[arg(long, value_name = "NUMBER", allow_negative_numbers = true, value_parser = value_parser!(i64).range(-1..=MAX_PIDS))]
    #[serde(skip_serializing_if = "Option::is_none")]
    pub pod_max_pids: Option<i64>,
    /// Use `RuntimeDefault` for containers without a seccomp profile
    #[arg(long)]
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub seccomp_default: bool,
    /// Resolver configuration with the upstream DNS servers [default: /etc/resolv.conf]
    #[arg(long, value_name = "FILE", value_parser = absolute)]
    #[serde(skip_serializing_if = "Option::is_none")]
    pub resolv_conf: Option<PathBuf>,
    /// Size at which a container's log is rotated [default: 10Mi]
    #[arg(long, value_name = "QUANTITY")]
    #[serde(skip_serializing_if = "Option::is_none")]
    pub container_log_max_size: Option<String>,
    /// Maximum number of log files of a container [default: 5]
    #[arg(long, value_name = "NUMBER", value_parser = value_parser!(u32).range(2..=1000))]
    #[serde(skip_serializing_if = "Option::is_none")]
    pub container_log_max_files: Option<u32>,
    /// Disk usage at which image garbage collection starts; 100 turns that off [default: 85]
    #[arg(long, value_name = "PERCENT", value_parser = value_parser!(i64).range(0..=100))]
    #[serde(skip_serializing_if = "Option::is_none")]
    pub image_gc_high_threshold: Option<i64>,
    /// Disk usage at which image garbage collection stops [default: 80]
    #[arg(long, value_name = "PERCENT", value_parser = value_parser!(i64).range(0..=100))]
    #[serde(skip_serializing_if = "Option::is_none")]
    pub image_gc_low_threshold: Option<i64>,
    /// Minimum age of an image before it is garbage collected [default: 2m]
    #[arg(long, value_name = "DURATION", value_parser = period)]
    #[serde(skip_serializing_if = "Option::is_none", serialize_with = "period_text")]
    pub minimum_image_ttl_duration: Option<Duration>,
    /// File with a CredentialProviderConfig, or a directory of such files
    #[arg(long, value_name = "PATH", value_parser = absolute, requires = "image_credential_provider_bin_dir")]
    #[serde(skip_serializing_if = "Option::is_none")]
    pub image_credential_provider_config: Option<PathBuf>,
    /// Directory with the binaries of the image credential providers
    #[arg(long, value_name = "DIRECTORY", value_parser = absolute, requires = "image_credential_provider_config")]
    #[serde(skip_serializing_if = "Option::is_none")]
    pub image_credential_provider_bin_dir: Option<PathBuf>,
}

/// The kernel's `PID_MAX_LIMIT`. It refuses a higher limit for a cgroup.
const MAX_PIDS: i64 = 4 << 20;
const HARDENED_PIDS: i64 = 4096;

impl Containers {
    pub(super) fn apply(&self, config: &mut NodeAgentConfig) -> anyhow::Result<()> {
        let pids = self.pod_max_pids.or(self.hardened.then_some(HARDENED_PIDS));
        config.pod_max_pids = pids.filter(|limit| *limit > 0);
        config.seccomp_default = self.seccomp_default || self.hardened;
        if let Some(file) = &self.resolv_conf {
            ensure!(
                file.exists(),
                "--resolv-conf: there is no file {}",
                file.display()
            );
            config.resolv_conf = Some(file.clone());
        }
        if let Some(size) = self
            .container_log_max_size
            .as_ref()
            .filter(|size| !size.is_empty())
        {
            let bytes = size.parse::<Quantity>().map_or(0, |size| size.value());
            ensure!(
                bytes > 0,
                "--container-log-max-size: expected a positive quantity, such as 10Mi"
            );
            config.log_max_bytes = bytes.unsigned_abs();
        }
        if let Some(files) = self.container_log_max_files {
            config.log_max_files = files.try_into()?;
        }
        self.apply_images(config)
    }

    fn apply_images(&self, config: &mut NodeAgentConfig) -> anyhow::Result<()> {
        let policy = &mut config.image_gc;
        policy.high_percent = self.image_gc_high_threshold.unwrap_or(policy.high_percent);
        policy.low_percent = self.image_gc_low_threshold.unwrap_or(policy.low_percent);
        ensure!(
            policy.low_percent < policy.high_percent,
            "--image-gc-low-threshold ({}) must be less than --image-gc-high-threshold ({})",
            policy.low_percent,
            policy.high_percent
        );
        if let Some(age) = self.minimum_image_ttl_duration {
            policy.min_age = age.try_into()?;
        }
        if let (Some(path), Some(programs)) = (
            &self.image_credential_provider_config,
            &self.image_credential_provider_bin_dir,
        ) {
            let providers =
                CredentialProviders::load(path, programs).context("--image-credential-provider-config")?;
            config.credential_providers = Arc::new(providers);
        }
        Ok(())
    }
}
