//! The resource usage that was last read from each node.

use apiserver_core::usage::Reading;
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::sync::Arc;
use tokio::sync::Mutex as AsyncMutex;

/// The last reading of a node, and the one before it.
pub(crate) type Pair = (Arc<Reading>, Arc<Reading>);

/// The last two readings of each node, by node name.
#[derive(Default)]
pub(crate) struct NodeReadings(pub Mutex<BTreeMap<String, Arc<AsyncMutex<Option<Pair>>>>>);
