//! The service proxy: watches Services and EndpointSlices, and keeps the kernel's rules in sync with them.
//!
//! Invariants:
//! - The first write replaces the whole nftables table.
//!   Each later write is one transaction with only the changes.
//! - A failed transaction changes nothing. The next attempt writes the whole table again.
//! - A single change is applied at once; those that follow it closely are batched.
//! - A table that another program has changed is written again at once.
//! - When the proxy stops, its rules stay, so traffic continues while an agent restarts. Clients keep their
//!   session affinity.
//! - While the part `service-proxy` is off, the table has no Service and no port is open. The table keeps
//!   what pods need with any proxy: the guards of the node's loopback and DNS, and masquerading for the
//!   built-in pod network.

mod flows;
mod health;
mod table;

pub use health::{NODE_PORT as PROXY_HEALTH_PORT, STATUS_PORT as PROXY_STATUS_PORT};

use crate::network_rules::{self, RejectionEvents};
use crate::nftables::{RECHECK_INTERVAL, RulesetSink};
use futures::future::BoxFuture;
use futures::future::join_all;
use health::HealthServers;
use ipnet::IpNet;
use k8s_openapi::api::core::v1::Service;
use k8s_openapi::api::discovery::v1::EndpointSlice;
use kube::api::ListParams;
use kube::{Api, Client};
use kubeclient::{Change, Delivery, Informer, Store};
use kuberules::built_in::Part;
use nodeagent_core::{Family, HealthCheck, OneToOneNat, ProxySettings, Watched, trim_slice};
use nodeagent_server_host::metrics::{METRICS, observe_since};
use nodeagent_server_host::tasks;
use nodeagent_server_runtime::context::Context;
use nodeagent_server_runtime::rule_states::Rules;
use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;
use support::{Backoff, Env};
use table::Table;
use tokio::time::Instant;

/// The minimum time between two transactions. Changes in between are applied together.
const DEBOUNCE: Duration = Duration::from_millis(20);
const INITIAL_BACKOFF: Duration = Duration::from_millis(200);

/// Starts the informer of all EndpointSlices.
pub fn watch_slices(client: &Client, env: &Env) -> Informer<EndpointSlice> {
    let delivery = Delivery {
        view: None,
        is_paced: true,
        has_deltas: true,
        unread: &[],
    };
    let api = Api::all(client.clone());
    let all = ListParams::default();
    Informer::with_delivery(api, all, delivery, env, |mut slice| {
        trim_slice(&mut slice);
        slice
    })
}

/// Keeps the rules of Services in the kernel until dropped.
pub fn proxy_services(
    context: Arc<Context>,
    slices: Store<EndpointSlice>,
    sink: Arc<dyn RulesetSink>,
) -> BoxFuture<'static, ()> {
    network_rules::set_pending(&context, Rules::Services);
    Box::pin(tasks::supervise("service proxy", move || {
        network_rules::set_pending(&context, Rules::Services);
        follow_switches(Arc::clone(&context), slices.clone(), Arc::clone(&sink))
    }))
}

/// Starts the proxy anew whenever a part that its table depends on is turned on or off.
async fn follow_switches(context: Arc<Context>, slices: Store<EndpointSlice>, sink: Arc<dyn RulesetSink>) {
    let switches = &context.switches;
    loop {
        let serves = Serves {
            services: switches.known(Part::ServiceProxy).await,
            dns: switches.known(Part::Dns).await,
        };
        tokio::select! {
            biased;
            _ = switches.changed(Part::ServiceProxy, Some(serves.services)) => {}
            _ = switches.changed(Part::Dns, Some(serves.dns)) => {}
            () = ServiceProxy::new(Arc::clone(&context), slices.clone(), Arc::clone(&sink), serves).run() => {}
        }
    }
}

/// What the node serves itself.
#[derive(Clone, Copy)]
struct Serves {
    services: bool,
    dns: bool,
}

struct ServiceProxy {
    serves: Serves,
    context: Arc<Context>,
    /// One table for each address family of the cluster.
    tables: Vec<Table>,
    slices: Store<EndpointSlice>,
    sink: Arc<dyn RulesetSink>,
}

impl ServiceProxy {
    fn new(
        context: Arc<Context>,
        slices: Store<EndpointSlice>,
        sink: Arc<dyn RulesetSink>,
        serves: Serves,
    ) -> Self {
        let config = &context.config;
        let dns = config.own_dns.iter().filter(|_| serves.dns);
        let served_locally: Vec<IpAddr> = dns.filter_map(|address| address.parse().ok()).collect();
        let networks = config.families().into_iter().map(|family| ProxySettings {
            family,
            node_name: config.node_name.clone(),
            zone: None,
            cluster_cidr: match family {
                _ if !serves.services && config.network_plugin.is_some() => None,
                Family::V4 => config.cluster_cidr.parse().ok(),
                Family::V6 => config.cluster_cidr_v6.map(IpNet::V6),
            },
            service_cidr: match family {
                _ if !serves.services => None,
                Family::V4 => config.service_cidr.parse().ok(),
                Family::V6 => config.service_cidr_v6.map(IpNet::V6),
            },
            served_locally: served_locally.clone(),
            dns_redirect: sink.dns_redirect(),
            nat: config.external_ip.map(|external| OneToOneNat {
                external,
                internal: config.node_ip,
            }),
        });
        Self {
            serves,
            tables: networks.map(Table::new).collect(),
            context,
            slices,
            sink,
        }
    }

    async fn run(self) {
        let sink = Arc::clone(&self.sink);
        let cleaners: Vec<_> = self.tables.iter().map(|table| Arc::clone(&table.flows)).collect();
        let cleanup = join_all(cleaners.iter().map(|cleaner| cleaner.run(sink.as_ref())));
        tokio::join!(self.sync_rules(), cleanup);
    }

    /// Keeps the rules in sync with Services and EndpointSlices, until dropped.
    async fn sync_rules(mut self) {
        let context = Arc::clone(&self.context);
        let mut service_changes = context.services.subscribe();
        let mut slice_changes = self.slices.subscribe();
        let mut zones = context.zone.subscribe();
        let mut avoided = context.network_health.avoided.subscribe();
        tokio::join!(context.services.synced(), self.slices.synced());
        let mut backoff = Backoff::new(INITIAL_BACKOFF, RECHECK_INTERVAL, context.env.random.clone());
        let mut health = HealthServers::new(&context.env);
        let mut rejections = RejectionEvents::default();
        let mut conflicts = RejectionEvents::default();
        let mut reservations = context.reserved.subscribe();
        reservations.mark_changed();
        loop {
            if reservations.has_changed().unwrap_or(false) {
                let reserved = reservations.borrow_and_update().clone();
                for table in &mut self.tables {
                    table.rules.set_reservations(&reserved);
                }
            }
            while let Some(change) = service_changes.try_recv() {
                self.take_service(&change);
            }
            while let Some(change) = slice_changes.try_recv() {
                self.take_slice(&change);
            }
            let zone = zones.borrow_and_update().clone();
            let unreachable = avoided.borrow_and_update().clone();
            let mut result = Ok(());
            // The first round has a change, because it sets the reservations.
            let mut has_health_change = false;
            for table in &mut self.tables {
                table.rules.set_zone(zone.clone());
                table.set_avoided(&unreachable);
                has_health_change |= table.rules.take_health_change();
                let began = Instant::now();
                result = result.and(table.sync(self.sink.as_ref()).await);
                observe_since(&METRICS.proxy_syncs, &[table.ip_family], began);
            }
            health.synced(result.is_ok());
            network_rules::report(&context, Rules::Services, &result);
            rejections.report(
                &context,
                &context.services,
                self.tables.iter().flat_map(|table| table.rules.rejected()),
            );
            let refused = self.tables.iter().flat_map(|table| table.rules.conflicts());
            conflicts.report_as("isn't fully served", &context, &context.services, refused);
            let pause = if result.is_ok() {
                backoff.reset();
                RECHECK_INTERVAL * context.config.recheck_slowdown
            } else {
                backoff.delay()
            };
            let renewals = self.tables.iter().filter_map(|table| table.renewal_due);
            let due = renewals.fold(Instant::now() + pause, Instant::min);
            let rested = Instant::now() + DEBOUNCE;
            if self.serves.services && has_health_change {
                health.set(self.health_checks());
            }
            tokio::select! {
                biased;
                seen = self.sink.interference(Watched::Services) => {
                    let table_state = network_rules::state_after(&context, Rules::Services, seen);
                    for table in &mut self.tables {
                        table.table_state = table.table_state.min(table_state);
                    }
                }
                () = tokio::time::sleep_until(due) => {}
                Ok(()) = avoided.changed() => {}
                () = service_changes.ready() => {}
                () = slice_changes.ready() => {}
                Ok(()) = zones.changed() => {}
                Ok(()) = reservations.changed() => reservations.mark_changed(),
            }
            tokio::time::sleep_until(rested).await;
        }
    }

    fn health_checks(&self) -> BTreeMap<u16, HealthCheck> {
        let mut checks: Vec<_> = self
            .tables
            .iter()
            .flat_map(|table| table.rules.health_checks())
            .collect();
        // Each table has every check, but only one counts its endpoints. The last one for a port is kept.
        checks.sort_by_key(|(_, check)| check.local_endpoints);
        checks.into_iter().collect()
    }

    fn take_service(&mut self, change: &Change<Service>) {
        if !self.serves.services {
            return;
        }
        for table in &mut self.tables {
            table.rules.set_service(&change.key, change.new.clone());
        }
    }

    fn take_slice(&mut self, change: &Change<EndpointSlice>) {
        if !self.serves.services {
            return;
        }
        for table in &mut self.tables {
            let old = change.old.as_deref();
            let new = change.new.clone();
            table.rules.set_slice(&change.key, old, new);
        }
    }
}
