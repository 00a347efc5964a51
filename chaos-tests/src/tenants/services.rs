//! Scales the pods of a Service, and follows its EndpointSlices through deltas, as a node agent does.
//! Also lets Services compete for one address and one node port through different API servers.

use super::requests::{path_of, send};
use super::{Tenant, replica_set};
use crate::fields::{is_available, items, name, text};
use anyhow::ensure;
use futures::future::join_all;
use http::Method;
use k8s_openapi::api::discovery::v1::EndpointSlice;
use kube::Api;
use kube::api::ListParams;
use kubeclient::{Delivery, Informer};
use serde_json::{Value, json};
use std::collections::BTreeSet;
use std::sync::Arc;

const SERVICES: &str = "/api/v1/namespaces/services/services";
const REPLICA_SETS: &str = "/apis/apps/v1/namespaces/services/replicasets";
const PODS: &str = "/api/v1/namespaces/services/pods";
const APP: &str = "shop";

pub(super) async fn run(tenant: &Tenant) {
    let slices = watch_slices(tenant);
    let service =
        json!({"metadata": {"name": APP}, "spec": {"selector": {"app": APP}, "ports": [{"port": 80}]}});
    tenant.create(SERVICES, &service).await;
    let set = tenant.create(REPLICA_SETS, &replica_set(APP, 0)).await;
    while let Some(round) = tenant.next_round().await {
        for replicas in [3, *tenant.one_of(&[0, 1, 2])] {
            let patch = json!({"spec": {"replicas": replicas}});
            tenant.change(&path_of(REPLICA_SETS, &set), &patch).await;
            let agree = async || compare(&tenant.list(PODS).await?, replicas, &slices);
            tenant
                .until("a Service's endpoints are its ready pods", agree)
                .await;
        }
        compete(tenant, round).await;
    }
}

fn watch_slices(tenant: &Tenant) -> Informer<EndpointSlice> {
    let delivery = Delivery {
        view: None,
        is_paced: true,
        has_deltas: true,
        unread: &[],
    };
    let api = Api::all(tenant.user.client.clone());
    let seen = Arc::clone(&tenant.seen_slices);
    let record = move |slice: EndpointSlice| {
        seen.lock().push(json!(slice));
        slice
    };
    Informer::with_delivery(api, ListParams::default(), delivery, &tenant.env, record)
}

fn compare(pods: &[Value], replicas: usize, slices: &Informer<EndpointSlice>) -> anyhow::Result<()> {
    ensure!(
        pods.len() == replicas,
        "there are {} of {replicas} pods",
        pods.len()
    );
    ensure!(pods.iter().all(is_available), "a pod is unavailable");
    let wanted: BTreeSet<_> = pods
        .iter()
        .map(|pod| (text(pod, "/status/podIP"), true))
        .collect();
    let slices = slices.store().list_namespace("services");
    let slices: Vec<_> = slices.iter().map(|slice| json!(**slice)).collect();
    let endpoints = slices.iter().flat_map(|slice| items(slice, "/endpoints"));
    let found = endpoints.map(|endpoint| {
        (
            text(endpoint, "/addresses/0"),
            endpoint["conditions"]["ready"] == true,
        )
    });
    let found: BTreeSet<_> = found.into_iter().collect();
    ensure!(
        found == wanted,
        "the informer has {found:?} instead of {wanted:?}"
    );
    Ok(())
}

/// Deletes the winners of the last round, and then has two Services ask for an address and two for a port.
async fn compete(tenant: &Tenant, round: u64) {
    let services = tenant
        .until("Services are listed", async || tenant.list(SERVICES).await)
        .await;
    for service in services.iter().filter(|service| name(service) != APP) {
        tenant.delete(SERVICES, service).await;
    }
    let specs = [
        json!({"clusterIP": "10.96.0.77", "ports": [{"port": 80}]}),
        json!({"type": "NodePort", "ports": [{"port": 80, "nodePort": 30_077}]}),
    ];
    let ask = async |number: usize| {
        let service =
            json!({"metadata": {"name": format!("rival-{round}-{number}")}, "spec": specs[number % 2]});
        send(tenant.one_of(&tenant.servers), Method::POST, SERVICES, &service).await
    };
    join_all((0..4).map(ask)).await;
}
