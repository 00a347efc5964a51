//! Flags for the memory and the disk space that a server divides among namespaces.

use anyhow::Context as _;
use clap::Args;
use quantity::Quantity;
use serde::Serialize;

/// A smaller size is a mistake, such as a number without its unit. It would refuse almost every write.
const MIN_BYTES: u64 = 16 << 20;

/// The budgets of a server. The values keep the user's spelling.
#[derive(Debug, Clone, Default, Args, Serialize)]
#[serde(rename_all = "kebab-case")]
pub struct BudgetFlags {
    /// Memory of a server, which limits what namespaces store and clients hold [default: its cgroup's limit,
    /// or the machine's memory]
    #[arg(long, value_name = "SIZE", value_parser = checked)]
    #[serde(skip_serializing_if = "Option::is_none")]
    pub memory_budget: Option<String>,
    /// Storage quota of the store, which counts all revisions of all objects [default: chosen by the store]
    #[arg(long, value_name = "SIZE", value_parser = checked)]
    #[serde(skip_serializing_if = "Option::is_none")]
    pub store_quota: Option<String>,
}

impl BudgetFlags {
    pub fn memory_bytes(&self) -> anyhow::Result<Option<u64>> {
        self.memory_budget.as_deref().map(size).transpose()
    }

    pub fn store_quota_bytes(&self) -> anyhow::Result<Option<u64>> {
        self.store_quota.as_deref().map(size).transpose()
    }
}

fn checked(text: &str) -> anyhow::Result<String> {
    size(text).map(|_| text.to_owned())
}

fn size(text: &str) -> anyhow::Result<u64> {
    let bytes = text.parse::<Quantity>().ok().map(|size| size.value());
    bytes
        .and_then(|bytes| u64::try_from(bytes).ok())
        .filter(|bytes| *bytes >= MIN_BYTES)
        .context("expected a size of at least 16Mi, such as 500Mi or 8Gi")
}

#[cfg(test)]
mod tests {
    #[test]
    fn a_size_needs_its_unit() {
        assert_eq!(super::size("2Gi").ok(), Some(2 << 30));
        for text in ["0", "2048", "500m", "-1Gi", "much"] {
            assert!(super::size(text).is_err(), "{text}");
        }
    }
}
