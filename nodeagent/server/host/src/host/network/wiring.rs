//! Decides whether a node's pods are routed, or attached to the bridge of an earlier release.
//!
//! A node never changes by itself: its firewall may match the bridge, the machine's own runtime may lack the
//! plugin `ptp`, and a routed node may lack `br_netfilter`. The first of these sources that is intact decides:
//!
//! 1. the running pods, because one on the bridge can't reach a routed one;
//! 2. the CNI configuration, which earlier releases write too;
//! 3. the agent's record of its last decision.
//!
//! A node is new, and gets routed pods, only if all three are absent.

use super::cni::{BRIDGED, CNI_FILE, HIDDEN_FILE, ROUTED, network_name};
use crate::foreign_files;
use disk::Checkpoint;
use nodeagent_core::{POD_BRIDGE, PodPort};
use serde::{Deserialize, Serialize};
use serde_json::Value;
use std::path::{Path, PathBuf};
use std::{io, iter};

const RECORD: &str = "pod-network.json";

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(super) enum Wiring {
    Routed,
    Bridged,
}

/// What one source says.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Evidence {
    Absent,
    /// This file is damaged or unreadable.
    Damaged(PathBuf),
    Shows(Wiring),
}

#[derive(Serialize, Deserialize)]
struct Record {
    pods: Wiring,
}

/// The files that tell a node's wiring.
pub(super) struct WiringFiles {
    network: String,
    conf_dir: PathBuf,
    record: Checkpoint<Record>,
}

impl Evidence {
    /// `damaged` is the CNI result of a further pod that may be running.
    pub fn for_pods(ports: &[PodPort], damaged: Option<&Path>) -> Self {
        match ports {
            [] => damaged.map_or(Self::Absent, |file| Self::Damaged(file.to_owned())),
            _ if ports.iter().any(PodPort::is_bridged) => Self::Shows(Wiring::Bridged),
            _ => Self::Shows(Wiring::Routed),
        }
    }

    /// The configuration of another network says nothing about this one.
    fn from_configuration(path: PathBuf, content: &[u8], network: &str) -> Self {
        let list: Value = serde_json::from_slice(content).unwrap_or_default();
        let has = |kind: &str| {
            let mut plugins = list["plugins"].as_array().into_iter().flatten();
            plugins.any(|plugin| plugin["type"] == kind)
        };
        match list["name"].as_str() {
            Some(name) if name != network => Self::Absent,
            Some(_) if has(BRIDGED) => Self::Shows(Wiring::Bridged),
            Some(_) if has(ROUTED) => Self::Shows(Wiring::Routed),
            _ => Self::Damaged(path),
        }
    }
}

impl WiringFiles {
    pub fn new(node_name: &str, conf_dir: &Path, data_dir: &Path) -> Self {
        Self {
            network: network_name(node_name),
            conf_dir: conf_dir.to_owned(),
            record: Checkpoint::new(data_dir.join(RECORD), "the agent rebuilds it"),
        }
    }

    /// # Errors
    /// When a source is damaged, and none is intact.
    pub fn decide(&self, pods: Evidence) -> io::Result<Wiring> {
        let sources = [pods, self.configured()].into_iter();
        first_intact(sources.chain(iter::once_with(|| self.recorded()))).map_err(|damaged| {
            let text = format!(
                "failed to tell whether this node's pods use the bridge {POD_BRIDGE}, because {} is damaged or \
                 unreadable; restore it, or get routed pods: delete {}* and {}, and reboot",
                damaged.display(),
                self.conf_dir.join(CNI_FILE).display(),
                self.record.path().display(),
            );
            io::Error::new(io::ErrorKind::InvalidData, text)
        })
    }

    /// A failure is only logged, because the record is a second copy.
    pub fn remember(&self, pods: Wiring) {
        if self.recorded() == Evidence::Shows(pods) {
            return;
        }
        let kept = foreign_files::keep_state(&self.record);
        if let Err(error) = kept.and_then(|()| self.record.save(&Record { pods }).map_err(io::Error::from)) {
            tracing::warn!(%error, "failed to record whether pods use the bridge");
        }
    }

    fn configured(&self) -> Evidence {
        for path in [CNI_FILE, HIDDEN_FILE].map(|name| self.conf_dir.join(name)) {
            match disk::read(&path) {
                Ok(None) => {}
                Ok(Some(content)) => return Evidence::from_configuration(path, &content, &self.network),
                Err(_) => return Evidence::Damaged(path),
            }
        }
        Evidence::Absent
    }

    fn recorded(&self) -> Evidence {
        match self.record.load() {
            Ok(record) => record.map_or(Evidence::Absent, |record| Evidence::Shows(record.pods)),
            Err(_) => Evidence::Damaged(self.record.path().to_owned()),
        }
    }
}

/// Fails with the first damaged file.
fn first_intact(sources: impl Iterator<Item = Evidence>) -> Result<Wiring, PathBuf> {
    let mut damaged = None;
    for evidence in sources {
        match evidence {
            Evidence::Shows(wiring) => return Ok(wiring),
            Evidence::Damaged(file) => damaged = damaged.or(Some(file)),
            Evidence::Absent => {}
        }
    }
    damaged.map_or(Ok(Wiring::Routed), Err)
}

#[cfg(test)]
mod tests {
    use super::Wiring::{Bridged, Routed};
    use super::{CNI_FILE, Evidence, HIDDEN_FILE, Path, PodPort, RECORD, WiringFiles};
    use std::fs;

    const DAMAGED: [&str; 4] = [
        "",
        r#"{"name": "trireme-a", "plugins": [{"type": "bri"#,
        r#"{"name": "trireme-a", "plugins": [{"type": "bridgd"}]}"#,
        r#"{"nale": "trireme-a", "plugins": [{"type": "bridge"}]}"#,
    ];

    #[test]
    fn a_node_whose_configuration_is_damaged_or_gone_stays_as_it_was() {
        for wiring in [Routed, Bridged] {
            let dir = tempfile::tempdir().unwrap();
            let files = WiringFiles::new("a", dir.path(), dir.path());
            files.remember(wiring);
            assert_eq!(files.decide(Evidence::Absent).unwrap(), wiring);
            for content in DAMAGED.into_iter().chain([r#"{"name": "trireme-c"}"#]) {
                fs::write(dir.path().join(CNI_FILE), content).unwrap();
                assert_eq!(files.decide(Evidence::Absent).unwrap(), wiring, "{content}");
            }
        }
    }

    #[test]
    fn damage_without_other_evidence_is_an_error_that_names_the_file() {
        for name in [CNI_FILE, HIDDEN_FILE, RECORD] {
            let dir = tempfile::tempdir().unwrap();
            let files = WiringFiles::new("a", dir.path(), dir.path());
            assert_eq!(files.decide(Evidence::Absent).unwrap(), Routed);
            for content in DAMAGED {
                fs::write(dir.path().join(name), content).unwrap();
                let error = files.decide(Evidence::Absent).unwrap_err().to_string();
                assert!(error.contains(&format!("{name} is damaged")), "{error}");
            }
        }
    }

    #[test]
    fn a_pod_with_a_damaged_result_is_not_absent() {
        let dir = tempfile::tempdir().unwrap();
        let files = WiringFiles::new("a", dir.path(), dir.path());
        let decide = |ports: &[PodPort]| files.decide(Evidence::for_pods(ports, Some(Path::new("result"))));
        assert!(decide(&[]).unwrap_err().to_string().contains("result is damaged"));
        files.remember(Bridged);
        assert_eq!(decide(&[]).unwrap(), Bridged);
        let other = PodPort::routed("veth1", Vec::new()).unwrap();
        assert_eq!(decide(&[other]).unwrap(), Routed);
    }
}
