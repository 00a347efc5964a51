//! Keeps the DNS zone in sync with Services and EndpointSlices.

use super::Shared;
use k8s_openapi::api::core::v1::Service;
use k8s_openapi::api::discovery::v1::EndpointSlice;
use kubeclient::{Change, Changes};
use nodeagent_core::DnsZone;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use support::panics;

pub(super) async fn sync_zone(
    shared: Arc<Shared>,
    mut services: Changes<Service>,
    mut slices: Changes<EndpointSlice>,
) {
    tokio::join!(shared.services.synced(), shared.slices.synced());
    loop {
        tokio::select! {
            biased;
            Change { key, new, .. } = services.recv() => update(&shared, |zone| match &new {
                Some(service) => zone.set_service(&key, service),
                None => zone.remove_service(&key),
            }),
            Change { key, new, .. } = slices.recv() => update(&shared, |zone| match &new {
                Some(slice) => zone.set_slice(&key, slice),
                None => zone.remove_slice(&key),
            }),
            // This branch is reached only when no change is pending.
            () = std::future::ready(()), if !shared.is_complete.load(Ordering::Relaxed) => {
                shared.is_complete.store(true, Ordering::Release);
            }
        }
    }
}

/// Applies one change to the zone. If `change` panics, only the records of the changed Service or
/// EndpointSlice are affected, and only until that object changes again.
fn update(shared: &Shared, change: impl FnOnce(&mut DnsZone)) {
    let mut zone = shared.zone.write();
    let _logged = panics::contain("DNS update", || change(&mut zone));
}
