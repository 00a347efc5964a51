//! What a DNS server does once its agent is gone.

use super::feed::{Sources, watch_settings};
use super::protocol::{ApiAccess, Start};
use super::resolver::Resolver;
use super::wire::{Transport, exchange, query_for};
use crate::service_proxy::watch_slices;
use kube::Api;
use kubeclient::Informer;
use nodeagent_core::trim_service;
use std::time::Duration;
use support::Env;
use tokio::time::sleep;

/// An agent that only restarts is back before this, so an upgrade doesn't double the lists of all nodes.
/// It is also the TTL of the records.
const WATCH_DELAY: Duration = Duration::from_secs(5);
const DISPLACEMENT_CHECK_INTERVAL: Duration = Duration::from_secs(20);

/// Keeps the zone current, because the pods of other nodes go on changing.
/// The last zone stays until an API server has listed a whole new one.
pub(super) async fn watch(api: Option<&ApiAccess>, start: &Start, resolver: &Resolver, env: &Env) {
    sleep(WATCH_DELAY).await;
    let Some(client) = api.and_then(|api| kubeclient::client(env, &api.clone().into()).ok()) else {
        return;
    };
    let services = Informer::all_with(Api::all(client.clone()), env, trim_service);
    let slices = watch_slices(&client, env);
    let settings = watch_settings(&client, env);
    let sources = Sources {
        services: services.store().clone(),
        slices: slices.store().clone(),
        settings: settings.store().clone(),
    };
    sources.synced().await;
    let mut feed = sources.feed();
    resolver.replace(start.empty_zone(), feed.take());
    loop {
        feed.ready().await;
        for change in feed.take() {
            resolver.apply(change);
        }
    }
}

/// Returns when no query arrives any more, and another server answers at the DNS address.
/// That happens after a roll-back to a release whose agent doesn't know of this process.
pub(super) async fn displaced(start: &Start, resolver: &Resolver) {
    let query = query_for(&start.domain);
    loop {
        let before = resolver.received();
        sleep(DISPLACEMENT_CHECK_INTERVAL).await;
        if let Some(address) = start.addresses.first()
            && exchange(*address, &query, Transport::Udp, &resolver.upstream.env)
                .await
                .is_ok()
            && resolver.received() == before
        {
            return;
        }
    }
}
