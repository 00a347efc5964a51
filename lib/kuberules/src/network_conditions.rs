//! The conditions in which a node reports whether its network delivers. Kubernetes doesn't have them.

use std::fmt;

/// A node has this condition while it has peers to probe. If it is true, its message is a [`PathFaults`].
pub const POD_NETWORK_FAILS: &str = "PodNetworkFails";
/// The reason of that condition until the first probes have a result.
pub const PROBING: &str = "Probing";
/// A node has this condition only while it is true.
pub const NAME_SERVERS_FAIL: &str = "NameServersFail";

const SILENT: &str = "no answer from ";
const NARROW: &str = "full-size packets don't reach ";
const LOSSY: &str = "many packets don't reach ";

/// The nodes that a node fails to reach over the pod network.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct PathFaults {
    pub silent: Vec<String>,
    /// Those that only small packets reach.
    pub narrow: Vec<String>,
    pub lossy: Vec<String>,
}

impl PathFaults {
    pub fn parse(message: &str) -> Self {
        let names = |label: &str| {
            let lists = message.split("; ").filter_map(|part| part.strip_prefix(label));
            lists
                .flat_map(|list| list.split(", "))
                .map(str::to_owned)
                .collect::<Vec<_>>()
        };
        Self {
            silent: names(SILENT),
            narrow: names(NARROW),
            lossy: names(LOSSY),
        }
    }

    pub fn nodes(&self) -> impl Iterator<Item = &String> {
        self.silent.iter().chain(&self.narrow).chain(&self.lossy)
    }
}

impl fmt::Display for PathFaults {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut separator = "";
        for (label, names) in [
            (SILENT, &self.silent),
            (NARROW, &self.narrow),
            (LOSSY, &self.lossy),
        ] {
            if !names.is_empty() {
                write!(out, "{separator}{label}{}", names.join(", "))?;
                separator = "; ";
            }
        }
        Ok(())
    }
}
