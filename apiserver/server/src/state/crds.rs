//! The CRDs that this replica serves.

use apiserver_core::custom::Crd;
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::sync::Arc;

/// The served CRDs by name, each with its revision.
#[derive(Default)]
pub(crate) struct ServedCrds {
    pub known: Mutex<BTreeMap<String, (i64, Arc<Crd>)>>,
}

impl ServedCrds {
    pub(crate) fn all(&self) -> Vec<Arc<Crd>> {
        let known = self.known.lock();
        known.values().map(|(_, crd)| Arc::clone(crd)).collect()
    }
}
