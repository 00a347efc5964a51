//! Flags of the API server for the history that the console shows.

use crate::flags::durations::period;
use anyhow::{Context as _, ensure};
use apiserver_server::{ApiServer, HistorySettings, Retention};
use clap::Args;
use quantity::Quantity;
use serde::Serialize;
use std::path::PathBuf;

const AGE: &str = "24h";
const SIZE: &str = "1Gi";

/// The history of objects. The values keep the user's spelling.
#[derive(Debug, Clone, Default, Args, Serialize)]
#[serde(rename_all = "kebab-case")]
pub struct HistoryFlags {
    /// How long the history of changes is kept; 0 turns the history off [default: 24h]
    #[arg(long, value_name = "DURATION", value_parser = |text: &str| period(text).map(|_| text.to_owned()))]
    #[serde(skip_serializing_if = "Option::is_none")]
    pub history_retention: Option<String>,
    /// Disk space for the history on each server; 0 turns the history off [default: 1Gi]
    #[arg(long, value_name = "SIZE", value_parser = |text: &str| size(text).map(|_| text.to_owned()))]
    #[serde(skip_serializing_if = "Option::is_none")]
    pub history_max_size: Option<String>,
    /// Directory for the history [default: `history` in a server's data directory; none for a
    /// separate API server]
    #[arg(long, value_name = "DIRECTORY")]
    #[serde(skip_serializing_if = "Option::is_none")]
    pub history_directory: Option<PathBuf>,
}

impl HistoryFlags {
    pub(super) fn apply(&self, server: ApiServer) -> anyhow::Result<ApiServer> {
        Ok(match self.settings()? {
            Some(settings) => server.with_history(settings),
            None => server,
        })
    }

    fn settings(&self) -> anyhow::Result<Option<HistorySettings>> {
        let retention = Retention {
            age: period(self.history_retention.as_deref().unwrap_or(AGE))?,
            bytes: size(self.history_max_size.as_deref().unwrap_or(SIZE))?,
        };
        let is_wanted =
            (self.history_retention.is_some() || self.history_max_size.is_some()) && !retention.is_off();
        let directory = self.history_directory.clone();
        ensure!(
            directory.is_some() || !is_wanted,
            "a separate API server needs --history-directory to keep a history"
        );
        Ok(directory.map(|directory| HistorySettings { directory, retention }))
    }
}

fn size(text: &str) -> anyhow::Result<u64> {
    let bytes = text.parse::<Quantity>().ok().map(|size| size.value());
    let bytes = bytes.and_then(|bytes| u64::try_from(bytes).ok());
    bytes
        .filter(|bytes| *bytes == 0 || *bytes >= 1_000_000)
        .context("expected 0, or a size of at least 1M, such as 500Mi or 2Gi")
}

#[cfg(test)]
mod tests {
    use super::{HistoryFlags, period, size};
    use std::time::Duration;

    #[test]
    fn the_default_is_a_day_within_a_gibibyte_if_there_is_a_directory() {
        let mut flags = HistoryFlags::default();
        assert!(flags.settings().expect("valid").is_none());
        flags.history_retention = Some("1h".to_owned());
        assert!(flags.settings().is_err());
        (flags.history_retention, flags.history_directory) = (None, Some("/history".into()));
        let retention = flags.settings().expect("valid").expect("on").retention;
        assert_eq!(
            (retention.age, retention.bytes),
            (Duration::from_secs(86_400), 1 << 30)
        );
    }

    #[test]
    fn zero_is_a_setting_and_a_size_without_its_unit_is_not() {
        assert_eq!(
            (period("0").ok(), size("0").ok()),
            (Some(Duration::ZERO), Some(0))
        );
        for text in ["500", "500m", "-1Gi", "much"] {
            assert!(size(text).is_err(), "{text}");
        }
    }
}
