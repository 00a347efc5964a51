//! Writes the rules of one address family to the kernel.

use super::flows::FlowCleaner;
use crate::nftables::{RulesetSink, TableState};
use ipnet::IpNet;
use nodeagent_core::{DETOUR_RENEWAL, Family, ProxySettings, Ruleset};
use std::collections::BTreeSet;
use std::io;
use std::sync::Arc;
use tokio::time::Instant;

pub(super) struct Table {
    pub rules: Ruleset,
    pub table_state: TableState,
    /// The family's name in metrics.
    pub ip_family: &'static str,
    pub flows: Arc<FlowCleaner>,
    /// When the lease of the detours must be renewed, if there are any.
    pub renewal_due: Option<Instant>,
    family: Family,
    avoided: BTreeSet<IpNet>,
    /// The ranges that have become avoided since the last successful write.
    newly_avoided: BTreeSet<IpNet>,
}

impl Table {
    pub fn new(settings: ProxySettings) -> Self {
        Self {
            ip_family: match settings.family {
                Family::V4 => "IPv4",
                Family::V6 => "IPv6",
            },
            flows: Arc::new(FlowCleaner::new(settings.family)),
            family: settings.family,
            rules: Ruleset::new(settings),
            table_state: TableState::Lost,
            renewal_due: None,
            avoided: BTreeSet::new(),
            newly_avoided: BTreeSet::new(),
        }
    }

    /// Sets the addresses that this node can't reach. Call it before each [`Self::sync`].
    pub fn set_avoided(&mut self, ranges: &[IpNet]) {
        let mut avoided: BTreeSet<_> = ranges.iter().copied().collect();
        avoided.retain(|range| self.family.has(range.addr()));
        self.newly_avoided
            .extend(avoided.difference(&self.avoided).copied());
        self.avoided = avoided;
        self.rules.set_avoided(ranges);
    }

    pub async fn sync(&mut self, sink: &dyn RulesetSink) -> io::Result<()> {
        self.write(sink).await?;
        self.renew_detours(sink).await;
        // This comes last, so that a repeated SYN finds the detours in force.
        let lost = std::mem::take(&mut self.newly_avoided);
        self.flows.abandon(lost, self.rules.take_abandoned());
        Ok(())
    }

    async fn write(&mut self, sink: &dyn RulesetSink) -> io::Result<()> {
        let mut changes_udp_endpoints = false;
        self.table_state.check(sink, &self.rules.probe()).await;
        let update = self.flows.begin_update().await;
        if self.table_state != TableState::Lost
            && let Some(change) = self.rules.change()
        {
            changes_udp_endpoints = change.changes_udp_endpoints;
            // The transaction may be empty, because a UDP Service's endpoints can change without
            // affecting the rules.
            if !change.text.is_empty()
                && let Err(error) = sink.change(change).await
            {
                tracing::warn!(%error,
                    "failed to update the rules for Services incrementally; rewriting the whole table"
                );
                self.table_state = TableState::Lost;
            }
        }
        if self.table_state == TableState::Lost {
            self.renewal_due = None;
            rewrite(&mut self.rules, sink).await?;
            self.table_state = TableState::Present(Instant::now());
            changes_udp_endpoints = true;
        }
        if changes_udp_endpoints {
            update.finish(&self.rules.take_udp_changes());
        }
        Ok(())
    }

    /// A failure doesn't make the node unready, because Services work without detours.
    async fn renew_detours(&mut self, sink: &dyn RulesetSink) {
        let Some(renewal) = self.rules.detour_renewal() else {
            self.renewal_due = None;
            return;
        };
        if self.renewal_due.is_none_or(|due| due <= Instant::now()) {
            self.renewal_due = Some(Instant::now() + DETOUR_RENEWAL);
            if let Err(error) = sink.apply(&renewal).await {
                tracing::warn!(%error, "failed to lead Services around unreachable endpoints");
            }
        }
    }
}

/// Replaces the whole table. Clients keep their session affinity if possible, but the rules never fail
/// because of them.
async fn rewrite(rules: &mut Ruleset, sink: &dyn RulesetSink) -> io::Result<()> {
    match sink.affinity_timeouts().await {
        Ok(timeouts) => rules.set_affinity_timeouts(timeouts),
        // The transaction reports an `nft` that doesn't run.
        Err(error) => tracing::debug!(%error, "failed to get the version of nft"),
    }
    let table = rules.full();
    let mut clients = String::new();
    for map in rules.client_maps() {
        match sink.clients(&map).await {
            Ok(listing) => clients.extend(map.restoration(&listing)),
            // The map doesn't exist after a boot or a flush.
            Err(error) => tracing::debug!(%error, "failed to list the clients with session affinity"),
        }
    }
    if !clients.is_empty() {
        match sink.apply(&format!("{table}{clients}")).await {
            Ok(()) => return Ok(()),
            Err(error) => tracing::warn!(%error, "failed to keep the session affinity of clients"),
        }
    }
    sink.apply(&table).await
}

#[cfg(test)]
mod tests;
