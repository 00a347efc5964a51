//! The catalog of the served APIs and its aggregated documents. Every run of kubectl asks for them, so they are
//! built once for each state of the registry and of the aggregated servers.

use super::{GroupVersion, Remote};
use apiserver_core::Registry;
use apiserver_core::discovery::{AggregatedVersion, Catalog, Document};
use std::collections::BTreeMap;
use std::sync::{Arc, OnceLock};

type Remotes = BTreeMap<GroupVersion, Remote>;

pub(crate) struct Discovery {
    registry: Arc<Registry>,
    remotes: Arc<Remotes>,
    pub catalog: Catalog,
    /// By version, and by whether a document is that of the core group.
    aggregated: [[OnceLock<Document>; 2]; 2],
}

impl Discovery {
    pub(super) fn new(registry: Arc<Registry>, remotes: Arc<Remotes>) -> Self {
        let stale = remotes
            .values()
            .filter(|remote| remote.unavailable.is_some() && remote.described.is_none());
        let mut catalog =
            Catalog::with_stale(&registry, stale.map(|remote| (&*remote.group, &*remote.version)));
        for remote in remotes.values() {
            if let Some(resources) = &remote.described {
                catalog.describe(&remote.group, &remote.version, resources.clone());
            }
        }
        catalog.prioritize(|group, version| {
            let remote = remotes.get(&(group.to_owned(), version.to_owned()))?;
            Some(remote.priority)
        });
        Self {
            registry,
            remotes,
            catalog,
            aggregated: Default::default(),
        }
    }

    /// Both are copied when they change, because this holds a reference to them.
    pub(super) fn is_of(&self, registry: &Arc<Registry>, remotes: &Arc<Remotes>) -> bool {
        Arc::ptr_eq(&self.registry, registry) && Arc::ptr_eq(&self.remotes, remotes)
    }

    pub(crate) fn aggregated(&self, version: AggregatedVersion, core: bool) -> Document {
        let known = &self.aggregated[usize::from(version == AggregatedVersion::V2)][usize::from(core)];
        known
            .get_or_init(|| Document::new(&self.catalog.aggregated(version, core)))
            .clone()
    }
}
