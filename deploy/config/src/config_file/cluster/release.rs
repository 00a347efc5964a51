//! The section `release` of a cluster file.

use anyhow::{Context as _, bail, ensure};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use trireme_host::architecture;
use yaml::Node;

/// The program that all machines are to run.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
#[serde(untagged)]
pub enum WantedRelease {
    Single(Binary),
    /// It is never empty.
    ByArchitecture(BTreeMap<String, Binary>),
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Binary {
    /// An HTTPS URL, or a path that each machine has.
    pub from: String,
    /// In lower-case hexadecimal digits.
    pub sha256: String,
}

impl WantedRelease {
    pub(super) fn parse(node: &Node) -> anyhow::Result<Self> {
        let entries = node.entries("release")?;
        if !entries.iter().any(|(key, _)| architecture::ALL.contains(key)) {
            return Binary::parse(node).map(Self::Single);
        }
        let mut all = BTreeMap::<String, Binary>::new();
        for (key, node) in entries {
            let line = node.line;
            ensure!(
                architecture::ALL.contains(&key),
                "line {line}: release: expected amd64 or arm64, not `{key}`"
            );
            let binary = Binary::parse(node)?;
            let is_new = all.values().all(|other| other.sha256 != binary.sha256);
            ensure!(
                is_new,
                "line {line}: release: each architecture needs its own binary"
            );
            all.insert(key.to_owned(), binary);
        }
        Ok(Self::ByArchitecture(all))
    }

    /// Returns the binary for a machine of this architecture.
    pub fn binary(&self, architecture: &str) -> anyhow::Result<&Binary> {
        match self {
            Self::Single(binary) => Ok(binary),
            Self::ByArchitecture(all) => all
                .get(architecture)
                .with_context(|| format!("`release` has no binary for {architecture}")),
        }
    }

    /// Fails unless there is a binary for each of a cluster's architectures.
    pub fn check(&self, architectures: &BTreeSet<String>) -> anyhow::Result<()> {
        if matches!(self, Self::Single(_)) && architectures.len() > 1 {
            let all = architectures.iter().cloned().collect::<Vec<_>>().join(" and ");
            bail!(
                "`release` has one binary, but the machines are {all}; give each of these keys its own `from` and `sha256`"
            );
        }
        architectures
            .iter()
            .try_for_each(|name| self.binary(name).map(drop))
    }
}

impl Binary {
    fn parse(node: &Node) -> anyhow::Result<Self> {
        let mut binary: Self = node.read("release")?;
        let line = node.line;
        ensure!(
            binary.from.starts_with('/') || binary.from.starts_with("https://"),
            "line {line}: release: `from` must be an HTTPS URL or an absolute path"
        );
        ensure!(
            binary.sha256.len() == 64 && binary.sha256.bytes().all(|byte| byte.is_ascii_hexdigit()),
            "line {line}: release: `sha256` must have 64 hexadecimal digits"
        );
        binary.sha256.make_ascii_lowercase();
        Ok(binary)
    }
}
