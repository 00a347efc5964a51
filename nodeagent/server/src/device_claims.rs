//! Calls DRA drivers to prepare a pod's ResourceClaims before the pod starts, and to unprepare them after it ends.
//!
//! A claim is recorded before its driver is called, so that nothing stays prepared if the agent dies.

mod driver;

pub(crate) use driver::DeviceDriver;

use crate::host::NodeHost;
use crate::locks::NamedLocks;
use k8s_openapi::api::resource::v1::ResourceClaim;
use kube::{Api, Client};
use nodeagent_core::{
    ClaimError, ClaimTable, ClaimedDevice, PodClaim, PodContainer, PodModel, drivers_for, pod_claims,
};
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

const FILE: &str = "device-claims.json";

/// Why a ResourceClaim can't be prepared or unprepared. In the variants for a driver's failure, the first field is the
/// name of the gRPC method.
#[derive(Debug, thiserror::Error)]
pub(crate) enum DraError {
    #[error("fetch ResourceClaim {0}: {1}")]
    Fetch(String, Box<kube::Error>),
    #[error(transparent)]
    Claim(#[from] ClaimError),
    #[error("failed to write the checkpoint of ResourceClaims: {0}")]
    Checkpoint(io::Error),
    #[error("DRA driver {0} is not registered")]
    NoDriver(String),
    #[error("{}: {}", .0, .1.message())]
    Call(&'static str, tonic::Status),
    #[error("{0} skipped 1 ResourceClaims")]
    Skipped(&'static str),
    #[error("{0} failed for ResourceClaim {1}: {2}")]
    Rejected(&'static str, String, String),
}

pub(crate) struct DeviceClaims {
    client: Client,
    host: Arc<dyn NodeHost>,
    path: PathBuf,
    drivers: Mutex<BTreeMap<String, DeviceDriver>>,
    /// The checkpoint of prepared claims. `None` until it has been read from disk.
    table: tokio::sync::Mutex<Option<ClaimTable>>,
    /// Held while a claim is prepared or unprepared.
    locks: NamedLocks,
}

impl DeviceClaims {
    pub fn new(client: Client, host: Arc<dyn NodeHost>, data_dir: &Path) -> Self {
        Self {
            client,
            host,
            path: data_dir.join(FILE),
            drivers: Mutex::default(),
            table: tokio::sync::Mutex::default(),
            locks: NamedLocks::default(),
        }
    }

    pub fn insert(&self, driver: DeviceDriver) {
        self.drivers.lock().insert(driver.name().to_owned(), driver);
    }

    pub fn remove(&self, name: &str) {
        self.drivers.lock().remove(name);
    }

    pub fn has(&self, name: &str) -> bool {
        self.drivers.lock().contains_key(name)
    }

    fn driver(&self, name: &str) -> Result<DeviceDriver, DraError> {
        let driver = self.drivers.lock().get(name).cloned();
        driver.ok_or_else(|| DraError::NoDriver(name.to_owned()))
    }

    /// Runs `change` on the table of prepared claims. A change takes effect only after it has been written to disk.
    async fn with_table<T>(&self, change: impl FnOnce(&mut ClaimTable) -> T) -> Result<T, DraError> {
        let mut table = self.table.lock().await;
        let mut next = match table.as_ref() {
            Some(table) => table.clone(),
            None => ClaimTable::from_json(&self.host.read_file(&self.path).await.unwrap_or_default()),
        };
        let before = next.clone();
        let result = change(&mut next);
        if next != before {
            let written = self.host.replace_file(&self.path, &next.to_json()).await;
            written.map_err(DraError::Checkpoint)?;
        }
        *table = Some(next);
        Ok(result)
    }

    /// Calls the drivers to prepare all claims of a pod. Claims that are already prepared are skipped.
    pub async fn prepare(&self, model: &PodModel) -> Result<(), DraError> {
        let claims = pod_claims(&model.pod)?;
        let api: Api<ResourceClaim> = Api::namespaced(self.client.clone(), &model.namespace);
        for claim in &claims {
            let found = api.get(&claim.claim).await;
            let found = found.map_err(|error| DraError::Fetch(claim.claim.clone(), Box::new(error)))?;
            self.prepare_claim(model, claim, &found).await?;
        }
        Ok(())
    }

    async fn prepare_claim(
        &self,
        model: &PodModel,
        claim: &PodClaim,
        found: &ResourceClaim,
    ) -> Result<(), DraError> {
        let drivers = drivers_for(found, claim, &model.pod)?;
        let uid = found.metadata.uid.as_deref().unwrap_or_default();
        let _guard = self.locks.lock(uid).await;
        let begin = |table: &mut ClaimTable| table.begin(found, drivers, &model.uid);
        for name in self.with_table(begin).await? {
            let devices = self
                .driver(&name)?
                .prepare(&model.namespace, &claim.claim, uid)
                .await?;
            let done = |table: &mut ClaimTable| table.prepared(uid, &name, devices);
            self.with_table(done).await?;
        }
        Ok(())
    }

    /// Unprepares the claims of a terminated pod, except those that other pods use.
    pub async fn release(&self, pod: &str) -> Result<(), DraError> {
        for uid in self.with_table(|table| table.leave(pod)).await? {
            let _guard = self.locks.lock(&uid).await;
            // Another pod may have started to use the claim in the meantime.
            let unused = self.with_table(|table| {
                let is_unused = table.leave(pod).contains(&uid);
                table.get(&uid).filter(|_| is_unused).cloned()
            });
            let Some(claim) = unused.await? else {
                continue;
            };
            for name in claim.drivers.keys() {
                self.driver(name)?
                    .unprepare(&claim.namespace, &claim.name, &uid)
                    .await?;
            }
            self.with_table(|table| table.remove(&uid)).await?;
        }
        Ok(())
    }

    /// Returns the UIDs of the pods that have prepared claims on this node.
    pub async fn pods(&self) -> Vec<String> {
        let pods = |table: &mut ClaimTable| table.pods().into_iter().map(str::to_owned).collect();
        self.with_table(pods).await.unwrap_or_default()
    }

    /// Returns the CDI IDs of the devices that a container claims.
    ///
    /// # Errors
    /// When a claim isn't prepared.
    pub async fn cdi_ids(&self, model: &PodModel, container: &PodContainer) -> Result<Vec<String>, DraError> {
        let ids = |table: &mut ClaimTable| table.cdi_ids(&model.pod, &container.spec);
        Ok(self.with_table(ids).await??)
    }

    /// Returns the devices that a container claims.
    ///
    /// # Errors
    /// When a claim isn't prepared.
    pub async fn devices(
        &self,
        model: &PodModel,
        container: &PodContainer,
    ) -> Result<Vec<ClaimedDevice>, DraError> {
        let devices = |table: &mut ClaimTable| table.devices(&model.pod, &container.spec);
        Ok(self.with_table(devices).await??)
    }
}
