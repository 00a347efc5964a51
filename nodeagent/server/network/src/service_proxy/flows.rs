//! Ends the UDP flows to removed endpoints. Each round reads the kernel's whole table, which can take
//! seconds. So this runs beside the updates of the rules, and never delays them.

use crate::nftables::RulesetSink;
use nodeagent_core::{Family, UdpEndpoints};
use std::convert::Infallible;
use tokio::sync::{Mutex, MutexGuard, Notify};

/// Ends the stale flows of one address family.
pub(super) struct FlowCleaner {
    family: Family,
    /// The endpoints in the kernel's rules, if they have changed since the last round began.
    pending: Mutex<Option<UdpEndpoints>>,
    changed: Notify,
}

/// A change of the rules that is in progress. No flow is judged meanwhile, because it may go to a new endpoint.
pub(super) struct Update<'a> {
    pending: MutexGuard<'a, Option<UdpEndpoints>>,
    changed: &'a Notify,
}

impl FlowCleaner {
    pub fn new(family: Family) -> Self {
        Self {
            family,
            pending: Mutex::default(),
            changed: Notify::new(),
        }
    }

    pub async fn begin_update(&self) -> Update<'_> {
        Update {
            pending: self.pending.lock().await,
            changed: &self.changed,
        }
    }

    /// Runs one round after each change. Changes during a round share the next one.
    pub async fn run(&self, sink: &dyn RulesetSink) -> Infallible {
        loop {
            self.changed.notified().await;
            let Some(mut endpoints) = self.pending.lock().await.take() else {
                continue;
            };
            let listing = sink.udp_flows(self.family).await.unwrap_or_else(|error| {
                tracing::warn!(%error, "failed to list the conntrack entries of UDP flows");
                Vec::new()
            });
            if let Some(newer) = self.pending.lock().await.clone() {
                endpoints = endpoints.followed_by(newer);
            }
            let stale = endpoints.stale_flows(&listing);
            if !stale.is_empty()
                && let Err(error) = sink.end_stale_flows(stale).await
            {
                tracing::warn!(%error, "failed to delete stale conntrack entries");
            }
        }
    }
}

impl Update<'_> {
    /// Ends an update that has changed the UDP endpoints.
    pub fn finish(mut self, endpoints: UdpEndpoints) {
        let earlier = self.pending.take().unwrap_or_default();
        *self.pending = Some(earlier.followed_by(endpoints));
        self.changed.notify_one();
    }
}
