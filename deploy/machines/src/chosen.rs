//! The cluster that this process acts on. The binary chooses it once, before it runs a command.

use std::path::Path;
use std::sync::OnceLock;
use trireme_config::kubeconfig::Source;
use trireme_config::machine::admin_conf;

static CHOSEN: OnceLock<Cluster> = OnceLock::new();

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Cluster {
    Local(String),
    /// The cluster of a kubeconfig's context.
    Any(Source),
}

impl Cluster {
    /// The cluster of the machine whose keys are in `pki`.
    pub fn for_machine(pki: &Path) -> Self {
        Self::Any(Source::from_file(&admin_conf(pki)))
    }

    /// The flags that make a command act on this cluster.
    pub fn flags(&self) -> Vec<String> {
        match self {
            Self::Local(name) => vec!["-p".to_owned(), name.clone()],
            Self::Any(source) => source.flags(),
        }
    }
}

/// Only the first call has an effect.
pub fn set(cluster: Cluster) {
    CHOSEN.get_or_init(|| cluster);
}

/// # Panics
/// When no cluster was chosen.
pub fn get() -> &'static Cluster {
    CHOSEN
        .get()
        .expect("a cluster is chosen for every command that has --profile")
}
