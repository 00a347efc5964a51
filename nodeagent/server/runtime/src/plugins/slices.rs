//! Deletes the ResourceSlices of DRA drivers that have left this node, so that no pod is
//! scheduled for their devices.

use crate::context::Context;
use k8s_openapi::api::resource::v1::ResourceSlice;
use kube::Api;
use kube::api::{DeleteParams, ListParams};
use std::collections::{BTreeMap, BTreeSet};
use std::error::Error;
use std::time::Duration;
use tokio::time::Instant;

/// How long a driver may be absent, as during an upgrade, before its slices are deleted (kubelet:
/// `wipingDelay`).
const WIPING_DELAY: Duration = Duration::from_secs(30);
const RETRY_DELAY: Duration = Duration::from_secs(10);

/// Tracks the drivers that have ResourceSlices but aren't registered.
#[derive(Default)]
pub(crate) struct SliceCleanup {
    /// The time at which each driver's slices are deleted.
    until: BTreeMap<String, Instant>,
    knows_published: bool,
    retry_at: Option<Instant>,
}

impl SliceCleanup {
    pub fn driver_removed(&mut self, driver: &str) {
        self.until
            .insert(driver.to_owned(), Instant::now() + WIPING_DELAY);
    }

    pub fn driver_registered(&mut self, driver: &str) {
        self.until.remove(driver);
    }

    /// Deletes the ResourceSlices of drivers that have been absent for too long.
    pub async fn remove_due(&mut self, context: &Context, is_registered: impl Fn(&str) -> bool) {
        if self.retry_at.is_some_and(|at| Instant::now() < at) {
            return;
        }
        if !self.knows_published {
            // Find the slices that were published before this agent started.
            match published(context).await {
                Ok(drivers) => {
                    self.knows_published = true;
                    for driver in drivers.iter().filter(|driver| !is_registered(driver)) {
                        self.driver_removed(driver);
                    }
                }
                Err(error) => {
                    tracing::debug!(
                        error = &error as &dyn Error,
                        "failed to list the node's ResourceSlices"
                    );
                    self.retry_at = Some(Instant::now() + RETRY_DELAY);
                    return;
                }
            }
        }
        let now = Instant::now();
        let due: Vec<String> = self
            .until
            .iter()
            .filter(|(_, at)| **at <= now)
            .map(|(driver, _)| driver.clone())
            .collect();
        for driver in due {
            match remove(context, &driver).await {
                Ok(()) => {
                    tracing::info!(driver, "deleted the ResourceSlices of an absent DRA driver");
                    self.until.remove(&driver);
                }
                Err(error) => {
                    tracing::debug!(
                        driver,
                        error = &error as &dyn Error,
                        "failed to delete the ResourceSlices of an absent DRA driver"
                    );
                    self.until.insert(driver, now + RETRY_DELAY);
                }
            }
        }
    }
}

fn node_selector(context: &Context) -> String {
    format!("spec.nodeName={}", context.config.node_name)
}

async fn published(context: &Context) -> kube::Result<BTreeSet<String>> {
    let slices: Api<ResourceSlice> = Api::all(context.client.clone());
    let slices = slices
        .list(&ListParams::default().fields(&node_selector(context)))
        .await?;
    Ok(slices.items.into_iter().map(|slice| slice.spec.driver).collect())
}

async fn remove(context: &Context, driver: &str) -> kube::Result<()> {
    let slices: Api<ResourceSlice> = Api::all(context.client.clone());
    let fields = format!("{},spec.driver={driver}", node_selector(context));
    let selected = ListParams::default().fields(&fields);
    slices
        .delete_collection(&DeleteParams::default(), &selected)
        .await
        .map(drop)
}
