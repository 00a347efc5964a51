//! Repairs the reservations of cluster IPs and node ports. Releases reservations whose Service doesn't exist, as after
//! a crash, and creates the missing reservations of existing Services.

use super::{PORTS, address, address_key, port_key, used_ports};
use crate::cache::Filter;
use crate::state::State;
use apiserver_core::service_ip::released;
use apiserver_core::{ApiError, tree};
use serde_json::{Value, json};
use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

/// Runs one round of repair. `suspects` holds the orphaned reservations of the previous round, by key and revision. A
/// reservation is released only if it is orphaned in two rounds, so that writes in progress aren't affected.
pub(crate) async fn repair(state: &State, suspects: &mut BTreeMap<String, i64>) -> Result<(), ApiError> {
    let services = state.filled("", "services").await?;
    state.caches.fresh(&services).await?;
    let mut ips: BTreeSet<IpAddr> = BTreeSet::new();
    let mut ports: BTreeSet<u16> = BTreeSet::new();
    for entry in services.list(&Filter::default()).0 {
        let service = entry.shared();
        for ip in released(None, &service).ips {
            ips.insert(ip);
            let value = address(state, ip, &service);
            // The write only succeeds if the key is absent. A conflict means that the reservation exists, which is
            // fine.
            let _ = state
                .store
                .put(&address_key(ip), &crate::cache::stored_bytes(&value), 0, 0)
                .await;
        }
        for port in used_ports(&service) {
            ports.insert(port);
            let owner = json!({"service": format!("{}/{}", entry.namespace, entry.name)});
            let _ = state
                .store
                .put(&port_key(port), owner.to_string().as_bytes(), 0, 0)
                .await;
        }
    }
    // Nothing is released while a Service is unreadable, because it may own any reservation.
    services.check_readable(&Filter::default())?;
    let mut unowned = BTreeMap::new();
    for prefix in [PORTS, "/registry/networking.k8s.io/ipaddresses/"] {
        let end = crate::cache::prefix_end(prefix);
        let page = state.store.list(prefix.as_bytes(), &end, 0, 0).await?;
        for stored in page.items {
            let key = String::from_utf8_lossy(&stored.key).into_owned();
            let name = key.strip_prefix(prefix).unwrap_or_default();
            let owned = if prefix == PORTS {
                name.parse().is_ok_and(|port| ports.contains(&port))
            } else {
                let ours = serde_json::from_slice::<Value>(&stored.value).is_ok_and(|object| {
                    tree::label(&object, "ipaddress.kubernetes.io/managed-by") == Some("ipallocator.k8s.io")
                });
                !ours || name.parse().is_ok_and(|ip| ips.contains(&ip))
            };
            if owned {
                continue;
            }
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
