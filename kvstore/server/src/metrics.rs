//! Metrics of a member, under etcd's names.
//!
//! Invariants:
//! - Each member has its own registry, because several members can live in one process.
//! - The labels of metrics that requests update are looked up in advance.
//!   Updating them takes a few atomic operations, without a label lookup or a lock.
//! - Values that can be read from the state are read only during a scrape (see [`Snapshot`]).

mod build;
mod compaction;
mod health;
mod peers;
mod promotions;
mod requests;
mod rpc;
mod scrapes;
mod slots;
mod snapshot;
mod state;
mod watching;

pub use peers::PeersMetrics;
pub use rpc::{Counted, RpcMetrics, Started};
pub use snapshot::Snapshot;
pub use state::StateMetrics;

use build::Builder;
use compaction::CompactionMetrics;
use health::HealthMetrics;
use prometheus::{Encoder as _, TextEncoder};
use promotions::PromotionMetrics;
use requests::RequestMetrics;
use scrapes::ScrapeMetrics;
use watching::WatchingMetrics;

/// The metrics of a member.
pub struct Metrics {
    builder: Builder,
    pub rpc: RpcMetrics,
    pub state: StateMetrics,
    pub peers: PeersMetrics,
    pub health: HealthMetrics,
    pub requests: RequestMetrics,
    pub compaction: CompactionMetrics,
    pub promotions: PromotionMetrics,
    pub watching: WatchingMetrics,
    pub scrapes: ScrapeMetrics,
    snapshot: snapshot::Gauges,
}

impl Default for Metrics {
    fn default() -> Self {
        let builder = Builder::default();
        Self {
            rpc: RpcMetrics::new(&builder),
            state: StateMetrics::new(&builder),
            peers: PeersMetrics::new(&builder),
            health: HealthMetrics::new(&builder),
            requests: RequestMetrics::new(&builder),
            compaction: CompactionMetrics::new(&builder),
            promotions: PromotionMetrics::new(&builder),
            watching: WatchingMetrics::new(&builder),
            scrapes: ScrapeMetrics::new(&builder),
            snapshot: snapshot::Gauges::new(&builder),
            builder,
        }
    }
}

impl Metrics {
    /// Enables the histograms of the duration of gRPC calls (etcd `--metrics=extensive`).
    pub fn extend(&self) {
        self.rpc.measure_handling(&self.builder);
    }

    /// All metrics in Prometheus' text format. `now` holds the values that were read from the member's state.
    pub fn text(&self, now: &Snapshot) -> Result<String, prometheus::Error> {
        self.snapshot.set(now);
        let mut text = Vec::new();
        TextEncoder::new().encode(&self.builder.registry().gather(), &mut text)?;
        // The encoder writes UTF-8 only.
        Ok(String::from_utf8_lossy(&text).into_owned())
    }
}
