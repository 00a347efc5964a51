//! Ends the UDP flows to removed endpoints, and the unanswered connections to removed or unreachable ones.
//!
//! Each round reads the kernel's whole table, which can take seconds. So this runs beside the updates of the
//! rules, and never delays them.

use crate::nftables::RulesetSink;
use ipnet::IpNet;
use nodeagent_core::{Family, UdpEndpoints};
use std::collections::BTreeSet;
use std::net::IpAddr;
use std::time::Duration;
use tokio::sync::{Mutex, MutexGuard, Notify};
use tokio::time::{Instant, timeout};

/// After a search for unanswered connections, the next one waits this many times as long as it took.
const REST_FACTOR: u32 = 25;
const MIN_REST: Duration = Duration::from_secs(2);
/// Half of the time for which the kernel keeps an entry.
const MAX_REST: Duration = Duration::from_secs(60);

/// Ends the stale flows of one address family.
pub(super) struct FlowCleaner {
    family: Family,
    /// The changes of the kernel's rules since the last round began, if a round is due.
    pending: Mutex<Option<UdpEndpoints>>,
    changed: Notify,
    /// The ranges whose unanswered connections the next search ends.
    abandoned: parking_lot::Mutex<BTreeSet<IpNet>>,
    search_due: Notify,
    /// Ends the rest between two searches.
    node_lost: Notify,
}

/// A change of the rules that is in progress. No flow is judged meanwhile, because it may go to a
/// new endpoint.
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
            abandoned: parking_lot::Mutex::default(),
            search_due: Notify::new(),
            node_lost: Notify::new(),
        }
    }

    pub async fn begin_update(&self) -> Update<'_> {
        Update {
            pending: self.pending.lock().await,
            changed: &self.changed,
        }
    }

    /// Ends the unanswered connections to the ranges of `lost` nodes at once, and to `removed` endpoints soon.
    ///
    /// The kernel keeps such an entry for two minutes. It would send repeated SYNs to the former endpoint, and
    /// also each new connection that gets the same source port.
    pub fn abandon(&self, lost: BTreeSet<IpNet>, removed: BTreeSet<IpAddr>) {
        if !lost.is_empty() {
            self.node_lost.notify_waiters();
        }
        let mut abandoned = self.abandoned.lock();
        abandoned.extend(lost.into_iter().chain(removed.into_iter().map(IpNet::from)));
        if !abandoned.is_empty() {
            self.search_due.notify_one();
        }
    }

    /// The future holds the endpoints of all Services, so it must live as long as the ruleset.
    pub async fn run(&self, sink: &dyn RulesetSink) -> ! {
        tokio::select! {
            biased;
            never = self.end_attempts(sink) => never,
            never = self.end_udp_flows(sink) => never,
        }
    }

    /// Endpoints of a large cluster change all the time, so this rests between its searches.
    async fn end_attempts(&self, sink: &dyn RulesetSink) -> ! {
        loop {
            self.search_due.notified().await;
            // This also notices a loss during the search.
            let node_lost = self.node_lost.notified();
            let abandoned: Vec<_> = std::mem::take(&mut *self.abandoned.lock()).into_iter().collect();
            if abandoned.is_empty() {
                continue;
            }
            let began = Instant::now();
            if let Err(error) = sink.end_attempts(abandoned).await {
                tracing::warn!(%error, "failed to delete the conntrack entries of unanswered connections");
            }
            let rest = (began.elapsed() * REST_FACTOR).clamp(MIN_REST, MAX_REST);
            let _rested = timeout(rest, node_lost).await;
        }
    }

    /// Runs one round after each change. Changes during a round share the next one.
    async fn end_udp_flows(&self, sink: &dyn RulesetSink) -> ! {
        let mut endpoints = UdpEndpoints::default();
        loop {
            self.changed.notified().await;
            let Some(changes) = self.pending.lock().await.take() else {
                continue;
            };
            endpoints.apply(&changes);
            let listing = sink.udp_flows(self.family).await.unwrap_or_else(|error| {
                tracing::warn!(%error, "failed to list the conntrack entries of UDP flows");
                Vec::new()
            });
            if let Some(newer) = self.pending.lock().await.as_ref() {
                endpoints.apply(newer);
            }
            let stale = endpoints.stale_flows(&listing);
            endpoints.forget_removed(&changes);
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
    pub fn finish(mut self, changes: &UdpEndpoints) {
        self.pending.get_or_insert_default().apply(changes);
        self.changed.notify_one();
    }
}
