//! Repairs the reservations of cluster IPs and node ports. Releases reservations whose Service doesn't exist,
//! as after a crash, and creates the missing reservations of existing Services.

use super::{PORTS, address, address_key, port_key, used_ports};
use crate::cache::Filter;
use crate::state::State;
use apiserver_core::service_ip::released;
use apiserver_core::{ApiError, tree};
use jsontree::{Value, json};
use std::collections::BTreeMap;

const ADDRESSES: &str = "/registry/networking.k8s.io/ipaddresses/";

/// Runs one round of repair. `suspects` holds the orphaned reservations of the previous round, by key and
/// revision. A reservation is released only if it is orphaned in two rounds, so that writes in progress
/// aren't affected.
pub(crate) async fn repair(state: &State, suspects: &mut BTreeMap<String, i64>) -> Result<(), ApiError> {
    let services = state.filled("", "services").await?;
    state.caches.fresh(&services).await?;
    let entries = services.list(&Filter::default()).0;
    // Each Service removes its reservations from this map, so the orphaned ones remain.
    let mut reserved = BTreeMap::new();
    for prefix in [PORTS, ADDRESSES] {
        let end = crate::store::layout::prefix_end(prefix);
        for stored in state.store.list(prefix.as_bytes(), &end, 0, 0).await?.items {
            reserved.insert(String::from_utf8_lossy(&stored.key).into_owned(), stored);
        }
    }
    for entry in entries {
        tokio::task::consume_budget().await;
        let service = entry.value();
        let mut missing = Vec::new();
        for ip in released(None, &service).ips {
            if reserved.remove(&address_key(ip)).is_none() {
                missing.push((address_key(ip), address(state, ip, &service)));
            }
        }
        for port in used_ports(&service) {
            if reserved.remove(&port_key(port)).is_none() {
                missing.push((port_key(port), json!({"service": entry.key})));
            }
        }
        for (key, value) in missing {
            // The write only succeeds if the key is absent. After a failure, the next round tries again.
            let _ = state
                .store
                .put(&key, &crate::cache::stored_bytes(&value), 0, 0)
                .await;
        }
    }
    // Nothing is released while a Service is unreadable, because it may own any reservation.
    services.check_readable(&Filter::default())?;
    let mut unowned = BTreeMap::new();
    for (key, stored) in reserved {
        let is_ours = key.starts_with(PORTS)
            || serde_json::from_slice::<Value>(&stored.value).inspect_err(|error| tracing::warn!(key, %error, "failed to decode an IPAddress, which stays reserved")).is_ok_and(|object| {
                tree::label(&object, "ipaddress.kubernetes.io/managed-by") == Some("ipallocator.k8s.io")
            });
        if is_ours {
            if suspects.get(&key) == Some(&stored.mod_revision) {
                tracing::info!(key, "releasing a cluster IP or node port that no Service uses");
                state.store.delete(&key, stored.mod_revision).await?;
            } else {
                unowned.insert(key, stored.mod_revision);
            }
        }
    }
    *suspects = unowned;
    Ok(())
}
