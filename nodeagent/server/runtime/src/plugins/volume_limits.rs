//! Updates the number of volumes that a driver can attach, if its CSIDriver has
//! `nodeAllocatableUpdatePeriodSeconds`.
//!
//! Follows kubelet `pkg/volume/csi/csi_node_updater.go` (1.36).

use crate::context::Context;
use futures::future::BoxFuture;
use k8s_openapi::api::storage::v1::CSIDriver;
use kube::Api;
use kubeclient::Informer;
use std::collections::BTreeMap;
use tokio::time::{Instant, sleep};

/// Runs until dropped. A node without drivers watches nothing.
pub fn update_limits(context: &Context) -> BoxFuture<'_, ()> {
    Box::pin(async move {
        let drivers = &context.csi_drivers;
        while drivers.list().is_empty() {
            drivers.registered.notified().await;
        }
        let objects: Informer<CSIDriver> = Informer::all(Api::all(context.client.clone()), &context.env);
        let mut updated = BTreeMap::new();
        loop {
            for driver in drivers.list() {
                let object = objects.store().get(driver.name());
                let period = object.and_then(|object| object.spec.node_allocatable_update_period_seconds);
                let at = updated
                    .entry(driver.name().to_owned())
                    .or_insert_with(Instant::now);
                if period.is_some_and(|seconds| at.elapsed().as_secs() >= seconds.unsigned_abs()) {
                    *at = Instant::now();
                    drivers.update_limit(driver.name()).await;
                }
            }
            sleep(context.config.status_interval).await;
        }
    })
}
