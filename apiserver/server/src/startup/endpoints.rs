//! Maintains the Endpoints and the EndpointSlice of `default/kubernetes`, which list all live replicas.
//!
//! Each replica keeps a store key with a lease of 15 s, and counts as live while that key exists. Follows
//! pkg/controlplane/reconcilers/lease.go (Kubernetes 1.36), with the port as part of the key.

use crate::ownership::{Next, Ownership};
use crate::replicas::{PREFIX, Record, VERSION, own_key};
use crate::state::State;
use crate::verbs::change_object;
use crate::writer::Writer;
use apiserver_core::ApiError;
use jsontree::{Value, json};
use std::collections::BTreeMap;
use std::time::Duration;

const LEASE_TTL: Duration = Duration::from_secs(15);

/// Renews this replica's key and updates the endpoints with all live replicas.
pub(super) async fn renew(state: &State) -> Result<(), ApiError> {
    let Some(own) = own_key(state) else { return Ok(()) };
    let (found, _) = state.store.get(&own).await?;
    let record = Record {
        version: VERSION,
        memory: state.budget.as_ref().map(|budget| budget.settings().memory_bytes),
    };
    let value = serde_json::to_vec(&record).map_err(ApiError::internal)?;
    // Renewing a lease adds no revision, and works while the store is full.
    let is_renewed = match found
        .as_ref()
        .filter(|stored| stored.value == value && stored.lease != 0)
    {
        Some(stored) => state.store.renew_lease(stored.lease).await?,
        None => false,
    };
    if !is_renewed {
        let lease = state.store.grant_lease(LEASE_TTL).await?;
        // The key may have gone with its lease meanwhile.
        let (found, _) = state.store.get(&own).await?;
        let expected = found.map_or(0, |stored| stored.mod_revision);
        state.store.put(&own, &value, expected, lease).await?;
    }
    reconcile(state).await
}

pub(super) async fn leave(state: &State) -> Result<(), ApiError> {
    let Some(own) = own_key(state) else { return Ok(()) };
    let (found, _) = state.store.get(&own).await?;
    let Some(stored) = found else { return Ok(()) };
    state.store.delete(&own, stored.mod_revision).await?;
    reconcile(state).await
}

async fn reconcile(state: &State) -> Result<(), ApiError> {
    let end = crate::store::layout::prefix_end(PREFIX);
    let page = state.store.list(PREFIX.as_bytes(), &end, 0, 0).await?;
    if let Some(budget) = &state.budget {
        let records = page
            .items
            .iter()
            .map(|stored| serde_json::from_slice::<Record>(&stored.value));
        // An unknown budget counts as a small one, so that it raises no other server's.
        let memories = records.map(|record| record.ok().and_then(|record| record.memory).unwrap_or(0));
        budget.set_replicas(memories.collect());
    }
    let mut by_port: BTreeMap<u16, Vec<String>> = BTreeMap::new();
    for stored in page.items {
        let key = String::from_utf8_lossy(&stored.key).into_owned();
        if let Some((ip, port)) = key.strip_prefix(PREFIX).and_then(|name| name.split_once('|'))
            && let Ok(port) = port.parse()
        {
            by_port.entry(port).or_default().push(ip.to_owned());
        }
    }
    // If no replica is live, the old endpoints are kept, so that clients get "connection refused"
    // and not "no such service".
    if by_port.is_empty() {
        return Ok(());
    }
    let port = |port: &u16| json!([{"name": "https", "port": port, "protocol": "TCP"}]);
    let subsets: Vec<Value> = by_port
        .iter()
        .map(|(number, ips)| {
            let addresses: Vec<Value> = ips.iter().map(|ip| json!({"ip": ip})).collect();
            json!({"addresses": addresses, "ports": port(number)})
        })
        .collect();
    let endpoints = json!({"kind": "Endpoints", "apiVersion": "v1",
        "metadata": {"name": "kubernetes", "namespace": "default",
            "labels": {"endpointslice.kubernetes.io/skip-mirror": "true"}},
        "subsets": subsets});
    write(state, "", "endpoints", endpoints, &["subsets"]).await?;
    // An EndpointSlice has only one set of ports, so it lists the replicas with the most common port.
    let Some((number, ips)) = by_port.iter().max_by_key(|(_, ips)| ips.len()) else {
        return Ok(());
    };
    let members: Vec<Value> = ips
        .iter()
        .map(|ip| json!({"addresses": [ip], "conditions": {"ready": true}}))
        .collect();
    let family = if ips.iter().all(|ip| ip.contains(':')) {
        "IPv6"
    } else {
        "IPv4"
    };
    let slice = json!({"kind": "EndpointSlice", "apiVersion": "discovery.k8s.io/v1",
        "metadata": {"name": "kubernetes", "namespace": "default",
            "labels": {"kubernetes.io/service-name": "kubernetes"}},
        "addressType": family, "endpoints": members, "ports": port(number)});
    write(
        state,
        "discovery.k8s.io",
        "endpointslices",
        slice,
        &["endpoints", "ports"],
    )
    .await
}

async fn write(
    state: &State,
    group: &str,
    resource: &str,
    desired: Value,
    fields: &[&str],
) -> Result<(), ApiError> {
    let resource = state.built_in(group, resource)?;
    let mut change = |current: Option<&Value>| {
        let object = match current {
            None => desired.clone(),
            Some(current) => {
                let mut next = current.clone();
                for field in fields {
                    next[*field] = desired[*field].clone();
                }
                next
            }
        };
        Ok(Next {
            object,
            ownership: Ownership::Update,
        })
    };
    let mut writer = Writer::loopback(state.now());
    change_object(
        state,
        &resource,
        &mut writer,
        "default",
        "kubernetes",
        &mut change,
    )
    .await?;
    Ok(())
}
